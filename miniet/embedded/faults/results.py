"""The objects that the context managers for faults and recordings yield to a test."""

from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any, Self, overload

from miniet.clock import monotonic, to_seconds
from miniet.embedded.faults.methods import (
    LISTED_CALLS_MAX,
    UNREAD_STREAM,
    describe,
    list_calls,
)
from miniet.embedded.link import Link
from miniet.embedded.processes.process import pause
from miniet.embedded.setup.arguments import check_count
from miniet.server.errors import NotRunningError

if TYPE_CHECKING:
    from miniet.server.rpc.rpc_errors import Code

WAIT_S = 30.0
"""How long a test waits for a call, by default."""
HOLD_ENDED = (
    "this hold has ended; call wait() inside its block, before release(), restart() "
    "or reset()"
)
RECORDING_ENDED = (
    "this recording has ended; call wait() inside its block, before reset()"
)
_DOWN_POLL_S = 0.01


class Live:
    """A result, such as a recording, that the server keeps updating.

    The result can change during its `with` block. After the block, it can change only
    while `is_open` is true.

    If the server runs in a child process, the test has a copy of the result. The copy's
    `update` is replaced by a function that fetches the current state.
    """

    update: Callable[[], None] = staticmethod(lambda: None)

    @property
    def is_open(self) -> bool:
        """Whether the result can still change after its `with` block has ended."""
        return False

    def adopt(self, newer: Self) -> None:
        """Take the state of a newer copy."""
        vars(self).update(vars(newer))

    def abandon(self) -> None:
        """Make the last known state final, because the server's process has ended."""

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
        """The number of calls that have failed with this error."""
        return self._current()._count

    def takes(self, method: str) -> bool:
        """Return whether to fail this call of `method`, and count it if so."""
        is_due = self.method in (None, method) and self._count != self.times
        self._count += is_due
        return is_due


