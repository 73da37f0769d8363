"""Record a `trace_memory()` block in the server's process."""

import asyncio
import gc
import tracemalloc
from asyncio.tasks import sleep
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from importlib import import_module
from typing import Protocol

from miniet.common import steps
from miniet.engine.log_snapshots import truncation_of
from miniet.errors import RequestError
from miniet.memory.tracing import FRAME_COUNT
from miniet.server.member.tracing import LATE_IMPORTS
from miniet.server.node import MemberServer
from miniet.server.rpc.workers import in_thread
from miniet.trace.data.end import TraceEnd
from miniet.trace.data.result import Result
from miniet.trace.memory_trace import Handle
from miniet.trace.tracer.activity import Activity
from miniet.trace.tracer.counters import Counters
from miniet.trace.tracer.sampler import TICK_S, Sampler

_LATE_IMPORTS = (*LATE_IMPORTS, "miniet.embedded.budget")
"""Modules that a server imports on first use. They are imported in advance, so that
they do not count as growth during the block."""
_CLIENT_IMPORTS = ("miniet.client.etcd", "grpc._channel")
"""Modules that the built-in client imports on first use. grpcio imports `grpc._channel`
when it opens its first channel."""

_WAIT_S_MAX = 60.0
"""Maximum time that a measurement waits for committed entries to be applied and for a
compaction to finish."""
_STALL_S_MAX = 2.0
"""A shorter limit than `_WAIT_S_MAX` for two cases: the member has stopped applying
entries, or the `with` block has raised an exception."""
_POLL_S = 0.005


class Holds(Protocol):
    """Access to a server's holds: pauses that a test puts on the write path."""

    @property
    def stop_writes(self) -> bool: ...
    def commit(self) -> None: ...


async def import_ahead(has_clients: bool) -> None:
    """Import the modules that a traced block may need, ideally before tracing."""
    # Import nothing if tracemalloc is recording long tracebacks, which make imports
    # very slow. With long tracebacks, `owner_of` can recognize the allocations of a
    # later import anyway.
    if tracemalloc.is_tracing() and tracemalloc.get_traceback_limit() > FRAME_COUNT:
        return
    modules = _LATE_IMPORTS + (_CLIENT_IMPORTS if has_clients else ())
    await in_thread(lambda: [*map(import_module, modules)])


@asynccontextmanager
async def trace_memory(
    server: MemberServer,
    holds: Holds,
    *,
    has_own_process: bool,
    only_marks: bool = False,
) -> AsyncIterator[Handle]:
    """Record the server's memory during an `async with` block, in its own process.

    The yielded `Handle` receives the result, and can be sent to another process.
    With `only_marks`, the server is measured only at the marks, so the trace has no
    peaks and no keys.
    """
    await import_ahead(not has_own_process)
    server._check_running()
    block, reader = Block(server, holds, has_own_process), server._memory_reader()
    await block.settle("the start")
    try:
        await reader.set_tracing(True, holder=block)
        with ExitStack() as hooks:
            handle = await block.begin(hooks)
            if not only_marks:
                block.observe()
            try:
                yield handle
                await block.settle_end()
            except GeneratorExit:
                raise
            except BaseException as error:
                with suppress(Exception):  # do not mask the block's own error
                    await block.settle_end(_STALL_S_MAX * isinstance(error, Exception))
                    await block.end()
                raise
            await block.end()
    finally:
        if block.is_running:
            await reader.set_tracing(False, holder=block)


