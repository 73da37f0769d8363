"""Property-based tests of compaction, for miniet or any other etcd v3 server.

    @given(histories())
    def test_compaction(history):
        with miniet.ToyNode() as node:  # or miniet.Server()
            check_history(history, node)

A history is a list of the requests in `miniet.testing.api`.

    api, model, hashes, space    requests, and the responses that they must get
    generator, strategies    random histories
    properties, watchers     play a history, and name the property that it violates
    wire, remote, servers    protobuf, gRPC, and server processes
    node_target, targets     the toy node in place of a server, and what both share
    shrinking, etcdctl, counterexample, known_issues    what a person reads
    checking                 `check_history`
    caches, outages          `check_cache`, and the outages that it uses
    search, saved            `miniet check compaction` and its JSON
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from miniet.testing.caches import check_cache
    from miniet.testing.checking import check_history
    from miniet.testing.model import Model
    from miniet.testing.outages import cannot_resume, compacted_before_watch
    from miniet.testing.strategies import histories

__all__ = [
    "Model",
    "cannot_resume",
    "check_cache",
    "check_history",
    "compacted_before_watch",
    "histories",
]

_MODULES = {
    "Model": "model",
    "cannot_resume": "outages",
    "check_cache": "caches",
    "check_history": "checking",
    "compacted_before_watch": "outages",
    "histories": "strategies",
}


def __getattr__(name: str) -> Any:
    """Import on first use: the model needs neither Hypothesis nor gRPC."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    try:
        return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
    except ModuleNotFoundError as error:
        if error.name == "hypothesis":
            error.msg = f"{name} needs Hypothesis: pip install hypothesis"
        raise
