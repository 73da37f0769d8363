"""Imports modules before a test needs them.

miniet normally imports them on first use, which keeps its startup short and its
memory small. In a test run on a busy machine, that delay can exceed a client's timeout.
And pyfakefs and `patch.dict(sys.modules)` unload what was imported while they were
active. A second import duplicates classes, and crashes protobuf's native module.
"""

import sys
from contextlib import suppress
from importlib import import_module
from types import ModuleType

_HTTP_MODULES = (
    "miniet.server.http.metrics_page",
    "miniet.server.transport.websocket",
    "miniet.server.web",
)
CLIENT_MODULES = ("miniet.client.etcd", "grpc._channel")
"""The built-in client; grpcio imports the second module for its first channel."""
_CONTROL_MODULES = (
    *CLIENT_MODULES,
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


def restore_libraries() -> None:
    """Put the libraries back if the preload itself ran under a mock that has ended."""
    if "google.protobuf" not in sys.modules:
        for name, module in [*_libraries.items()]:
            sys.modules.setdefault(name, module)


def _import_available(names: tuple[str, ...]) -> None:
    restore_libraries()
    before = set(sys.modules)
    for name in names:
        # A test may have hidden or stubbed a library. Only using it may fail then.
        with suppress(Exception):
            import_module(name)
    _libraries.update(
        (name, module)
        for name, module in sys.modules.copy().items()
        if name not in before and not name.startswith("miniet.")
    )
