"""The script and styles that draw an `Inspection` as a diagram of the write path.

They need `common.js` and `report.css`. `assets/write_path.js` describes the script's
entry point, `drawWritePath`.
"""

from miniet.memory.parts import Part
from miniet.report.html.bundle import read_asset
from miniet.report.palette import COLOURS

_PARTS = {
    "server": Part.RANGES,
    "raft_log": Part.RAFT_LOG,
    "index": Part.INDEX,
    "backend": Part.MAPPED_FILE,
    "leases": Part.LEASES,
    "watchers": Part.WATCH_BACKLOG,
}
"""The part whose colour each box of the diagram uses."""


def script() -> str:
    """Return the JavaScript source."""
    return read_asset("write_path.js")


def style() -> str:
    """Return the CSS source."""
    colours = "".join(
        f'[data-part="{name}"] {{ --colour: {COLOURS[part]}; }}\n'
        for name, part in _PARTS.items()
    )
    return colours + read_asset("write_path.css")
