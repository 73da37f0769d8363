"""Imports modules before a test needs them.

miniet normally imports them on first use, which keeps its startup short and its
memory small. In a test run on a busy machine, that delay can exceed a client's timeout.
And pyfakefs and `patch.dict(sys.modules)` unload what was imported while they were
active. A second import duplicates classes, and crashes protobuf's native module.
"""

import sys
from contextlib import suppress
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from types import ModuleType

_HTTP_MODULES = (
    "miniet.server.http.metrics_page",
    "miniet.server.transport.websocket",
    "miniet.server.web",
)
_CONTROL_MODULES = (
    "grpc._channel",  # grpcio imports it for its first channel
    "miniet.client.slow",  # and the rest of the client
    "miniet.inspection.layout",
    "miniet.server.rpc.statistics",
    "miniet.trace.memory_trace",
    "yaml",  # for a trace's report
)
_FACTORY_MODULES = (
    *_HTTP_MODULES,
    "miniet.cluster.cluster",
    "miniet.embedded.hosting.hosted",
    "miniet.embedded.hosting.thread_link",
    "miniet.embedded.server",
    "trustme",
)
_libraries: dict[str, ModuleType] = {}
"""The modules outside miniet that a preload has imported."""


def is_test_run() -> bool:
    """Return whether a new server may belong to a fixture, miniet's or the user's."""
    return "pytest" in sys.modules


def preload_http() -> None:
    """Import the status pages, the JSON gateway and its WebSocket transport."""
    for name in _HTTP_MODULES:
        import_module(name)


def preload_controls() -> None:
    """In a test run, import the client and the results of a server's controls."""
    if is_test_run() or "unittest" in sys.modules:
        _import_available(_CONTROL_MODULES)


def preload_factories() -> None:
    """Import what it takes to start any server or cluster, and to control it."""
    _import_available(_FACTORY_MODULES + _CONTROL_MODULES)


class _LibraryImporter(Loader):
    """Puts the libraries back if the preload itself ran under a mock that has ended."""

    def find_spec(
        self, name: str, path: object = None, target: object = None
    ) -> ModuleSpec | None:
        is_lost = name in _libraries and name not in sys.modules
        return ModuleSpec(name, self) if is_lost else None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = _libraries[module.__name__]


_IMPORTER = _LibraryImporter()


def _is_stubbed(name: str) -> bool:
    spec = getattr(sys.modules.get(name), "__spec__", None)
    return name in sys.modules and not isinstance(spec, ModuleSpec)


def _import_available(names: tuple[str, ...]) -> None:
    if any(map(_is_stubbed, ("grpc", "google", "google.protobuf"))):
        return  # the client would keep the stub after the test
    if _IMPORTER not in sys.meta_path:
        sys.meta_path.insert(0, _IMPORTER)
    before = set(sys.modules)
    for name in names:
        # A test may have hidden a library. Only using it may fail then.
        with suppress(Exception):
            import_module(name)
    _libraries.update(
        (name, module)
        for name, module in sys.modules.copy().items()
        if name not in before and not name.startswith("miniet.")
    )
