"""Property-based tests of compaction, for miniet or any other etcd v3 server.

    @given(histories())
    def test_compaction(history):
        with miniet.ToyNode() as node:  # or miniet.Server()
            check_history(history, node)

A history is a list of requests, whose types are in `miniet.testing.api`. To play a
history is to send its requests to a server in order. The modules are:

api                         request and response types
    model, hashes, space        expected responses, hashes and database sizes
    generator, strategies       random histories
    validation                  checking a history before it is played
    properties, watchers        playing a history, and reporting violated properties
    wire, remote, servers       protobuf, gRPC, and server processes
    embedded_host               the state of a server that a test has started
    node_target                 playing a history on a toy node instead of a server
    targets                     code shared by `remote` and `node_target`
    shrinking                   shortening a failing history
    etcdctl, counterexample     printing a failing history as commands
    known_issues                recognizing etcd's known bugs
    arguments, subjects         what each kind of server can do in a check
    checking, interference      `check_history`, and what may disturb it
    caches, outages             `check_cache`, and the outages that it uses
    cache_writes                the writes that `check_cache` sends
    search, saved               `miniet check compaction` and its JSON
"""

from miniet.common.lazy import listed_names

# Imported on first use: the model needs neither Hypothesis nor gRPC.
lazy from miniet.testing.caches import check_cache
lazy from miniet.testing.checking import check_history
lazy from miniet.testing.model import Model
lazy from miniet.testing.outages import cannot_resume, compacted_before_watch
lazy from miniet.testing.strategies import histories

__all__ = [
    "Model",
    "cannot_resume",
    "check_cache",
    "check_history",
    "compacted_before_watch",
    "histories",
]


def __dir__() -> list[str]:
    return listed_names(globals(), __all__)
