"""The backend, the network and the observers, as the engine uses them."""

from collections.abc import Callable
from typing import Protocol

from miniet.engine.requests import Request, TxnOp
from miniet.engine.results import OpResult
from miniet.mvcc.ports import Backend
from miniet.watch import WatchStream
from miniet.watch.outbox import QueuedEvents


class EngineBackend(Backend, Protocol):
    """The backend of the key store, with the methods that only the engine needs."""

    before_commit: Callable[[], None] | None
    """Called just before each commit that has changes to write."""

    @property
    def size_bytes(self) -> int:
        """Allocated size of the file at the last commit."""
        ...

    def step_commit(self, now_s: float) -> bool:
        """Commit if the batch interval or limit is reached; return whether it did."""
        ...

    def reset(self) -> None:
        """Delete the content of every bucket."""
        ...


class RequestObserver(Protocol):
    """Receives callbacks for a member's requests, and must not change its state."""

    def on_apply(self, request: Request) -> None:
        """Called just before a committed request is applied."""
        ...

    def on_result(
        self, request: TxnOp, result: OpResult, range_total: int, call: object
    ) -> None:
        """Called with a request's result.

        `range_total` is the store's counter of range reads, as it was when the request
        arrived.
        """
        ...

    def on_events(
        self, stream: WatchStream, queued: QueuedEvents, size_bytes: int, call: object
    ) -> None:
        """Called after a watch response has been encoded into `size_bytes` bytes."""
        ...


class Connections(Protocol):
    """The connections to the other members."""

    def active_since_s(self, member_id: int) -> float | None:
        """Return the monotonic time at which a member connected; None if it is down."""
        ...
