"""`ExploreServer`: serves the page, its state and its actions to a local browser."""

import json
from collections.abc import Callable
from http import HTTPStatus
from string import Template
from typing import Any

from miniet.common.compiled import INTERPRETED_VARIABLE
from miniet.common.version import MINIET_VERSION
from miniet.errors import MinietError
from miniet.report.html import bundle, write_path
from miniet.report.local import LocalHandler, LocalServer
from miniet.report.palette import COLOURS
from miniet.tools.explore.explorer import Explorer, UnconfirmedError
from miniet.tools.explore.fields import ActionError, Fields
from miniet.tools.explore.lessons import LESSONS
from miniet.tools.explore.projection import Settings, project
from miniet.tools.explore.projector import Projector

BODY_BYTES_MAX = 4096
_SCRIPTS = (
    "url.js",
    "graph.js",
    "rss.js",
    "controls.js",
    "disk.js",
    "members.js",
    "traced.js",
    "explore.js",
)
_PARTS = {
    "buffers": "buffers",
    "garbage": "garbage",
    "freed-heap": "freed",
    "runtime": "idle",
}
"""The parts of RSS that have no box in the diagram.

Each key names a colour in `COLOURS`. Its value is the page's name for the part that is
drawn in that colour.
"""


class ExploreServer(LocalServer):
    """Serves `GET` of the page, `state` and `traced`; `POST` to `action` and `graph`.

    Args:
        port: 0 for any free port.
    Raises:
        OSError: the port is not available.
    """

    def __init__(self, explorer: Explorer, *, port: int = 0) -> None:
        super().__init__(_Handler, port)
        self.explorer = explorer
        self.page = _write_page(explorer.sandbox.endpoints, explorer.sandbox.is_traced)
        self.projector = Projector()

    def __exit__(self, *exception: object) -> None:
        super().__exit__(*exception)
        self.projector.close()


class _Handler(LocalHandler):
    server: ExploreServer

    def do_GET(self) -> None:
        route = self.admit(("", "state", "traced"))
        if route == "state":
            self._respond(self.server.explorer.state)
        elif route == "traced":
            self._respond(self.server.explorer.measure)
        elif route == "":
            self.send_page(self.server.page)

    def do_POST(self) -> None:
        route = self.admit(("action", "graph"))
        if route == "action":
            self._respond(lambda: self.server.explorer.act(self._read_action()))
        elif route == "graph":
            self._respond(self._graph, encode=str)

    def _respond(
        self, compute: Callable[[], object], encode: Callable[[Any], str] = json.dumps
    ) -> None:
        try:
            result = compute()
        except UnconfirmedError as error:
            self.send_json({"question": str(error)})
        except MinietError as error:
            self.send_json({"error": str(error)}, HTTPStatus.BAD_REQUEST)
        else:
            self._send(HTTPStatus.OK, "application/json", encode(result))

    def _graph(self) -> str:
        return self.server.projector.project(Settings.of(Fields(self._read_action())))

    def _read_action(self) -> object:
        length = self.headers.get("Content-Length", "")
        if not (length.isascii() and length.isdigit() and len(length) < 20):
            raise ActionError("an action needs a valid Content-Length header")
        if int(length) > BODY_BYTES_MAX:
            raise ActionError(
                f"the action has {int(length):,} bytes; the limit is {BODY_BYTES_MAX:,}"
            )
        try:
            return json.loads(self.rfile.read(int(length)))
        except ValueError, RecursionError:
            raise ActionError("an action must be a JSON object") from None


def _write_page(endpoint: str, is_traced: bool) -> str:
    scripts = [
        bundle.read_asset("common.js"),
        write_path.script(),
        *(bundle.read_asset(name, "miniet.tools.explore") for name in _SCRIPTS),
    ]
    styles = [
        bundle.read_asset("report.css"),
        write_path.style(),
        *(
            f'[data-part="{_PARTS[part]}"] {{ --colour: {colour}; }}'
            for part, colour in COLOURS.items()
            if part in _PARTS
        ),
        bundle.read_asset("explore.css", "miniet.tools.explore"),
    ]
    data = {
        "lessons": {name: lesson.describe() for name, lesson in LESSONS.items()},
        "controls": Settings().describe_controls(),
        "projection": project(Settings(), has_restart=True),
        "isTraced": is_traced,
    }
    return Template(
        bundle.read_asset("explore.html", "miniet.tools.explore")
    ).substitute(
        policy=bundle.content_policy(scripts, is_served=True),
        style="\n".join(styles),
        endpoint=endpoint,
        version=MINIET_VERSION,
        tracing=f"Start with {INTERPRETED_VARIABLE}=1 to measure them with tracemalloc."
        if not is_traced
        else "tracemalloc measures each whole package, so it reports more.",
        data=bundle.script_json(data),
        scripts=bundle.script_elements(scripts),
    )
