"""Find the component that a traced block belongs to, from the block's frames.

A block is attributed by its innermost frame that lies in a component's package. All
other frames are skipped: the standard library, other libraries, tests, and miniet's
other packages, such as `common`. So the nodes of a `SortedDict` are attributed to the
component that fills it. A block without such a frame is unattributed. Blocks that a
module in `trace`, in `memory/bookkeeping` or directly in `memory` allocates are also
unattributed, so that measuring a server does not add to its size. A module's code is
not attributed to the component that first imports it.

A block thus belongs to the package that allocated it. That package also keeps the
block, because components follow two rules: copy incoming data that another component
made, and let no other component append to your containers.
`tests/integration/memory/test_boundaries.py` checks every component. The only
exceptions follow.

The keyIndex holds no values, so values that pass through `mvcc` are attributed to their
holder: the request, or the watchers that read the history. The modules that only encode
and decode values are skipped, like a library. Decoded requests are attributed to the
server, as are the temporary views through which a defragmentation reads the backend.

Shared payload is attributed once, to the component that made it:

- watch makes the events of the last response taken from a watch stream; the server
  holds them until the client has read them.
- mvcc makes the revision numbers of a waiting event; watch keeps them. They take up
  to 64 bytes, which matters only if keys and values are similarly small.
- The server makes the callback that responds once an entry is applied; engine keeps it.
- raft makes the messages to other members; the server queues them. They share their
  entries with the raft log.

tracemalloc does not see native memory. Reports list it as `unexplained` or as the
mapped backend:

- LMDB's pages: committed ones in the map, uncommitted ones on its own heap
  (`backend_uncommitted_bytes`).
- Parsed protobuf messages, which do not outlive their handler.
- Lists and file buffers of the C libraries, and free space inside Python's heap.
"""

import os
import sys
from collections.abc import Sequence
from functools import lru_cache
from operator import itemgetter
from pathlib import Path

from miniet.memory.components import Component

Frame = tuple[str, int]
"""File and line, as tracemalloc reports them."""
_FILE = itemgetter(0)

ROOT = Path(__file__).parents[2]
"""The directory that holds the `miniet` package."""
_MEMORY = str(ROOT / "miniet" / "memory")
_MEASURING = (f"{ROOT / 'miniet' / 'trace'}{os.sep}", f"{_MEMORY}{os.sep}bookkeeping")
_PACKAGES = {component.value: component for component in Component} | {
    "auth": Component.ENGINE,  # tokens, and the permissions of active users
    "wire": Component.SERVER,  # connections and streams
    "peer": Component.SERVER,  # connections to other members
}
_MVCC = f"{ROOT.joinpath('miniet', 'mvcc')}{os.sep}"
_CODECS = (f"{_MVCC}kv.py", f"{_MVCC}bulk.py", f"{_MVCC}records.py")
_TXN = f"{_MVCC}txn.py"
_FOLDERS: dict[str, Component | None] = {
    **dict.fromkeys(_CODECS),
    f"{_MVCC}range_query.py": Component.SERVER,
    f"{_MVCC}etcd_range.py": Component.SERVER,
    f"{_MVCC}hash.py": Component.SERVER,
    str(ROOT / "miniet" / "backend" / "defragment.py"): Component.SERVER,
    str(ROOT / "miniet" / "engine" / "request_codec.py"): Component.SERVER,
    f"{_MVCC}history.py": Component.WATCH,
    **{
        f"{ROOT.joinpath('miniet', package)}{sep}": component
        for package, component in _PACKAGES.items()
        for sep in ("/", "\\")
    },
}
_LIBRARIES = {
    Component.MVCC: ("sortedcontainers/",),
    Component.SERVER: (
        *("google/protobuf/", "hpack/", "json/", "websockets/"),
        *("asyncio/locks.py", "asyncio/tasks.py", "socket.py", "ssl.py", "weakref.py"),
        *("miniet/mvcc/", "miniet/common/protowire.py", "miniet/common/steps.py"),
    ),
}
"""Maps a component to the library paths that it uses more than any other does.

These paths belong to no component themselves; see `claim_libraries`. The path
"miniet/mvcc/" affects only the encoding modules in `_CODECS`, because the other mvcc
modules already have a component.
"""
_claimed: dict[Component, tuple[str, ...]] = {}


def owner_of(frames: Sequence[Frame]) -> tuple[Component, Frame] | None:
    """Find the component and source line that an allocation is attributed to.

    Args:
        frames: the allocation's stack, innermost first.
    Returns:
        The component and its frame; None if no frame belongs to a component.
    """
    for frame in frames:
        component = component_of(frame[0])
        if frames[0][0] in _CODECS and frame[0] == _TXN:
            # The key-value pair that a put encodes belongs to the request, not to mvcc.
            component = Component.SERVER
        if component is not None:
            return component, frame
        if _is_measuring(frame[0]) or frame[0].startswith("<frozen importlib."):
            return None
    for user, paths in _claimed.items():
        if shown_path(frames[0][0]).startswith(paths):
            return user, frames[0]
    return None


def claim_libraries() -> None:
    """Attribute otherwise unattributed library allocations, using `_LIBRARIES`.

    From now on, an allocation with no component in its stack goes to the component that
    uses the allocating library most. Call this only in a process that runs nothing but
    a server.
    """
    _claimed.update(_LIBRARIES)


def is_measurement(frames: Sequence[Frame]) -> bool:
    """Return whether a block was allocated to measure memory."""
    return any(map(_is_measuring, map(_FILE, frames))) and owner_of(frames) is None


@lru_cache(maxsize=4096)
def _is_measuring(file: str) -> bool:
    return file.startswith(_MEASURING) or file.rpartition(os.sep)[0] == _MEMORY


@lru_cache(maxsize=4096)
def component_of(file: str) -> Component | None:
    """Return the component whose package holds a source file; None if there is none."""
    for folder, component in _FOLDERS.items():
        if file.startswith(folder):
            return component
    return None


@lru_cache(maxsize=4096)
def shown_path(file: str) -> str:
    """Return a path as reports show it: `miniet/raft/log.py`, `hpack/table.py`."""
    path = Path(file)
    roots = [ROOT] if path.is_relative_to(ROOT / "miniet") else map(Path, sys.path)
    inside = (path.relative_to(root) for root in roots if path.is_relative_to(root))
    return min(inside, key=lambda each: len(each.parts), default=path).as_posix()
