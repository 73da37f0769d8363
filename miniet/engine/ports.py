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
        """Commit if enough time or operations have passed; return whether it did."""
        ...

    def reset(self) -> None:
        """Delete the content of every bucket."""
        ...


class RequestObserver(Protocol):
    """Sees the requests of a member; it must change no state."""

    def on_apply(self, request: Request) -> None:
        """A request of the raft log is about to be applied."""
        ...

    def on_result(
        self, request: TxnOp, result: OpResult, range_total: int, call: object
    ) -> None:
        """A request has its result; it arrived at this `range_total` of the store."""
        ...

    def on_events(
        self, stream: WatchStream, queued: QueuedEvents, size_bytes: int, call: object
    ) -> None:
        """A watcher's response has been encoded, with this size."""
        ...


class Connections(Protocol):
    """The connections to the other members."""

    def active_since_s(self, member_id: int) -> float | None:
        """Return since when a member is connected, by the monotonic clock.

        None: it is not connected now.
        """
        ...
