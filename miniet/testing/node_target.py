"""Plays histories on a toy node, without a network."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Never

from miniet.client.errors import ClientError
from miniet.node.limits import unsupported
from miniet.node.toy_node import ToyNode
from miniet.pb import kv_pb2
from miniet.testing import wire
from miniet.testing.api import (
    Defragment,
    History,
    Outcome,
    Request,
    Restart,
    SizeAnswer,
    StreamRequest,
    Watch,
    WatchAnswer,
)
from miniet.testing.properties import CrashError
from miniet.testing.targets import refusal, rejected_watcher
from miniet.watch import WatchCreate

_OPEN_WATCHERS = "the open watchers of histories(watchers=True)"


class NeedsServerError(NotImplementedError, TypeError):
    """An outage or a request needs a network, which the toy node lacks."""


def check_playable(history: History, *, has_outage: bool) -> None:
    """Raise `NeedsServerError` if the toy node cannot play a history."""
    if has_outage:
        raise NeedsServerError(unsupported("the argument outage"))
    for request in history:
        if isinstance(request, StreamRequest):
            name = type(request).__name__
            raise NeedsServerError(unsupported(f"{name}, or {_OPEN_WATCHERS}"))


class NodeTarget:
    """The `Target` for a `ToyNode`."""

    def __init__(self, node: ToyNode) -> None:
        self._node = node

    def send(self, request: Request) -> Outcome:
        self._require_open()
        if isinstance(request, Restart):
            with _reporting_crashes():
                self._node.restart()
            return None
        method, response_type = wire.METHODS[type(request)]
        message = wire.message(request)
        try:
            with _reporting_crashes():
                return wire.outcome(self._node.call(method, message, response_type))
        except ClientError as error:
            details = str(error).split(": ", 1)[-1]  # after "the toy node refused Put"
            return refusal(request, error.code, details) or f"error: {details}"

    def watch(self, request: Watch, until: int) -> Outcome:
        """Return all events of a watch, without waiting: the node is synchronous."""
        self._require_open()
        responses = []
        stream = self._node.watchers.new_stream(on_output=lambda: None)
        with _reporting_crashes(), closing(stream):
            stream.create(WatchCreate(**vars(request)))
            while stream.has_output:
                responses += stream.take(limit=1)
                self._node.advance(0)  # Let the node queue the watcher's next events.
        if responses[0].canceled:
            raise rejected_watcher(request, responses[0].cancel_reason)
        encoded = (event for response in responses for event in response.events)
        events = [wire.event(kv_pb2.Event.FromString(each)) for each in encoded]
        return WatchAnswer(events, responses[-1].compact_revision)

    def measure(self, awaited_bytes: int | None) -> Outcome:
        failure = self.send(Defragment())
        return failure or SizeAnswer(self._node.backend.size_bytes)

    def open_stream(self) -> Never:
        raise NotImplementedError(unsupported(_OPEN_WATCHERS))

    def _require_open(self) -> None:
        if not self._node._file.discard.alive:
            raise ValueError("the test has closed the toy node before the last request")


@contextmanager
def _reporting_crashes() -> Iterator[None]:
    """Treat an exception in the node as a crash, so that it gets a counterexample."""
    try:
        yield
    except ClientError:
        raise
    except Exception as error:
        text = f"the toy node raised {type(error).__name__}: {error}"
        raise CrashError(text) from error
