"""etcd's storage rebuilt in Python as a real etcd v3 server.

Three ways to use miniet:

    Server      an embedded server for tests; connect any client to its `endpoint`
    ToyNode     etcd's five storage structures in one object, for tracemalloc snapshots
    testing     random histories, for property-based tests of compaction

    with miniet.ToyNode() as node:
        node.put("key", "value")
        print(node)

`compare_memory` runs such an experiment on the node and on a real etcd.

Each structure has a package. `node/toy_node.py` connects them; read that file first.

    raft        the raft log: `MemoryStorage`
    mvcc        the keyIndex (etcd's treeIndex), its generations, and compaction
    backend     the memory-mapped file (etcd's boltdb)
    lease       the lease heap
    watch       the watchers and their streams

Public names and the modules `client` and `evidence` are imported on first use,
because pytest loads this package for its plugin on every run, and importing grpcio and
the server takes a third of a second. PYTEST_DONT_REWRITE keeps pytest from warning if a
program has imported this package before it calls `pytest.main`.
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING

from miniet.common.compiled import select_sources
from miniet.common.lazy import listed_names
from miniet.common.version import MINIET_VERSION

if TYPE_CHECKING:
    from miniet import client as client
    from miniet import evidence as evidence
    from miniet.diagnosis.doctor.api import diagnose
    from miniet.embedded.async_server import AsyncServer
    from miniet.embedded.cluster.cluster import Cluster
    from miniet.embedded.cluster.member import Member
    from miniet.embedded.server import Server
    from miniet.errors import DataError, InvariantError, MinietError, RequestError
    from miniet.memory.capture import Capture
    from miniet.memory.inspection.model import Inspection
    from miniet.node.toy_node import ToyNode
    from miniet.server.errors import (
        ConfigError,
        NotRunningError,
        StartError,
        UnsupportedError,
    )
    from miniet.server.rpc.statistics import ServerStatistics
    from miniet.server.settings.config import Config
    from miniet.tools.comparison.run import compare_memory
    from miniet.trace.memory_trace import MemoryTrace

select_sources()
__version__ = MINIET_VERSION

__all__ = [
    "AsyncServer",
    "Capture",
    "Cluster",
    "Config",
    "ConfigError",
    "DataError",
    "Inspection",
    "InvariantError",
    "Member",
    "MemoryTrace",
    "MinietError",
    "NotRunningError",
    "RequestError",
    "Server",
    "ServerStatistics",
    "StartError",
    "ToyNode",
    "UnsupportedError",
    "__version__",
    "compare_memory",
    "diagnose",
]

_MODULES = {
    "miniet.embedded.cluster.cluster": ("Cluster",),
    "miniet.embedded.cluster.member": ("Member",),
    "miniet.diagnosis.doctor.api": ("diagnose",),
    "miniet.errors": ("DataError", "InvariantError", "MinietError", "RequestError"),
    "miniet.memory.inspection.model": ("Inspection",),
    "miniet.memory.capture": ("Capture",),
    "miniet.node.toy_node": ("ToyNode",),
    "miniet.server.settings.config": ("Config",),
    "miniet.server.errors": (
        "ConfigError",
        "NotRunningError",
        "StartError",
        "UnsupportedError",
    ),
    "miniet.embedded.async_server": ("AsyncServer",),
    "miniet.embedded.server": ("Server",),
    "miniet.trace.memory_trace": ("MemoryTrace",),
    "miniet.server.rpc.statistics": ("ServerStatistics",),
    "miniet.tools.comparison.run": ("compare_memory",),
}
_MODULE_OF = {name: module for module, names in _MODULES.items() for name in names}
_SUBMODULES = ("client", "evidence")


def __getattr__(name: str) -> object:
    if name in _SUBMODULES:
        return import_module(f"miniet.{name}")
    if name not in _MODULE_OF:
        raise AttributeError(f"module 'miniet' has no attribute '{name}'")
    # Under pyfakefs, importing the node fails with an unrelated error.
    if name in ("ToyNode", "compare_memory") and _MODULE_OF[name] not in sys.modules:
        from miniet.common.system import require_real_files
        from miniet.errors import MinietError

        require_real_files("load the toy node", MinietError)
    value = getattr(import_module(_MODULE_OF[name]), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return listed_names(globals(), [*__all__, *_SUBMODULES])
