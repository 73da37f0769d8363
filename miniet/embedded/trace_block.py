"""Run the block of `trace_memory()` in the server's process, and fill its trace."""

import asyncio
import gc
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from importlib import import_module

from miniet import steps
from miniet.embedded.etcd_reads import EtcdReads
from miniet.embedded.trace import MemoryTrace
from miniet.memory import stacks
from miniet.memory.capture import Capture
from miniet.memory.process import read_mapped_bytes
from miniet.memory.sampler import TICK_S, Sampler
from miniet.mvcc import Store
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.member.tracing import LATE_IMPORTS
from miniet.server.node import Node
from miniet.server.rpc.statistics import ServerStatistics
from miniet.server.rpc.workers import in_thread
from miniet.units import MIB

_LATE_IMPORTS = (*LATE_IMPORTS, "miniet.embedded.budget")
"""Modules that a server imports on first use. They are no part of a block's growth."""
_CLIENT_IMPORTS = ("miniet.client.etcd", "grpc._channel")
"""The same for the built-in client; grpcio imports the second for its first channel."""


class _Member:
    """A run of a server, as a `Sampler` reads it."""

    def __init__(self, server: Node) -> None:
        self._server, self._member = server, server._member

    def statistics(self) -> ServerStatistics | None:
        server = self._server
        is_running = server.is_running and server._member is self._member
        return self._member.statistics() if is_running else None

    def pulse(self) -> object:
        engine = self._member.engine
        return (
            engine.raft_storage.first_index(),
            engine.store.compact_revision,
            self._member.call_metrics.response_in_flight_bytes // MIB,
        )

    def mapped_bytes(self) -> int | None:
        return read_mapped_bytes(self._member.backend.path)


async def import_ahead(has_clients: bool) -> None:
    """Import what a traced block may need; best before tracing is switched on."""
    modules = _LATE_IMPORTS + (_CLIENT_IMPORTS if has_clients else ())
    await in_thread(lambda: [*map(import_module, modules)])


@asynccontextmanager
async def trace_memory(
    server: Node, settle: Callable[[], Awaitable[None]], has_clients: bool = True
) -> AsyncIterator[MemoryTrace]:
    """Trace a block. Run this in the server's process; the trace can be pickled.

    Args:
        settle: waits until the server is idle and has committed.
        has_clients: whether `client()` creates its clients in this process.
    """
    await import_ahead(has_clients)

    async def read() -> Capture:
        await settle()
        # Garbage and the interpreter's free lists are traced, but nobody holds them.
        gc.collect()
        return await server.capture(with_snapshot=True)

    await settle()
    reader, holder = server._memory_reader(), object()
    await reader.set_tracing(True, holder=holder)
    try:
        _fill_free_lists()
        trace, member = MemoryTrace(await read()), server._member
        since_s = trace.before.traced and trace.before.traced.since_s
        sampler = Sampler(_Member(server), trace.before)
        reads = EtcdReads(member, server.config.release)
        with sampler.peak:
            with _sampling(sampler, reads, member.engine.store):
                trace._mark = partial(
                    _mark, asyncio.get_running_loop(), member, sampler
                )
                trace._settle = settle
                try:
                    yield trace
                finally:
                    trace._mark = trace._settle = None
                await settle()
            end_s = sampler.elapsed_s()
            after = await read()
        if (
            after.traced is None
            or after.traced.since_s != since_s
            or server._member is not member
        ):
            raise RuntimeError(
                "tracing was turned off inside trace_memory(), or the server has "
                "restarted; end the block before that"
            )
        sampler.add_capture(after, end_s)
        trace.after, trace._highest = after, stacks.with_source(sampler.peak.lines())
        trace._samples, trace._turns = sampler.samples, sampler.turns.by_label
        unread_bytes = after.past.unread_event_bytes if after.past else 0
        trace._etcd_notes = reads.notes(server.config.emulate, unread_bytes)
    finally:
        if server.is_running and server._memory_reader() is reader:
            await reader.set_tracing(False, holder=holder)


@contextmanager
def _sampling(sampler: Sampler, reads: EtcdReads, store: Store) -> Iterator[None]:
    """Call the sampler at each checkpoint and each tick."""

    async def tick() -> None:
        while True:
            await sleep(TICK_S)
            sampler.tick()

    ticking = asyncio.create_task(tick())
    steps.add_observer(sampler.check)
    store.read_observers.append(reads)
    try:
        yield
    finally:
        store.read_observers.remove(reads)
        steps.remove_observer(sampler.check)
        ticking.cancel()


def _mark(
    loop: asyncio.AbstractEventLoop, member: BuiltMember, sampler: Sampler, label: str
) -> None:
    """Measure as at the ends of the trace, on the server's thread."""

    def measure() -> None:
        if sampler.is_running and not member.engine.is_applying:
            member.backend.commit()
        gc.collect()
        sampler.mark(label)

    async def measure_on_loop() -> None:
        measure()

    if sampler.is_own_thread:
        measure()
    else:
        asyncio.run_coroutine_threadsafe(measure_on_loop(), loop).result()


def _fill_free_lists() -> None:
    """Fill asyncio's free list, which a garbage collection does not empty.

    It keeps the iterators of 255 awaited futures. They would count as the growth of
    whichever trace first sees that many requests at a time.
    """
    future = asyncio.get_running_loop().create_future()
    iterators = [iter(future) for _ in range(255)]
    del iterators
