"""What the blocks of faults and recordings give to a test."""

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Self, overload

from miniet.embedded.hosting.link import Link

if TYPE_CHECKING:
    from miniet.server.rpc.rpc_errors import Code

WAIT_S = 30.0
"""How long a test waits for a call, by default."""
HOLD_ENDED = "this hold has ended; call wait() inside its block, before release()"


class Live:
    """A result that changes while its block runs, or while it `is_open`.

    In a copy of a child process's result, `update` is replaced and fetches the state.
    """

    update: Callable[[], None] = staticmethod(lambda: None)

    @property
    def is_open(self) -> bool:
        """Whether it can still change after its block."""
        return False

    def adopt(self, newer: Self) -> None:
        """Take the state of a newer copy."""
        vars(self).update(vars(newer))

    def abandon(self) -> None:
        """Make the last known state final: the server's process has ended."""

    def _current(self) -> Self:
        self.update()
        return self


class Failure(Live):
    """An injected error."""

    def __init__(
        self,
        method: str | None,
        code: "Code",
        message: str,
        times: int | None,
        count: int = 0,
    ) -> None:
        self.method = method
        self.code = code
        self.message = message
        self.times = times
        self._count = count

    def __repr__(self) -> str:
        method = self.method or "any method"
        return f"<Failure of {method} with {self.code.name}, count={self.count}>"

    @property
    def count(self) -> int:
        """The number of calls that it has failed."""
        return self._current()._count

    def takes(self, method: str) -> bool:
        """Return whether a selected call must fail, and count it if so."""
        is_due = self.method in (None, method) and self._count != self.times
        self._count += is_due
        return is_due


class Hold:
    """The value of `with etcd.hold(...)`."""

    def __init__(self, put: Callable[[str | bytes, str | bytes, int], None]) -> None:
        self._put = put
        self.has_ended = False

    def put(self, key: str | bytes, value: str | bytes = b"", lease: int = 0) -> None:
        """Start a put, and return when it is held. It completes after the holds end.

        Raises:
            RequestError: the put was rejected before it reached a hold.
        """
        if self.has_ended:
            raise RuntimeError("this hold has ended; call put() inside its block")
        self._put(key, value, lease)


class HeldCalls:
    """The value of `with etcd.holding_calls(...)`."""

    def __init__(self, link: Link, block: int) -> None:
        self._link = link
        self._block = block
        self.has_ended = False

    def wait(self, count: int = 1, *, timeout_s: float = WAIT_S) -> None:
        """Wait until `count` calls have been held since the block began.

        Raises:
            TimeoutError: the message lists the calls that did arrive.
            RuntimeError: the hold has ended.
        """
        if self.has_ended or not self._link.is_open:
            raise RuntimeError(HOLD_ENDED)
        self._link.call("call_block", self._block, "wait", count, timeout_s=timeout_s)

    def release(self) -> None:
        """End the hold now: its calls run in order of arrival, and later ones pass."""
        if not self.has_ended and self._link.is_open:
            self._link.call_or_queue("call_block", self._block, "release")


class Call(Live):
    """A call that the server received. It stays current after its recording has ended.

    method: the gRPC method, such as `Put`.
    time_s: when it arrived, in seconds of `time.monotonic`; `advance` does not move it.
    metadata: the request's headers.
    """

    def __init__(
        self,
        *,
        method: str,
        time_s: float,
        metadata: dict[str, str],
        code: str | None = None,
        request_type: Any,
        encoded: list[bytes] | None = None,
    ) -> None:
        self.method = method
        self.time_s = time_s
        self.metadata = metadata
        self.request_type = request_type
        self.encoded = encoded or []
        self._code = code

    def __repr__(self) -> str:
        return f"Call(method={self.method!r}, time_s={self.time_s}, code={self.code!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Call) and self._state() == other._state()

    def __getstate__(self) -> dict[str, Any]:
        return {name: each for name, each in vars(self).items() if name != "update"}

    @property
    def is_open(self) -> bool:
        """Whether the call had no status when it was last read."""
        return self._code is None

    @property
    def code(self) -> str | None:
        """The name of its status, such as `OK`; None while it is open.

        It is `CANCELLED` if the client left, its deadline passed, or the server ended
        the stream.
        """
        return self._current()._code

    @property
    def requests(self) -> list[Any]:
        """The protobuf messages that the server has read; a stream can have many."""
        return [self.request_type.FromString(each) for each in self._current().encoded]

    @property
    def request(self) -> Any:
        """The first of `requests`, or None."""
        encoded = self._current().encoded
        return self.request_type.FromString(encoded[0]) if encoded else None

    def end(self, code: str) -> None:
        """Set the status, unless the call has one."""
        self._code = self._code or code

    def _current(self) -> Self:
        return super()._current() if self.is_open else self

    def _state(self) -> tuple[Any, ...]:
        return self.method, self.time_s, self.metadata, self.code, self.encoded


class Recording(Live, Sequence[Call]):
    """The calls that began during a block, oldest first."""

    def __init__(self) -> None:
        self._calls: list[Call] = []

    def __repr__(self) -> str:
        return repr([*self])

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and [*self] == [*other]

    def __len__(self) -> int:
        return len(self._current()._calls)

    def __iter__(self) -> Iterator[Call]:
        return iter([*self._current()._calls])

    @overload
    def __getitem__(self, index: int) -> Call: ...
    @overload
    def __getitem__(self, index: slice) -> list[Call]: ...
    def __getitem__(self, index: int | slice) -> Call | list[Call]:
        return self._current()._calls[index]

    def append(self, call: Call) -> None:
        """Add a call that has just begun."""
        self._calls.append(call)

    @property
    def is_open(self) -> bool:
        """Whether any of its calls is open."""
        return any(call.is_open for call in self._calls)

    def adopt(self, newer: Self) -> None:
        """Take the state of a newer copy; calls that the test holds stay current."""
        for call, later in zip(self._calls, newer._calls, strict=False):
            if call.is_open:
                call.adopt(later)
        for call in newer._calls[len(self._calls) :]:
            call.update = self.update
            self._calls.append(call)

    def abandon(self) -> None:
        """End the open calls, as a server does when it stops."""
        for call in self._calls:
            call.end("CANCELLED")
