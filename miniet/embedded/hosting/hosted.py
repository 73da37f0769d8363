"""`HostedServer`: the `AsyncServer` that executes the calls of a `Link`."""

import asyncio
import gc
import tracemalloc
from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from inspect import isawaitable
from typing import TYPE_CHECKING, Any

from miniet.embedded import time_travel
from miniet.embedded.async_server import AsyncServer
from miniet.embedded.faults.holds import calling_thread
from miniet.embedded.faults.results import Live
from miniet.embedded.link import Listeners
from miniet.embedded.setup.options import Options
from miniet.embedded.setup.own_clients import OwnClients
from miniet.embedded.setup.security import Users
from miniet.errors import RequestError
from miniet.memory import tracing
from miniet.server.errors import NotRunningError

if TYPE_CHECKING:
    from miniet.memory.stacks import Lines

_STARTING = {"start_up", "restart", "reset"}
"""Calls that may start the member, which can wait indefinitely for other members."""
_CANCELED_BY_CTRL_C = {
    *("start_up", "is_serving", "enter_block", "call_block"),
    *("load", "dump", "delete", "compact", "save", "capture", "inspect", "memory"),
}
"""Calls that can take long, and leave a consistent server if they are cancelled."""


class HostedServer(AsyncServer):
    """An `AsyncServer` with the private methods that `Server` and `Cluster` call."""

    def __init__(self, options: Options, clients: OwnClients) -> None:
        self._prepare(options, clients)
        self._running: dict[int, tuple[str, asyncio.Task[Any]]] = {}  # by call number
        self._blocks: dict[int, AbstractAsyncContextManager[Any]] = {}  # that are open
        self._values: dict[int, Any] = {}  # the blocks' `as` values
        self._traces_only_marks = False

    async def dispatch(
        self,
        name: str,
        arguments: Sequence[Any],
        keywords: Mapping[str, Any],
        thread_id: int | None = None,
        number: int | None = None,
    ) -> Any:
        """Call a method by name; `thread_id` is the test's calling thread.

        Each call runs in its own asyncio task. `number` identifies it to `end_call`.
        """
        calling_thread.set(thread_id)
        if number is not None and (task := asyncio.current_task()):
            self._running[number] = name, task
            task.add_done_callback(lambda _: self._running.pop(number))
        try:
            return await _result_of(getattr(self, name)(*arguments, **keywords))
        except asyncio.CancelledError:
            raise NotRunningError("the server stopped during the call") from None

    async def end_call(self, number: int) -> None:
        """Cancel or complete a call whose caller was interrupted, and wait for that."""
        if number in self._running:
            name, task = self._running[number]
            if name in _CANCELED_BY_CTRL_C:
                task.cancel()
            await asyncio.wait([task])

    # ---- lifecycle

    async def start_up(self, previous: Listeners | None) -> tuple[Listeners, str]:
        """Start the server; return its listeners and the default user's name.

        On a restart, pass the `previous` listeners to reuse their ports.
        """
        if previous is not None:
            self._listen_client_urls = previous.client_urls
            self._listen_metrics_urls = previous.metrics_urls
        await self.start()
        listeners = Listeners(
            client_urls=self.client_urls,
            metrics_urls=self.metrics_urls,
            host=self.host,
            port=self.port,
            endpoint=self.endpoint,
        )
        return listeners, self._users.default

    async def shut_down(self) -> None:
        """Stop, even during a startup that waits for other members."""
        for name, task in [*self._running.values()]:
            if name in _STARTING and task.cancel():
                await asyncio.wait([task])
        try:
            await self.stop()
        finally:
            self._recorder.clear()
            self._blocks.clear()
            self._values.clear()

    def is_up(self) -> bool:
        """Return whether the member runs, or an earlier call is still starting it."""
        is_starting = any(name in _STARTING for name, _ in self._running.values())
        return self.is_running or is_starting

    def is_tracing(self) -> bool:
        """Return whether tracemalloc is on in the server's process."""
        return tracemalloc.is_tracing()

    def traced_lines(self) -> "Lines":
        """Return each component's traced memory by source line; empty if not tracing.

        This blocks the server while it runs. `capture` avoids that by using a
        low-priority subprocess, but on a busy machine `miniet explore` would wait
        seconds for that subprocess.
        """
        from miniet.memory import stacks

        if not tracemalloc.is_tracing():
            return {}
        gc.collect()  # garbage and the interpreter's free lists are traced too
        return stacks.attribute(stacks.sizes_by_stack(stacks.current_traces()))[0]

    def note_simulated(self, mapped_bytes: int) -> None:
        """Store how much of a real etcd's backend file would be resident.

        `miniet explore` simulates this size. Later captures report it as
        `Past.simulated_mapped_bytes`.
        """
        self._check_running()
        self._memory_reader().note_simulated(mapped_bytes)

    # ---- `with` blocks of the caller

    async def enter_block(
        self,
        block: int,
        name: str,
        arguments: Sequence[Any],
        keywords: Mapping[str, Any],
    ) -> None:
        """Enter the context manager that a method returns, as block number `block`."""
        context = getattr(self, name)(*arguments, **keywords)
        self._values[block] = await context.__aenter__()
        self._blocks[block] = context

    def read_block(self, block: int) -> Any:
        """Return the `as` value of a block; raise `NotRunningError` if it has ended."""
        if block not in self._values:
            raise NotRunningError("the block has ended, or the server has stopped")
        return self._values[block]

    async def call_block(
        self, block: int, name: str, *arguments: Any, **keywords: Any
    ) -> Any:
        """Call a method of a block's `as` value."""
        method = getattr(self.read_block(block), name)
        return await _result_of(method(*arguments, **keywords))

    async def exit_block(self, block: int, has_failed: bool, wants_value: bool) -> Any:
        """Exit a `with` block if it is open; return its `as` value if `wants_value`.

        If the returned value is `Live`, `read_block` can still read it until
        `forget_block` is called.
        """
        if block not in self._blocks:
            return None
        context, value = self._blocks.pop(block), self._values[block]
        if not (wants_value and isinstance(value, Live)):
            self.forget_block(block)
        if has_failed:
            # Pass a plain Exception, because the real one may be a KeyboardInterrupt or
            # SystemExit, which would end the event loop.
            await context.__aexit__(Exception, Exception(), None)
        else:
            await context.__aexit__(None, None, None)
        return value if wants_value else None

    def forget_block(self, block: int) -> None:
        """Drop the value of a block that has ended."""
        self._values.pop(block, None)

    def use_one_frame(self) -> None:
        """Make tracemalloc record one stack frame per allocation, which is cheaper.

        That is enough unless the user takes tracemalloc snapshots.
        """
        tracing.use_one_frame()

    def trace_only_marks(self) -> None:
        """Make later traces measure only at start, end and each `trace.mark()`."""
        self._traces_only_marks = True

    def trace_memory(self) -> Any:
        """Return a context manager that traces memory during a `with` block.

        It yields a `Handle`, from which the caller builds its `MemoryTrace`.
        """
        return self._trace(only_marks=self._traces_only_marks)

    def resume_recording(
        self, *methods: str, key: str | bytes | None, prefix: bool
    ) -> AbstractAsyncContextManager[Any]:
        """Continue a recording across a restart; call this before `start_up`."""
        return self._record(methods, key, prefix)

    # ---- controls of a cluster member, which bypass faults and authentication

    def member_status(self) -> dict[str, int] | None:
        """Return the fields of `MemberStatus`, or None during startup."""
        if not self.is_running:
            return None
        engine = self._member.engine
        return {
            "member_id": engine.config.member.member_id,
            "leader_id": engine.leader_id,
            "term": engine.term,
            "applied_index": engine.applied_index,
        }

    async def is_serving(self, timeout_s: float) -> bool:
        """Return whether a linearizable read succeeds within `timeout_s`.

        While `Server.hold` blocks writes, return True without trying a read.
        """
        if not self.is_running:
            return False
        if self._faults.holds.stop_writes:
            return True
        if not self._member.engine.leader_id:
            return False
        try:
            await asyncio.wait_for(self._driver.read_point(), timeout_s)
        except RequestError, TimeoutError:
            return False
        return True

    async def advance_member(self, seconds: float) -> None:
        """Move the clock. A leader also expires leases and runs auto-compaction."""
        if not self.is_running:
            self._movable_clock.advance(seconds)
        elif self._member.engine.is_leader:
            await self.advance(seconds)
        else:
            time_travel.advance_follower(self._driver, self._movable_clock, seconds)
            self._commit_due(seconds)

    async def commit_due(self, advanced_s: float) -> None:
        """Commit the backend if `advanced_s` is at least its batch interval.

        A cluster calls this after it has moved the clocks by `advanced_s`. A follower's
        commit thus includes the entries that it has applied since the clocks moved.
        """
        if self.is_running:
            self._commit_due(advanced_s)

    async def restore_member(self) -> None:
        """Undo faults and clock changes."""
        self._movable_clock.reset()
        if self.is_running:
            await self._clear_faults()

    async def close_client_port(self) -> None:
        """Clear faults and stop serving clients, so that all recorded calls end."""
        if self._is_serving:
            await self._faults.clear()
            await self._grpc.stop(self._grace_s)

    async def add_users(self, users: Users) -> str:
        """Create or check the cluster's `Users`, and return the default user."""
        self._check_running()
        await self._add_users(users)
        return users.default


async def _result_of(returned: Any) -> Any:
    return await returned if isawaitable(returned) else returned
