"""What the blocks of faults and recordings give to a test."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Self, overload

if TYPE_CHECKING:
    from miniet.server.rpc.rpc_errors import Code


class Live:
    """A result that changes while its block runs.

    In a copy of a child process's result, `update` is replaced and fetches the state.
    """

    update: Callable[[], None] = staticmethod(lambda: None)

    def _current(self) -> Self:
        self.update()
        return self


class Failure(Live):
    """An injected error."""

    def __init__(
        self, method: str, code: "Code", message: str, times: int | None, count: int = 0
    ) -> None:
        self.method = method
        self.code = code
        self.message = message
        self.times = times
        self._count = count

    def __repr__(self) -> str:
        return f"<Failure of {self.method} with {self.code.name}, count={self.count}>"

    @property
    def count(self) -> int:
        """The number of calls that it has failed."""
        return self._current()._count

    def takes(self, method: str) -> bool:
        """Return whether a new call of this method must fail, and count it if so."""
        is_due = method == self.method and self._count != self.times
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


@dataclass(slots=True, kw_only=True)
class Call:
    """A call that the server received."""

    method: str
    """The gRPC method, such as `Put`."""
    time_s: float
    """When it arrived, in seconds of `time.monotonic`; `advance` does not move it."""
    metadata: dict[str, str] = field(repr=False)
    """The request's headers."""
    code: str | None = None
    """The name of its status, such as `OK`; None while it is open. It is `CANCELLED` if
    the client left, its deadline passed, or the server ended the stream."""
    request_type: Any = field(repr=False)
    encoded: list[bytes] = field(default_factory=list, repr=False)

    @property
    def requests(self) -> list[Any]:
        """The protobuf messages that the server has read; a stream can have many."""
        return [self.request_type.FromString(each) for each in self.encoded]

    @property
    def request(self) -> Any:
        """The first of `requests`, or None."""
        return self.request_type.FromString(self.encoded[0]) if self.encoded else None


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
