"""`Controls`: the blocking API that a `Server` and each member of a `Cluster` share.

To add a control, implement it in `AsyncServer` and forward it here by name. Its
arguments and its result must be picklable.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, cast, overload

from miniet.clock import monotonic
from miniet.common.keys import to_bytes
from miniet.embedded.faults.methods import Scope, Watching
from miniet.embedded.faults.results import Failure, HeldCalls, Hold, Recording
from miniet.embedded.link import Link
from miniet.embedded.proxy.second_endpoint import SecondEndpoint, proxy
from miniet.embedded.setup.arguments import decode_pairs, encode_pairs
from miniet.embedded.setup.own_clients import OwnClients
from miniet.server.errors import NotRunningError
from miniet.server.settings.keywords import DataDir

if TYPE_CHECKING:
    from miniet.memory.capture import Capture
    from miniet.memory.inspection.model import Inspection
    from miniet.memory.structures import NodeSizes
    from miniet.server.rpc.statistics import ServerStatistics
    from miniet.trace.memory_trace import MemoryTrace

_PROBE_S = 5.0


class Controls(ABC):
    """Methods to access one server's data, inject faults and measure its memory."""

    _clients: OwnClients
    _is_frozen = False
    _advanced_s = 0.0  # the sum of all jumps of the clock
    _canceled_total = 0  # watchers that `cancel_watches` has canceled
    _reset_total = 0  # calls of `Server.reset`

    def _lease_time_s(self) -> float:
        """Return the seconds on the clock by which the server's leases expire.

        It includes clock jumps, and otherwise stands still if the server's clock is
        frozen.
        """
        return self._advanced_s + (0 if self._is_frozen else monotonic())

    @abstractmethod
    def _client_url(self) -> str:
        """Return the URL for clients."""

    @abstractmethod
    def _link(self) -> Link:
        """Return the link to the server; raise `NotRunningError` without one."""

    def statistics(self) -> "ServerStatistics":
        """Return exact counts of each component's items, such as keys and leases."""
        return cast("ServerStatistics", self._link().call("statistics"))

    def inspect(
        self, key: str | bytes | None = None, prefix: bool = False, *, limit: int = 5
    ) -> "Inspection":
        """Return the contents of the raft log, index, backend, leases and watchers.

        Print the result, or read its fields. Values are omitted; only sizes appear.

        Args:
            key: list only this key, and every place that holds it.
            prefix: select all keys that start with `key`.
            limit: the maximum number of items per structure, up to 1,000.
        """
        return cast(
            "Inspection", self._link().call("inspect", key, prefix, limit=limit)
        )

    def capture(self, label: str = "") -> "Capture":
        """Capture item counts, process memory, and any traced allocations."""
        return cast("Capture", self._link().call("capture", label))

    def set_tracing(self, on: bool) -> None:
        """Turn tracemalloc on or off in the server's process, until reset or stop."""
        self._link().call("set_tracing", on)

    # ---- data

    def load(self, data: Mapping[Any, str | bytes], *, lease: int = 0) -> None:
        """Put each key of a mapping in order, with one revision per key.

        Keys and values are `str` or `bytes`. Like the other data methods, this needs no
        login, is not recorded, and bypasses every fault except `no_space`.

        Raises:
            RequestError: a put was rejected; other keys may have been written.
        """
        self._link().call("load", encode_pairs(data), lease=lease)

    @overload
    def dump(self, prefix: str = "") -> dict[str, str]: ...
    @overload
    def dump(self, prefix: bytes) -> dict[bytes, bytes]: ...
    def dump(self, prefix: Any = "") -> dict[Any, Any]:
        """Return the keys under a prefix with their values, in key order.

        As with `os.listdir`, a `str` prefix returns `str`, and `bytes` returns `bytes`.
        """
        return decode_pairs(self._link().call("dump", to_bytes(prefix)), prefix)

    def delete(self, key: str | bytes, *, prefix: bool = False) -> int:
        """Delete a key, or all keys with a prefix; return how many were deleted."""
        return int(self._link().call("delete", to_bytes(key), prefix=prefix))

    def compact(self, revision: int | None = None) -> int:
        """Discard the history before a revision, by default the current one.

        Returns:
            the revision at which the history was compacted.
        Raises:
            RequestError: the revision is already compacted, or is in the future.
        """
        return int(self._link().call("compact", revision))

    def save(self, path: DataDir) -> None:
        """Write a file for `Server(snapshot=path)` or `etcdutl snapshot restore`."""
        self._link().call("save", Path(path).absolute())

    # ---- faults; each lasts until its block ends, or until `reset` or `stop`

    def unreachable(self) -> AbstractContextManager[None]:
        """Drop current and new connections; gRPC clients see UNAVAILABLE.

        The server keeps its data, and leases keep expiring.
        """
        return self._link().within("unreachable")

    def black_hole(self) -> AbstractContextManager[None]:
        """Keep connections open, but let nothing through them in either direction.

        New connections are accepted and stay silent. Only a client's own timeouts and
        keepalives can detect this. As with TCP, data sent meanwhile arrives after the
        block ends, so a write that timed out may still be applied.
        """
        return self._link().within("black_hole")

    @contextmanager
    def second_endpoint(self) -> Iterator[SecondEndpoint]:
        """Open another endpoint of this server, to cut off only some clients.

            with etcd.second_endpoint() as second:
                ...  # connect one client to second.endpoint
                with second.black_hole():
                    ...  # the clients of etcd.endpoint still work

        The endpoint is a TCP proxy with its own `unreachable`, `black_hole` and
        `drop_connections`. Its faults stay active when the server restarts or is reset.
        The server's own faults and recordings also apply to the proxy's clients.
        """
        self._link()
        with proxy(self._client_url(), self._clients) as opened:
            yield SecondEndpoint(*opened)

    @contextmanager
    def holding_calls(
        self,
        method: str | None = None,
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
        times: int | None = None,
    ) -> Iterator[HeldCalls]:
        """Keep calls from running until the block ends, or until they are released.

            with etcd.holding_calls("Txn", key="/counter", times=1) as held:
                ...  # start the client on another thread
                held.wait()
                ...  # act before its txn runs

        The arguments select calls as in `failing`. Each new watcher or lease renewal
        counts as a call, even on a stream that is already open. Later requests on that
        stream wait behind the held request. A call that its client cancels never runs.

        A client of the HTTP gateway cancels by closing or half-closing its connection.
        A restart or reset discards the held calls.
        """
        link, options = self._link(), {"key": key, "prefix": prefix, "times": times}
        with link.block("holding_calls", method, **options) as block:
            held = HeldCalls(link, block)
            try:
                yield held
            finally:
                held.has_ended = True

    def slow(
        self,
        seconds: float,
        method: str | None = None,
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
    ) -> AbstractContextManager[None]:
        """Delay new calls by `seconds` of wall-clock time.

        `method`, `key` and `prefix` select the calls, as in `failing`. Without `key`, a
        stream is delayed once, when it opens.
        """
        return self._link().within("slow", seconds, method, key=key, prefix=prefix)

    def failing(
        self,
        method: str | None = None,
        code: str = "UNAVAILABLE",
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
        times: int | None = None,
        message: str | None = None,
    ) -> AbstractContextManager[Failure]:
        """Fail calls without running them.

        Each new watcher or lease renewal counts as a call, even on a stream that is
        already open, and failing it ends the stream. Any other kind of stream counts as
        one call. If `key` is not given, a new stream fails before its first request is
        read. If neither `method` nor `key` is given, gRPC health checks fail too.

        The context manager yields a `Failure`, whose `count` is the number of failures.

        Args:
            method: a gRPC method, such as `Put`, `Range`, `Txn` or `Watch`; by default,
                all.
            code: the name of a gRPC status code.
            key: select only calls for this key, or for a range that contains it. A txn
                matches by the keys in its comparisons and in both branches. A lock or
                an election matches by its name and by the keys under `name/`.
            prefix: select all keys that start with `key`.
            times: how many calls fail; by default, all.
            message: the error message; by default, one that etcd sends with this code.
        """
        options = {"key": key, "prefix": prefix, "times": times, "message": message}
        return self._link().within("failing", method, _name_of(code), **options)

    def losing_responses(
        self,
        method: str | None = None,
        code: str = "UNAVAILABLE",
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
        times: int | None = None,
        message: str | None = None,
    ) -> AbstractContextManager[Failure]:
        """Run new unary calls, but send an error instead of the response.

        The arguments are the same as for `failing`, and the client sees the same error.
        A client that simply retries therefore applies its write twice.
        """
        options = {"key": key, "prefix": prefix, "times": times, "message": message}
        return self._link().within(
            "losing_responses", method, _name_of(code), **options
        )

    def no_space(self) -> AbstractContextManager[None]:
        """Raise the NOSPACE alarm: puts and grants fail, reads and deletes work."""
        return self._link().within("no_space")

    @contextmanager
    def hold(self, stage: Literal["wal", "apply", "commit"]) -> Iterator[Hold]:
        """Stop writes before a stage of the write path, to `inspect` them there.

            with etcd.hold("wal") as held:
                held.put("foo", "bar")
                print(etcd.inspect("foo"))

        `"wal"` keeps entries in the unstable log, and `"apply"` keeps them committed
        but not applied. Clients' writes and the linearizable reads after them then
        block and can time out, as on a stalled disk; `held.put` does not block.

        During a `"wal"` or `"apply"` hold, `dump` and the memory methods show only
        applied writes, and `advance` proposes its writes without waiting for them.
        Methods that write, such as `load`, raise `RequestError` on the thread that
        entered the hold. On other threads, they block like a client's write.

        `"commit"` keeps applied writes in the backend's open transaction, until a
        compaction, defragmentation or snapshot forces a commit.

        Holds may overlap. Leaving a block waits until its writes have completed or
        reached the next hold.

        Raises:
            RequestError: at the end of the block, a `held.put` was applied and failed,
                for example because its lease does not exist.
        """
        link = self._link()
        with link.block("hold", stage) as block:
            held = Hold(partial(link.call, "call_block", block, "put"))
            try:
                yield held
            finally:
                held.has_ended = True

    def _deferring_expiry(
        self, leases: set[int], keys: set[bytes]
    ) -> AbstractContextManager[None]:
        """Delay the expiry of `leases`, and of the leases of `keys`, during a block."""
        return self._link().within("_deferring_expiry", leases, keys)

    def _watchers(self, scope: Scope) -> list[Watching]:
        """Return the watchers in a scope, except those canceled as compacted."""
        return cast("list[Watching]", self._link().call("_watchers", scope))

    def _delaying_other_watchers(self, scope: Scope) -> AbstractContextManager[None]:
        """During a block, delay events to watchers that bypass the second endpoint."""
        return self._link().within("_delaying_other_watchers", scope)

    def _holding_catch_up(self) -> AbstractContextManager[None]:
        """During a block, withhold past events from watchers that request them."""
        return self._link().within("_holding_catch_up")

    def _catch_up_one_revision(self, scope: Scope) -> None:
        """During `_holding_catch_up`, send a scope's watchers one past revision."""
        self._link().call("_catch_up_one_revision", scope)

    def _failure_times(self) -> dict[tuple[str, str], float]:
        """Return when `failing` or `losing_responses` last failed a call.

        The keys are a gRPC method and an error message, and the values are times from
        `monotonic`. The result is empty if the server is stuck and does not reply.
        """
        return dict(self._link().probe(_PROBE_S, "_failure_times") or {})

    def _is_at(self, revision: int, compacted_max: int) -> bool:
        """Return whether `revision` is current, and `compacted_max` is readable."""
        return bool(self._link().probe(_PROBE_S, "_is_at", revision, compacted_max))

    def drop_connections(self) -> None:
        """Drop all client connections once; open calls fail with UNAVAILABLE."""
        self._link().call("drop_connections")

    def cancel_watches(self, reason: str = "") -> int:
        """Cancel all watchers that are open now, and return how many were canceled.

        Each gets a response with `canceled` set and `reason` as its `cancel_reason`,
        and then no more events. Its stream stays open.
        """
        count = int(self._link().call("cancel_watches", reason))
        self._canceled_total += count
        return count

    @contextmanager
    def recording(
        self, *methods: str, key: str | bytes | None = None, prefix: bool = False
    ) -> Iterator[Recording]:
        """Record the calls that arrive during a block, whether they succeed or fail.

            with etcd.recording("Put") as calls:
                ...
            assert [call.code for call in calls] == ["UNAVAILABLE", "OK"]

        `calls.wait(n)` waits for the nth call; as in `holding_calls`, it counts each
        new watcher or lease renewal. Without `key`, `calls` itself has one item for
        each stream that opens in the block. A recording continues when the server
        restarts, and ends when the server is reset.

        Args:
            methods: the gRPC methods to record; by default, all.
            key, prefix: select calls as in `failing`.
        """
        with ExitStack() as blocks:
            recording = Recording(methods, blocks, key=key, prefix=prefix)
            recording.follow(self._link(), "recording")
            self._recordings[blocks] = recording
            try:
                yield recording
            finally:
                self._recordings.pop(blocks, None)
                recording.has_ended = True

    @cached_property
    def _recordings(self) -> dict[object, Recording]:
        """The open recordings. After each restart, `Recording.follow` resumes them."""
        return {}

    def _end_recordings(self) -> None:
        while self._recordings:
            self._recordings.popitem()[1].has_ended = True

    # ---- memory

    def memory(self) -> "NodeSizes":
        """Return each structure's memory in bytes, as `ToyNode.memory` does.

            tracemalloc.start()
            ...
            print(etcd.memory())

        One more key, "rest of the server", has the connections, requests and buffers.
        The call first waits for pending writes and commits the backend, unless a `hold`
        prevents that.

        Raises:
            RuntimeError: tracemalloc is off in the server's process, or miniet is
                compiled.
        """
        return cast("NodeSizes", self._link().call("memory"))

    @contextmanager
    def trace_memory(self) -> "Iterator[MemoryTrace]":
        """Trace how the server's memory rises and falls during a block.

            with etcd.trace_memory() as trace:
                ...
            print(trace)

        tracemalloc slows down the server's process, and traces all servers in it.

        At the start and end of the block, and at each `trace.mark()`, the trace waits
        up to 60 s for the member to catch up and finish compacting. It then commits the
        backend, except under `hold("commit")`, and collects garbage.

        Traces may overlap. If the block raises, the trace is still available, unless
        the server has stopped, paused or restarted. After `reset` or a snapshot from
        the leader, the trace counts new keys from zero again.

        Raises:
            RequestError: miniet is compiled, so tracemalloc cannot attribute memory.
        """
        from miniet.trace.memory_trace import MemoryTrace

        with self._measuring("trace_memory") as (link, block):
            handle = link.value_of(block)
            handle.mark = partial(link.call, "call_block", block, "settle_and_mark")
            try:
                yield MemoryTrace(handle)
                # Wait here for the member to catch up and finish compacting, rather
                # than in the exit code of `_measuring`. That way, a Ctrl-C during the
                # wait does not lose the trace.
                with suppress(NotRunningError):
                    link.call("call_block", block, "settle_end")
            finally:
                handle.mark = None

    @contextmanager
    def memory_budget(self, limit: str | int) -> Iterator[None]:
        """Assert that a block's writes would add at most `limit` to etcd's memory.

        Args:
            limit: bytes, or a size such as `"20 MiB"`.
        Raises:
            AssertionError: the estimated growth exceeds `limit`. The message lists
                the growth by component and key prefix.
        """
        with self._measuring("memory_budget", limit):
            yield

    @contextmanager
    def _measuring(self, name: str, *arguments: Any) -> Iterator[tuple[Link, int]]:
        link = self._link()
        with link.block(name, *arguments) as block:
            yield link, block
            if not link.is_open:
                raise NotRunningError(
                    "the server stopped while its memory was measured"
                )


def _name_of(code: str) -> str:
    """Return the name of a status code, given as a name or a `grpc.StatusCode`.

    A child process would need grpcio to unpickle the enum member.
    """
    return str(getattr(code, "name", code))
