"""`AsyncServer`: an etcd server on the caller's event loop, with controls for tests."""

import asyncio
import gc
import threading
import tracemalloc
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import (
    AbstractAsyncContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from contextvars import ContextVar
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, overload

from miniet.backend.errors import BackendBusyError
from miniet.clock import MovableClock, to_jump
from miniet.common.system import green_library
from miniet.embedded import time_travel
from miniet.embedded.data import RootClient, restore
from miniet.embedded.faults.faults import Faults
from miniet.embedded.faults.held_calls import AsyncHeldCalls
from miniet.embedded.faults.holds import AsyncHold
from miniet.embedded.faults.methods import Scope, Selector, Watching, calls_of
from miniet.embedded.faults.recorder import AsyncRecording, Recorder
from miniet.embedded.faults.results import Failure
from miniet.embedded.processes.process import check_can_start
from miniet.embedded.proxy.second_endpoint import AsyncSecondEndpoint, proxy
from miniet.embedded.setup.options import Options
from miniet.embedded.setup.own_clients import OwnClients
from miniet.embedded.setup.preload import preload_http, preload_tracer
from miniet.embedded.setup.security import Users
from miniet.errors import RequestError
from miniet.memory.tracing import TracingError
from miniet.server.errors import NotRunningError, StartError
from miniet.server.node import MemberServer
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import DataDir
from miniet.server.transport.listening import Listening

if TYPE_CHECKING:
    from miniet.client.etcd import EtcdClient
    from miniet.memory.structures import NodeSizes
    from miniet.trace.memory_trace import Handle, MemoryTrace

_LOOP_POLL_S = 1.0
_is_in_restart = ContextVar("is_in_restart", default=False)


class AsyncServer(MemberServer):
    """An etcd v3 server on the running event loop.

        async with miniet.AsyncServer() as etcd:
            ...  # connect an asyncio client to etcd.endpoint

    It has the arguments and methods of `Server`, where they are documented. Use them
    with `await` and `async with`. Stop the server before its event loop ends.
    """

    def __init__(
        self,
        data_dir: DataDir | None = None,
        *,
        emulate: str | None = None,
        config: Config | None = None,
        clock: Literal["real", "frozen"] = "real",
        snapshot: DataDir | None = None,
        tls: bool = False,
        users: Mapping[str, str] | None = None,
        **settings: Any,
    ) -> None:
        options = Options.of(
            data_dir, emulate, config, clock, snapshot, tls, users, settings
        )
        self._prepare(options, OwnClients(options.users, options.certificates))

    def _prepare(self, options: Options, clients: OwnClients) -> None:
        if options.preloads_http:
            preload_http()
        if clients.are_local:
            preload_tracer()
        self._options = options
        self.certificates = options.certificates
        self._users = options.users
        self._clients = clients
        self._movable_clock = MovableClock(is_frozen=options.is_frozen)
        super().__init__(
            options.data_dir,
            config=options.config,
            timer_clock=self._movable_clock,
            seed=partial(restore, options.snapshot) if options.snapshot else None,
            stop_grace_s=options.stop_grace_s,
        )
        self._recorder = Recorder()
        self._generation = 0  # rises with each startup and reset
        self._canceled_total = 0  # watchers that `cancel_watches` has canceled
        self._reset_total = 0  # calls of `reset`
        # The restart that `check_history` has requested from another thread, if any.
        self._restart_task: asyncio.Task[None] | None = None
        self._is_stop_due = False  # whether `stop` was called during that restart

    @property
    def url(self) -> str:
        """The first client URL, such as `http://127.0.0.1:40123`."""
        self._check_running()
        return self.client_urls[0]

    def client(
        self, user: str | None = None, password: str | None = None
    ) -> "EtcdClient":
        """Return a blocking client; do not call it on the event loop's thread."""
        self._check_running()
        client = self._clients.get(self.client_urls[0], user, password)
        client.server_thread = self._loop_thread
        return client

    async def reset(self) -> None:
        """Return to the state after the first startup; see `Server.reset`."""
        self._check_running()
        if self.data_dir is not None:
            raise StartError(
                f"only a memory-only server can be reset; {self.data_dir} is unchanged"
            )
        check_can_start("the server")
        self._reset_total += 1
        self._movable_clock.reset()
        if not await self._reset_in_place():
            self._recorder.clear()
            await self.stop()
            await self.start()
        if self._clients.had_outage:
            await asyncio.to_thread(self._clients.wait_out_backoff, self.client_urls[0])

    async def restart(self) -> None:
        """Stop and start with the same data and ports; see `Server.restart`."""
        self._check_running()
        check_can_start("the server")
        await self._restart()
        await asyncio.to_thread(self._clients.wait_out_backoff, self.client_urls[0])

    def _restart_from_thread(self, restart: Awaitable[object]) -> None:
        """From another thread, run a restart on the server's loop and wait for it.

        Cancelling `asyncio.to_thread` does not end the thread, so the test may call
        `stop` during this restart. The server then stops when the restart has finished.
        """

        async def run() -> None:
            _is_in_restart.set(True)
            self._restart_task, self._is_stop_due = asyncio.current_task(), False
            try:
                await restart
            finally:
                if self._is_stop_due:
                    await self.stop()

        loop = self.failed.get_loop()
        future = asyncio.run_coroutine_threadsafe(run(), loop)
        while not futures.wait([future], _LOOP_POLL_S).done:
            if not loop.is_running():
                raise NotRunningError(
                    "the server's event loop stopped during a restart"
                )
        future.result()

    async def stop(self) -> None:
        """Stop the server; do nothing if it is not running. See `Server.stop`."""
        restart = self._restart_task
        if restart and not restart.done() and not _is_in_restart.get():
            # The restart's task stops the server, because this wait may be cancelled.
            self._is_stop_due = True
            await asyncio.wait([restart])
        self._is_serving = False  # other tasks may call controls during the stop
        # Complete the shutdown even if the caller is cancelled, as by Ctrl-C.
        stopping = asyncio.ensure_future(super().stop())
        try:
            await asyncio.shield(stopping)
        finally:
            await asyncio.wait([stopping])

    async def advance(self, seconds: float | timedelta) -> None:
        """Move the clock forward and run what is due; see `Server.advance`."""
        with self._while_running():
            seconds = to_jump(seconds, self._movable_clock.advanced_s)
            await time_travel.advance(
                self._driver, self._movable_clock, seconds, is_held=self._is_held
            )
        self._commit_due(seconds)

    def _lease_time_s(self) -> float:
        """Return the seconds on the clock by which the server's leases expire."""
        return self._movable_clock.monotonic_s()

    def _commit_due(self, advanced_s: float) -> None:
        """Commit the backend if the clock jumped by at least its commit interval."""
        if advanced_s >= self.config.backend_batch_interval_s:
            self._faults.holds.commit()

    # ---- data

    async def load(self, data: Mapping[Any, str | bytes], *, lease: int = 0) -> None:
        """Put each key of a mapping; see `Server.load`."""
        with self._writing("load"):
            await self._root.load(data, lease)

    @overload
    async def dump(self, prefix: str = "") -> dict[str, str]: ...
    @overload
    async def dump(self, prefix: bytes) -> dict[bytes, bytes]: ...
    async def dump(self, prefix: Any = "") -> dict[Any, Any]:
        """Return the keys under a prefix with their values; see `Server.dump`."""
        with self._while_running():
            return await self._root.dump(prefix, serializable=self._is_held)

    async def delete(self, key: str | bytes, *, prefix: bool = False) -> int:
        """Delete a key or a prefix; see `Server.delete`."""
        with self._writing("delete"):
            return await self._root.delete(key, prefix)

    async def compact(self, revision: int | None = None) -> int:
        """Compact the history; see `Server.compact`."""
        with self._writing("compact"):
            return await self._root.compact(revision, serializable=self._is_held)

    async def save(self, path: DataDir) -> None:
        """Write a snapshot file; see `Server.save`."""
        with self._while_running():
            engine = self._member.engine
            if self._is_held and engine.committed_index > engine.applied_index:
                raise RequestError(
                    "save() would wait for the held writes; call it outside the hold"
                )
            await self._root.save(Path(path))

    @property
    def _is_held(self) -> bool:
        return self._faults.holds.stop_writes

    @contextmanager
    def _writing(self, control: str) -> Iterator[None]:
        with self._while_running(), self._faults.holds.writing(control):
            yield

    # ---- faults

    @asynccontextmanager
    async def unreachable(self) -> AsyncIterator[None]:
        """Drop current and new connections; see `Server.unreachable`."""
        self._check_running()
        try:
            async with self._faults.unreachable():
                yield
        finally:
            self._clients.disconnect(is_outage=True)

    def black_hole(self) -> AbstractAsyncContextManager[None]:
        """Keep connections open but silent; see `Server.black_hole`."""
        self._check_running()
        return self._faults.black_hole()

    @asynccontextmanager
    async def second_endpoint(self) -> AsyncIterator[AsyncSecondEndpoint]:
        """Open an endpoint that can fail separately; see `Server.second_endpoint`."""
        self._check_running()
        with ExitStack() as block:
            opening = proxy(self.client_urls[0], self._clients)
            opened = await asyncio.to_thread(block.enter_context, opening)
            yield AsyncSecondEndpoint(*opened)

    def holding_calls(
        self,
        method: str | None = None,
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
        times: int | None = None,
    ) -> AbstractAsyncContextManager[AsyncHeldCalls]:
        """Keep calls from running; see `Server.holding_calls`."""
        selector = self._select(method, key, prefix)
        return self._faults.holding_calls(selector, times)

    def slow(
        self,
        seconds: float,
        method: str | None = None,
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
    ) -> AbstractAsyncContextManager[None]:
        """Delay new calls; see `Server.slow`."""
        selector = self._select(method, key, prefix)
        return self._faults.slow(seconds, selector)

    def failing(
        self,
        method: str | None = None,
        code: str = "UNAVAILABLE",
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
        times: int | None = None,
        message: str | None = None,
    ) -> AbstractAsyncContextManager[Failure]:
        """Fail new calls; see `Server.failing`."""
        selector = self._select(method, key, prefix)
        return self._faults.failing(selector, code, times, message)

    def losing_responses(
        self,
        method: str | None = None,
        code: str = "UNAVAILABLE",
        *,
        key: str | bytes | None = None,
        prefix: bool = False,
        times: int | None = None,
        message: str | None = None,
    ) -> AbstractAsyncContextManager[Failure]:
        """Run new calls, then fail them; see `Server.losing_responses`."""
        selector = self._select(method, key, prefix)
        return self._faults.failing(selector, code, times, message, is_applied=True)

    def _select(
        self, method: str | None, key: str | bytes | None, prefix: bool
    ) -> Selector:
        self._check_running()
        if method is not None:
            if not isinstance(method, str):
                raise TypeError(
                    f"a fault takes one method name, not {method!r}; nest one block "
                    "for each method"
                )
            calls_of(self._calls, method)
        return Selector.of(method, key, prefix)

    def no_space(self) -> AbstractAsyncContextManager[None]:
        """Raise the NOSPACE alarm; see `Server.no_space`."""
        self._check_running()
        return self._faults.no_space()

    def hold(
        self, stage: Literal["wal", "apply", "commit"]
    ) -> AbstractAsyncContextManager[AsyncHold]:
        """Stop writes before a stage of the write path; see `Server.hold`."""
        self._check_running()
        return self._faults.holds.hold(stage)

    def _deferring_expiry(
        self, leases: set[int], keys: set[bytes]
    ) -> AbstractAsyncContextManager[None]:
        self._check_running()
        attached = {self._driver.engine.lessor.lease_of(key) for key in keys}
        return time_travel.deferring_expiry(self._driver, leases | attached)

    def _watchers(self, scope: Scope) -> list[Watching]:
        self._check_running()
        return [*self._faults.watchers(scope).values()]

    def _delaying_other_watchers(
        self, scope: Scope
    ) -> AbstractAsyncContextManager[None]:
        self._check_running()
        return self._faults.delaying_other_watchers(scope)

    def _holding_catch_up(self) -> AbstractAsyncContextManager[None]:
        self._check_running()
        return self._faults.holding_catch_up()

    async def _catch_up_one_revision(self, scope: Scope) -> None:
        self._check_running()
        await self._faults.catch_up_one_revision(scope)

    def _failure_times(self) -> dict[tuple[str, str], float]:
        self._check_running()
        return self._faults.failure_times.copy()

    def _is_at(self, revision: int, compacted_max: int) -> bool:
        self._check_running()
        store = self._driver.engine.store
        return (
            store.current_revision == revision
            and store.compact_revision <= compacted_max
        )

    async def drop_connections(self) -> None:
        """Drop all client connections once; see `Server.drop_connections`."""
        self._check_running()
        await self._grpc.clients.drop()
        self._clients.disconnect()

    async def cancel_watches(self, reason: str = "") -> int:
        """Cancel every open watcher; see `Server.cancel_watches`."""
        self._check_running()
        count = self._faults.cancel_watches(reason)
        self._canceled_total += count
        return count

    def recording(
        self, *methods: str, key: str | bytes | None = None, prefix: bool = False
    ) -> AbstractAsyncContextManager[AsyncRecording]:
        """Record the calls that the server receives; see `Server.recording`."""
        self._check_running()
        for method in methods:
            calls_of(self._calls, method)
        return self._record(methods, key, prefix)

    def _record(
        self, methods: Sequence[str], key: str | bytes | None, prefix: bool
    ) -> AbstractAsyncContextManager[AsyncRecording]:
        selectors = [Selector.of(each, key, prefix) for each in methods]
        return self._recorder.recording(selectors or [Selector.of(None, key, prefix)])

    # ---- memory

    async def set_tracing(self, on: bool) -> None:
        """Turn tracemalloc on or off; see `Server.set_tracing`."""
        if on:
            from miniet.trace.tracer.block import import_ahead

            await import_ahead(self._clients.are_local)
        await super().set_tracing(on)

    async def memory(self) -> "NodeSizes":
        """Return each structure's memory in bytes; see `Server.memory`."""
        from miniet.embedded.sizes import sizes_of
        from miniet.memory.structures import check_can_measure

        self._check_running()
        if not (self._clients.are_local or tracemalloc.is_tracing()):
            raise TracingError(
                "the server runs in a child process, which tracemalloc.start() does "
                "not reach; use trace_memory(), or call set_tracing(True) first"
            )
        check_can_measure(", or use trace_memory()")
        await self._settle()
        self._faults.holds.commit()
        gc.collect()  # measure only what is still in use
        engine = self._member.engine  # the server may stop during the capture
        return sizes_of(await self.capture(), engine)

    @asynccontextmanager
    async def trace_memory(self) -> "AsyncIterator[MemoryTrace]":
        """Trace the server's allocations in a block; see `Server.trace_memory`."""
        from miniet.trace.memory_trace import MemoryTrace

        async with self._trace() as handle:
            yield MemoryTrace(handle)

    def _trace(
        self, *, only_marks: bool = False
    ) -> "AbstractAsyncContextManager[Handle]":
        from miniet.trace.tracer.block import trace_memory

        is_alone = not self._clients.are_local
        return trace_memory(
            self, self._faults.holds, has_own_process=is_alone, only_marks=only_marks
        )

    @asynccontextmanager
    async def memory_budget(self, limit: str | int) -> AsyncIterator[None]:
        """Assert a limit on etcd's memory growth; see `Server.memory_budget`."""
        from miniet.embedded.budget import Budget

        await self._commit()
        generation = self._generation
        budget = Budget(limit, self._member, self.config.emulate)
        yield
        await self._commit()
        if generation != self._generation:
            raise RuntimeError(
                "a memory budget cannot span a reset or restart; enter "
                "memory_budget() after the reset or restart"
            )
        if violation := budget.violation():
            raise AssertionError(violation)

    async def _commit(self) -> None:
        await self._settle()
        self._member.backend.commit()

    async def _settle(self) -> None:
        """Wait for pending writes and compactions, unless a hold has stopped them."""
        with self._while_running():
            if self._is_held:
                await self._driver.wait_idle()
            else:
                await time_travel.settle(self._driver)

    # ---- lifecycle

    async def _start(self, listening: Sequence[Listening] | None) -> None:
        check_can_start("the server")
        library, loop = green_library(), asyncio.get_running_loop()
        if library and not isinstance(loop, asyncio.BaseEventLoop):
            raise StartError(
                f"uvloop would block the threads of {library}; use miniet.Server, "
                "which runs in a child process"
            )
        self._clients.disconnect()
        self._loop_thread = threading.current_thread()
        self._to_stop.callback(self._stop_recording)  # after the ports have closed
        await super()._start(listening)
        self._generation += 1
        self._call_metrics.observe = partial(self._recorder.observe, self._calls)
        self._root = RootClient(each.method for each in self._calls.values())
        self._faults = Faults(self._driver, self._calls, self._grpc.clients, self._root)
        self._to_stop.push_async_callback(self._release)
        await self._add_users(self._users)
        self._initial_members = [*self._member.engine.membership.members]

    async def _release(self) -> None:
        # If the member has failed, it cannot disarm an injected alarm. Ignore that
        # error, so that the shutdown continues.
        with suppress(RequestError):
            await self._faults.clear()
        self._clients.disconnect(is_outage=True)
        del self._root, self._faults

    def _stop_recording(self) -> None:
        # Drop the callback, because it would keep the whole stopped member in memory.
        self._call_metrics.observe = None

    async def _clear_faults(self) -> None:
        if self._faults.affects_connections:
            self._clients.disconnect(is_outage=True)
        self._recorder.clear()
        await self._faults.clear()

    async def _add_users(self, users: Users) -> None:
        """Create `users`. If auth is already enabled, only check their passwords."""
        if not users:
            return
        if self._member.engine.auth.is_enabled:
            logins = users.passwords.items()
            users.adopt(
                [each[0] for each in logins if await self._root.can_log_in(*each)]
            )
            return
        for method, request in users.requests():
            await self._root.call(method, request)
        users.default = "root"

    def _can_reset_in_place(self) -> bool:
        engine = self._member.engine
        return not (
            self._seed
            or self._cluster_port
            or self._driver.failed
            or engine.versions.downgrade_target
            or [*engine.membership.members] != self._initial_members
        )

    async def _reset_in_place(self) -> bool:
        """Reset without closing connections; return False if a restart is needed."""
        if not self._can_reset_in_place():
            return False
        self._generation += 1
        if self._member.engine.auth.is_enabled:
            self._clients.disconnect()
        await self._clear_faults()
        await self._grpc.end_streams()
        # Let cancelled lock requests run, so that they delete their keys before the
        # reset.
        await sleep(0)
        await time_travel.settle(self._driver)
        try:
            self._member.engine.reset()
        except BackendBusyError:  # a snapshot or hash is being read
            return False
        self._member.books.log.clear()
        self._driver.wake()
        await self._add_users(self._users)
        return True
