"""The demo's servers, which trace no more than the demo shows."""

from collections.abc import Iterator
from contextlib import contextmanager

from miniet import Server
from miniet.demo.five_structures import new_server


@contextmanager
def server_for_charts() -> Iterator[Server]:
    """Run a server that keeps one frame per block: enough in a process of its own."""
    with new_server() as etcd:
        etcd._link().call("use_one_frame")
        yield etcd


@contextmanager
def server_for_marks() -> Iterator[Server]:
    """Run a server whose traces also skip the search for peaks between their marks."""
    with server_for_charts() as etcd:
        etcd._link().call("trace_only_marks")
        yield etcd
