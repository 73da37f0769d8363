"""Imports modules before a test needs them, instead of on first use.

On a busy machine, an import can exceed a client's timeout. And pyfakefs and
`patch.dict(sys.modules)` unload what was imported while they were active. A second
import duplicates classes, and crashes protobuf's native module.
"""

import sys
from contextlib import suppress
from importlib import import_module
from importlib.machinery import ModuleSpec
from traceback import walk_stack
from types import ModuleType

from miniet.common.system import has_fake_files

_HTTP_MODULES = (
    "miniet.server.http.memory_metrics",
    "miniet.server.http.metrics",
    "miniet.server.transport.websocket",
    "miniet.server.web",
)
_TRACER_MODULES = (
    "miniet.embedded.sizes",
    "miniet.server.member.memory",
    "miniet.trace.tracer.block",
)
# `_CONTROL_LIBRARIES` and `_SERVER_LIBRARIES` are safe to import early. Importing them
# does not make protobuf select its implementation (native or pure Python), so a test
# can still select one.
_CONTROL_LIBRARIES = (
    "crc32c",
    "google._upb._message",
    "grpc._channel",
    "lmdb",
    "msgspec",
)
_SERVER_LIBRARIES = ("bcrypt", "httptools", "trustme", "uvloop", "websockets.speedups")
_PROTOBUF_CHOICE = "google.protobuf.internal.api_implementation"
_PROTOBUF_USERS = (
    "miniet.client.slow",  # Importing this module also imports the rest of the client.
    "miniet.server.rpc.statistics",
    "miniet.trace.memory_trace",
)
_imported: dict[str, dict[str, ModuleType]] = {}
"""The modules that each `_preload` call imported, for `restore_unloaded`. The key is
the first module that the call was asked for and that was not yet imported."""


def is_test_run() -> bool:
    """Return whether pytest is loaded; if so, servers preload the HTTP modules."""
    return "pytest" in sys.modules


def preload_http() -> None:
    """Import the status pages, the JSON gateway and its WebSocket transport."""
    for name in _HTTP_MODULES:
        import_module(name)


def preload_tracer() -> None:
    """Import the tracer; after `tracemalloc.start(25)`, that would take 10 seconds."""
    for name in _TRACER_MODULES:
        import_module(name)


def preload_controls() -> None:
    """Import the modules needed by `client()` and by a `Server`'s return values."""
    _preload(
        "miniet.client.channel", "miniet.memory.inspection.layout", *_CONTROL_LIBRARIES
    )
    if _PROTOBUF_CHOICE in sys.modules:
        _preload(*_PROTOBUF_USERS)


def preload_factories() -> None:
    """Import what the pytest fixtures need to create servers and clusters."""
    # Importing `real_etcd` also imports `Server` and `Cluster`.
    _preload("miniet.embedded.cluster.real_etcd", *_SERVER_LIBRARIES)
    preload_controls()
    if _PROTOBUF_CHOICE in sys.modules:
        preload_thread()


def preload_thread() -> None:
    """Import the modules that a server on a thread of this process needs."""
    _preload("miniet.embedded.hosting.hosted", "miniet.embedded.hosting.thread_link")
    _preload(*_PROTOBUF_USERS, *(_HTTP_MODULES if is_test_run() else ()))
    _preload(*_TRACER_MODULES)


def restore_unloaded() -> None:
    """Put preloaded modules back into `sys.modules` after a mock has removed them."""
    for name, modules in [*_imported.items()]:
        if name not in sys.modules:
            sys.modules.update(modules | sys.modules)


def _preload(*names: str) -> None:
    if not may_use_mocks():
        return
    if has_fake_files() or any(map(is_stubbed, ("grpc", "google", "google.protobuf"))):
        # Import nothing while pyfakefs is active or grpc or protobuf is stubbed. The
        # imported modules would keep references to those fakes after the test.
        return
    restore_unloaded()
    if all(map(sys.modules.get, names)):
        return
    before = set(sys.modules)
    for name in names:
        # A test may have hidden a library, which must fail only when it is used.
        with suppress(Exception):
            import_module(name)
    loaded = sys.modules.copy()
    new = {name: loaded[name] for name in loaded.keys() - before}
    if added := [name for name in names if name in new]:
        _imported[added[0]] = new


def may_use_mocks() -> bool:
    """Return whether this program runs tests, or has imported a mock library."""
    if any(map(sys.modules.get, ("pytest", "unittest.mock", "mock", "pyfakefs"))):
        return True
    # Look for `unittest` on the call stack instead of in `sys.modules`, because
    # matplotlib imports it outside of tests too.
    callers = (frame.f_globals for frame, _ in walk_stack(sys._getframe()))
    return any(str(each.get("__name__")).startswith("unittest.") for each in callers)


def is_stubbed(name: str) -> bool:
    """Return whether a test has replaced or hidden a module in `sys.modules`."""
    spec = getattr(sys.modules.get(name), "__spec__", None)
    return name in sys.modules and not isinstance(spec, ModuleSpec)