class Block:
    """A trace in progress. It cannot continue across a restart of the server."""

    def __init__(
        self, server: MemberServer, holds: Holds, has_own_process: bool
    ) -> None:
        self._server, self._member = server, server._member
        self._driver, self._holds = server._driver, holds
        self._has_own_process = has_own_process
        self._loop = asyncio.get_running_loop()
        self._lagged_at: list[str] = []
        self._has_settled = False

    async def begin(self, hooks: ExitStack) -> Handle:
        """Measure the server at the start of the trace, and return a `Handle`.

        The handle's methods work until `hooks` is closed.
        """
        start = await self._read_end()
        self._activity = activity = Activity(
            self._member, start.sizes.counts, lambda: self._sampler.elapsed_s()
        )
        self._counters = Counters(
            self._member,
            self._server._grpc.clients,
            activity.on_counts,
            has_own_process=self._has_own_process,
        )
        self._sampler = Sampler(self._counters, start.sizes)
        self._handle = Handle(start, self.mark, self.settle_and_mark, self.settle_end)
        self._hooks = hooks
        hooks.callback(self._handle.close)
        return self._handle

    def observe(self) -> None:
        """Sample the server, and count what its clients do, until the trace ends."""
        hooks, activity = self._hooks, self._activity
        hooks.callback(asyncio.create_task(self._tick()).cancel)
        steps.add_observer(self._check)
        hooks.callback(steps.remove_observer, self._check)
        engine = self._member.engine
        engine.observers.append(activity)
        hooks.callback(engine.observers.remove, activity)
        engine.store.history_observers.append(activity.on_history)
        hooks.callback(engine.store.history_observers.remove, activity.on_history)
        engine.store.key_observers.append(activity)
        hooks.callback(engine.store.key_observers.remove, activity)

    async def settle_end(self, wait_s_max: float = _WAIT_S_MAX) -> None:
        """Let pending work finish before the trace ends; a second call does nothing."""
        if not self._has_settled:
            await self.settle("the end", wait_s_max)
            self._has_settled = True

    async def end(self) -> None:
        """Measure the end, and complete the trace."""
        start, sampler = self._handle.start, self._sampler
        self._check_running()
        self._holds.commit()
        sampler.tick()
        self._hooks.close()
        end_s, usage = sampler.elapsed_s(), self._activity.finish()
        end = await self._read_end()
        before, after = start.sizes.traced, end.sizes.traced
        if not (before and after and before.since_s == after.since_s):
            raise RuntimeError(
                "tracing was turned off inside trace_memory(); end the block first"
            )
        self._counters.poll()
        sampler.end(end.sizes, end_s)
        for mark in sampler.marks.values():
            if not mark.is_own:
                self._counters.add_effect(mark)
        self._handle.result = Result(
            start=start,
            end=end,
            samples=sampler.samples,
            peak=sampler.peak,
            marks=[*sampler.marks.values()],
            lagged_at=self._lagged_at,
            first=self._counters.first,
            highest=self._counters.highest,
            usage=usage,
            truncation=truncation_of(self._member.engine.config),
            had_clients=self._server._grpc.clients.has_admitted,
            log_bytes_max=self._member.engine.config.log_bytes_max,
            kept_tombstone_count=self._member.engine.store.kept_tombstone_count,
            late_close_count=self._counters.late_close_count,
        )

    def mark(self, label: str) -> dict[str, int]:
        """Take a measured sample with this label; return its sizes in bytes.

        If called from another thread, first wait for the server's pending work to
        finish. On the server's own thread, waiting is impossible, so measure
        immediately.
        """
        if not self._sampler.is_own_thread:
            work = self.settle_and_mark(label)
            return asyncio.run_coroutine_threadsafe(work, self._loop).result()
        self._check_running()
        self._holds.commit()
        _collect_garbage()
        return self._sampler.tick(label)

    async def settle_and_mark(self, label: str) -> dict[str, int]:
        """Let the member's pending work finish, and then call `mark`."""
        await self.settle(f'"{label}"')
        return self.mark(label)

    async def settle(self, moment: str, wait_s_max: float = _WAIT_S_MAX) -> None:
        """Wait for the member's pending work, unless a test has paused it.

        This proposes no raft entry.

        Args:
            moment: the name of the upcoming measurement. If the wait fails, the report
                warns about that measurement.
        """
        self._check_running()
        try:
            async with asyncio.timeout(wait_s_max):
                if wait_s_max and not self._holds.stop_writes:
                    await self._catch_up()
                await self._driver.wait_idle()
        except TimeoutError, RequestError:
            self._lagged_at.append(moment)
        self._check_running()
        self._holds.commit()

    async def _catch_up(self) -> None:
        engine = self._member.engine
        while True:
            applied_index = engine.applied_index
            try:
                await asyncio.wait_for(self._driver.read_point(), _STALL_S_MAX)
                break
            except TimeoutError, RequestError:
                self._driver.check_running()
                if engine.applied_index == applied_index and not engine.is_applying:
                    raise
        while engine.store.compaction_pending:
            self._driver.check_running()
            await sleep(_POLL_S)

    async def _read_end(self) -> TraceEnd:
        end, reader = TraceEnd(), self._server._memory_reader()
        _collect_garbage()
        end.sizes = await reader.capture(read_traced=end.read_traced)
        return end

    def _check(self) -> None:
        if self.is_running:
            self._sampler.check()

    async def _tick(self) -> None:
        while True:
            await sleep(TICK_S)
            if self.is_running:
                self._sampler.tick()

    def _check_running(self) -> None:
        self._server._check_running()
        if not self.is_running:
            raise RuntimeError(
                "the server has restarted inside trace_memory(); end the block first"
            )

    @property
    def is_running(self) -> bool:
        """Whether the server has neither stopped nor restarted."""
        return self._server._is_serving and self._server._member is self._member


def _collect_garbage() -> None:
    """Collect garbage, so that no component is charged for unreferenced objects.

    A collection empties Python's free lists, but not asyncio's free list of 255 future
    iterators. So first reuse all of those iterators. tracemalloc then attributes them
    to this function instead of to a component.
    """
    future = asyncio.get_running_loop().create_future()
    iterators = [iter(future) for _ in range(255)]
    del iterators
    gc.collect()