class Hold:
    """The value of `with etcd.hold(...)`."""

    def __init__(self, put: Callable[[str | bytes, str | bytes, int], None]) -> None:
        self._put = put
        self.has_ended = False

    def put(self, key: str | bytes, value: str | bytes = b"", lease: int = 0) -> None:
        """Start a put, and return once it has reached a hold.

        The put completes after all holds have ended.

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
        self._link.wait(self._block, count, to_seconds(timeout_s))

    def release(self) -> None:
        """End the hold: run the held calls in arrival order, and hold no new calls.

        Each held call starts when the previous call has finished. However, a Lock or
        Campaign call does not delay the next call, and neither does a call that another
        fault or hold blocks. After 10 s in total, all remaining calls start
        concurrently. This method returns once the last call has started.
        """
        if not self.has_ended and self._link.is_open:
            self._link.call_or_queue("call_block", self._block, "release")


class Call(Live):
    """A call that the server received. It keeps updating after the recording ends.

    method: the gRPC method, such as `Put`.
    time_s: the arrival time from `time.monotonic`, which `advance` does not affect.
    metadata: the request's headers.
    is_listed: False for an additional request on an open stream. `Recording.wait`
        counts such a request, but the recording does not list it.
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
        is_listed: bool = True,
    ) -> None:
        self.method = method
        self.time_s = time_s
        self.metadata = metadata
        self.request_type = request_type
        self.encoded = encoded or []
        self.is_listed = is_listed
        self._code = code

    def __repr__(self) -> str:
        return f"Call(method={self.method!r}, time_s={self.time_s}, code={self.code!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Call) and self._state() == other._state()

    def __getstate__(self) -> dict[str, Any]:
        return {name: each for name, each in vars(self).items() if name != "update"}

    @property
    def is_open(self) -> bool:
        """Whether the call was still running when its state was last fetched."""
        return self._code is None

    @property
    def code(self) -> str | None:
        """The name of the call's gRPC status, such as `OK`; None while the call runs.

        The status is `CANCELLED` if the client went away, the deadline passed, or the
        server ended the stream.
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

    @property
    def has_request_or_ended(self) -> bool:
        """Whether there is no need to wait for this call's first request.

        That is so if the request has arrived or never will. This uses the last state
        fetched from the server.
        """
        return bool(self.encoded or self._code) or self.method == UNREAD_STREAM

    def summary(self) -> str:
        """Return the method, key and status, for use in an error message."""
        state = self.code or ("open" if self.encoded else "open, no request read")
        return f"{describe(self.method, self.request)}: {state}"

    def end(self, code: str) -> None:
        """Set the status, unless the call has one."""
        self._code = self._code or code

    def _current(self) -> Self:
        return super()._current() if self.is_open else self

    def _state(self) -> tuple[Any, ...]:
        return self.method, self.time_s, self.metadata, self.code, self.encoded


class Calls(Sequence[Call]):
    """The calls that began during a block, oldest first."""

    @abstractmethod
    def _list(self) -> list[Call]:
        """Return the calls so far; the caller must not change the list."""

    @abstractmethod
    def _counted(self) -> list[Call]:
        """Return the calls that `wait` counts, including requests on open streams."""

    def __repr__(self) -> str:
        return repr([*self])

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and [*self] == [*other]

    def __len__(self) -> int:
        return len(self._list())

    def __iter__(self) -> Iterator[Call]:
        return iter([*self._list()])

    @overload
    def __getitem__(self, index: int) -> Call: ...
    @overload
    def __getitem__(self, index: slice) -> list[Call]: ...
    def __getitem__(self, index: int | slice) -> Call | list[Call]:
        return self._list()[index]

    def _has_arrived(self, count: int) -> bool:
        calls = self._counted()
        return len(calls) >= count and calls[count - 1].has_request_or_ended

    def _missing(self, count: int, timeout_s: float) -> TimeoutError:
        calls = self._counted()
        latest = [call.summary() for call in calls[-LISTED_CALLS_MAX:]]
        return TimeoutError(
            f"call {count} of the recording did not arrive within {timeout_s:g} s. "
            + list_calls(latest, len(calls))
        )


class RecordedCalls(Live, Calls):
    """The calls that a server has recorded during one `with` block."""

    def __init__(self, calls: Iterable[Call] = ()) -> None:
        self._calls = [*calls]
        self._listed = [call for call in self._calls if call.is_listed]

    def _list(self) -> list[Call]:
        return self._current()._listed

    def _counted(self) -> list[Call]:
        return self._current()._calls

    def append(self, call: Call) -> None:
        """Add a call that has just begun."""
        self._calls.append(call)
        if call.is_listed:
            self._listed.append(call)

    @property
    def is_open(self) -> bool:
        """Whether any of its calls is open."""
        return any(call.is_open for call in self._calls)

    def adopt(self, newer: Self) -> None:
        """Take the state of a newer copy, updating existing `Call` objects in place."""
        for call, later in zip(self._calls, newer._calls, strict=False):
            if call.is_open:
                call.adopt(later)
        for call in newer._calls[len(self._calls) :]:
            call.update = self.update
            self.append(call)

    def abandon(self) -> None:
        """End the open calls, as a server does when it stops."""
        for call in self._calls:
            call.end("CANCELLED")


class Recording(Calls):
    """The value of `with etcd.recording(...)`: the recorded calls, across restarts."""

    def __init__(
        self, methods: Sequence[str], blocks: ExitStack, **keys: object
    ) -> None:
        self._methods, self._keys = methods, keys
        self._blocks = blocks
        self._runs: list[RecordedCalls] = []
        self.has_ended = False

    def wait(self, count: int = 1, *, timeout_s: float = WAIT_S) -> Call:
        """Wait until call number `count` has arrived with a request, and return it.

        Calls are numbered from 1. The returned call may still be running. As in
        `holding_calls`, each new watcher or lease renewal counts as a call, even on a
        stream that was already open.

        Raises:
            TimeoutError: the message lists the calls that did arrive.
            RuntimeError: the recording has ended with fewer calls.
        """
        check_count("count", count, 1)
        timeout_s = to_seconds(timeout_s)
        deadline_s = monotonic() + timeout_s
        while not self._has_arrived(count):
            if self.has_ended:
                raise RuntimeError(RECORDING_ENDED)
            if (left_s := deadline_s - monotonic()) <= 0:
                raise self._missing(count, timeout_s)
            # Read `_wait` before `_runs`: a restart on another thread updates both.
            wait = self._wait
            in_this_run = max(
                1, count - sum(len(r._counted()) for r in self._runs[:-1])
            )
            try:
                wait(in_this_run, left_s)
            except NotRunningError, RuntimeError, TimeoutError:
                # The server may be stopped. Retry, because another thread may restart
                # it.
                pause(_DOWN_POLL_S)
        return self._counted()[count - 1]

    def follow(self, link: Link, control: str = "resume_recording") -> None:
        """Record the server's calls from now until its next stop.

        `control` names the server method that begins the recording. Pass `"recording"`
        if the server is running, or `"resume_recording"` if it is about to start.
        """
        block = self._blocks.enter_context(
            link.block(control, *self._methods, **self._keys)
        )
        self._runs.append(link.value_of(block))
        self._wait = partial(link.wait, block)

    def _list(self) -> list[Call]:
        if len(self._runs) == 1:
            return self._runs[0]._list()
        return [call for run in self._runs for call in run]

    def _counted(self) -> list[Call]:
        return [call for run in self._runs for call in run._counted()]
