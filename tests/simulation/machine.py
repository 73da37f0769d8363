"""One machine with one member: it boots, serves, stops, crashes and boots again."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from enum import Enum
from random import Random
from typing import Any, Protocol, cast

from miniet.engine.requests import LeaseRevokeRequest, Request
from miniet.errors import DataError, RequestError
from miniet.pb import etcdserver_pb2
from miniet.server.errors import RemovedError
from miniet.server.member.bootstrap import BuiltMember, build_member
from miniet.server.member.cluster_member import ClusterMember
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.rpc.method import Method
from miniet.server.rpc.recorders import Durations
from miniet.server.services.cluster import ClusterService
from miniet.server.services.kv import KvService
from miniet.server.services.lease import LeaseService
from miniet.server.services.maintenance import MaintenanceService
from miniet.server.services.watch import WatchService
from miniet.server.settings.config import Config
from tests.simulation.disk import DiskSpeed, PowerLost, SimulatedDisk
from tests.simulation.loop import OWNER, VirtualLoop
from tests.support.invariants import check_invariants

logger = logging.getLogger(__name__)


class VirtualClock:
    """The machine's clocks: one follows the loop, the other can be set."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self.wall_offset_s = 1_600_000_000.0

    def monotonic_s(self) -> float:
        return self._loop.time()

    def unix_s(self) -> float:
        return max(0.0, self._loop.time() + self.wall_offset_s)


class Ending(Enum):
    """How a life of the member ends."""

    STOP = "stop"
    KILL = "kill"
    POWER_LOSS = "power loss"
    FAILURE = "failure"


class _SteadyLog:
    """A log whose last sync took a given time, which decides where the next one is."""

    def __init__(self, log: Any, usual_s: float, speed: DiskSpeed) -> None:
        self._log = log
        self._usual_s = usual_s
        self._speed = speed

    @property
    def last_sync_s(self) -> float:
        return max(self._usual_s, self._speed.sync_s)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._log, name)


class _Committing:
    """A transaction of LMDB that ends: of a commit the disk must know."""

    def __init__(self, txn: Any, disk: SimulatedDisk) -> None:
        self._txn = txn
        self._disk = disk

    def commit(self) -> None:
        with self._disk.committing():
            self._txn.commit()

    def abort(self) -> None:
        self._txn.abort()


@dataclass(eq=False)
class Life:
    """A running member: what `miniet serve` holds from its start to its end."""

    member: BuiltMember
    driver: Driver
    methods: dict[str, Method]
    cut: asyncio.Future[None]
    """Done when clients find their connections closed."""


class Joins(Protocol):
    """Connects a member that has begun to run with the other ones."""

    def __call__(
        self, machine: Machine, built: BuiltMember, member: ClusterMember
    ) -> None: ...


class Machine:
    """Builds the member from its files, again and again.

    on_event: told what happens, for the trace.
    join: None: the member is alone.
    joined: ids of a member that comes to a cluster later.
    """

    def __init__(
        self,
        loop: VirtualLoop,
        disk: SimulatedDisk,
        config: Config,
        random: Random,
        on_event: Callable[[str], None],
        join: Joins | None = None,
        joined: etcdserver_pb2.Metadata | None = None,
    ) -> None:
        self._loop = loop
        self.disk = disk
        self._config = config
        self._random = random
        self._on_event = on_event
        self._join = join
        self._joined = joined
        self.clock = VirtualClock(loop)
        self.life: Life | None = None
        """The member, while clients can reach it."""
        self.refusal: DataError | None = None
        """Why the last start was refused."""
        self.is_alive = False
        """Whether it is on, from its boot to its end."""
        self.is_removed = False
        """Whether it has left its cluster, and so stays off."""
        self.peer: ClusterMember | None = None
        """The member as the other ones reach it, while it runs."""
        self.bugs: list[str] = []
        """What no fault excuses."""
        self.on_bug: Callable[[], None] = lambda: None
        self.on_revoked: Callable[[int], None] = lambda lease_id: None
        """Called when this member has applied the revocation of a lease."""
        self.starts = 0
        self.endings: Counter[str] = Counter()
        # Errors of a full disk before the present life.
        self._full_before = 0
        # Everything that runs on behalf of the member, in order.
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._built: BuiltMember | None = None
        self._driver: Driver | None = None
        self._ended: asyncio.Future[Ending] | None = None

    # ---- a life

    async def run(self) -> Ending:
        """Boot, serve, and return how it ended; `refusal` says why it did not start."""
        assert not self.is_alive
        self.is_alive = True
        self.refusal = None
        self._ended = self._loop.create_future()
        self.disk.on_stop = lambda: self.end(self._stopped_how)
        self.spawn(self._boot())
        ending = await self._ended
        self._on_event(f"ends: {ending.value}")
        # During the boot nothing calls `Driver.stop`, so an entry may be half applied.
        commits = ending is Ending.STOP and self.life is not None
        if self.life is not None:
            if ending is not Ending.STOP:
                self.life.cut.set_result(None)
            life, self.life = self.life, None
            if ending is Ending.STOP:
                await self._stop(life)
        if ending in (Ending.KILL, Ending.POWER_LOSS):
            self.disk.turn_off()
        self._loop.drop_work(self)
        await self._clear()
        self._close(commit=commits)
        if self.disk.is_dead and ending in (Ending.STOP, Ending.FAILURE):
            ending = self._stopped_how  # while it was about to end otherwise
        self.disk.turn_on(power_lost=ending is Ending.POWER_LOSS)
        self.endings[ending.value] += 1
        self.is_alive = False
        return ending

    _stopped_how = Ending.POWER_LOSS

    def end(self, ending: Ending) -> None:
        """Let the present life end so; nothing, if it ends already."""
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(ending)

    def end_in_call(self, calls: int, ending: Ending) -> None:
        """Let it end so in the middle of the disk call after the next few."""
        self._stopped_how = ending
        self.disk.calls_left = calls

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run something that ends with the member."""
        context = copy_context()
        context.run(OWNER.set, self)
        task = self._loop.create_task(work, context=context)
        self._tasks[task] = None
        task.add_done_callback(lambda _: self._tasks.pop(task))
        return task

    async def _boot(self) -> None:
        self.starts += 1
        self._full_before = self.disk.counts.full_errors
        self._on_event("boots")
        try:
            self._built = self._build()
        except PowerLost:
            return
        except Exception as error:
            self._on_event(f"refuses: {type(error).__name__}")
            if isinstance(error, DataError | OSError) and self._was_full:
                pass  # the next start has room
            elif isinstance(error, DataError):
                self.refusal = error
            else:
                self.bug(f"start failed: {error!r}")
            self.end(Ending.FAILURE)
            return
        member = self._built
        # Of several members some write on the loop, and some in a thread.
        is_slow = self._join is not None and self._random.random() < 0.5
        driver = self._driver = Driver(
            member.engine,
            _SteadyLog(member.log, float(is_slow), self.disk.speed),
            self._durations,
            tick_s=self._config.heartbeat_interval_ms / 1000,
            commit_interval_s=self._config.backend_batch_interval_s,
            compaction_pause_s=self._config.compaction_sleep_interval_s,
            on_failure=self._failed,
        )
        leader_calls = LeaderCalls(driver)
        driver.start()
        if self._join is not None:
            self.peer = ClusterMember(
                driver, member.backend, leader_calls, is_durable=True
            )
            self._join(self, member, self.peer)
        elif self._config.initial_election_tick_advance:
            member.engine.campaign_soon()
        try:
            await driver.wait_serving()
        except Exception as error:
            self._failed(error)
            return
        except PowerLost:
            return
        self.life = Life(
            member,
            driver,
            self._methods(driver, member, leader_calls),
            self._loop.create_future(),
        )
        self._on_event(f"serves: revision {member.engine.store.current_revision}")
        self.check()

    def check(self) -> None:
        """Hold every structure against itself, and the backend's pages too."""
        assert self.life is not None
        engine = self.life.member.engine
        parts = (
            engine._raft,
            engine._raft_storage,
            engine.store,
            engine.lessor,
            engine.watch,
            self.life.member.backend,
        )
        for part in parts:
            if part is engine.store and engine.is_applying:
                continue  # its invariants hold between entries
            try:
                check_invariants(part)
            except Exception as error:
                if not (isinstance(error, DataError) and self._was_full):
                    self.bug(f"{part!r}: {error!r}")

    def _build(self) -> BuiltMember:
        self._durations = Durations()
        built = build_member(
            self._config,
            self.disk.root,
            ("http://127.0.0.1:2379",),
            self.clock,
            Random(self._random.getrandbits(32)),
            self._durations,
            joined=self._joined,
        )
        backend = built.backend
        save = backend.before_commit
        assert save is not None

        def before_commit() -> None:
            save()
            if backend._txn is not None:  # `close` also calls this during a commit
                backend._txn = cast(Any, _Committing(backend._txn, self.disk))

        backend.before_commit = before_commit
        applier = built.engine._applier
        record = applier.on_applied

        def on_applied(request: Request, is_done: bool, duration_s: float) -> None:
            if record is not None:
                record(request, is_done, duration_s)
            if is_done and isinstance(request, LeaseRevokeRequest):
                self.on_revoked(request.lease_id)

        applier.on_applied = on_applied
        return built

    def _methods(
        self, driver: Driver, member: BuiltMember, leader_calls: LeaderCalls
    ) -> dict[str, Method]:
        services = (
            KvService(driver, self._config.max_txn_ops),
            LeaseService(driver, self._durations, leader_calls),
            WatchService(driver),
            ClusterService(driver, leader_calls, lambda: None),
            MaintenanceService(
                driver, member.backend, self._durations, is_durable=True
            ),
        )
        return {m.path: m for service in services for m in service.methods()}

    def _failed(self, error: BaseException) -> None:
        """The member can do nothing more; `miniet serve` would end now."""
        if isinstance(error, PowerLost):
            return
        self.is_removed = isinstance(error, RemovedError)
        self._on_event(f"fails: {type(error).__name__}")
        if not self.is_removed and not (
            isinstance(error, DataError) and self._was_full
        ):
            self.bug(f"the member failed: {error!r}")
        self.end(Ending.FAILURE)

    @property
    def _was_full(self) -> bool:
        """Whether the disk was full in this life: then the member may end."""
        return self.disk.counts.full_errors > self._full_before

    async def _stop(self, life: Life) -> None:
        """End as after a signal: let calls finish, write everything."""
        # Streams and calls that take longer are cut off; see `AsyncServer.stop`.
        await asyncio.sleep(self._random.choice((0.0, 0.001, 1.0)))
        if self.peer is not None:
            await self.peer.stop()
        with suppress(DataError, PowerLost):
            await life.driver.stop()
        await asyncio.sleep(self._random.choice((0.0, 0.01)))
        life.cut.set_result(None)

    async def _clear(self) -> None:
        """Let everything go that ran; what it still says reaches nobody."""
        driver, self._driver = self._driver, None
        peer, self.peer = self.peer, None
        if driver is not None:
            driver.failed = True
            tasks = [*driver._tasks, *self._tasks]
            driver._executor.shutdown()
        else:
            tasks = list(self._tasks)
        if peer is not None:
            tasks += peer._tasks
        for task in tasks:
            task.cancel()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        if driver is not None:
            with suppress(PowerLost):
                driver.engine.abort_apply()
        for task, outcome in zip(tasks, outcomes, strict=True):
            expected = (asyncio.CancelledError, RequestError, DataError, PowerLost)
            if isinstance(outcome, BaseException) and not isinstance(outcome, expected):
                self.bug(f"{task.get_coro()}: {outcome!r}")

    def _close(self, *, commit: bool) -> None:
        built, self._built = self._built, None
        if built is None:
            return
        with suppress(DataError, PowerLost):
            built.backend.close(commit=commit)
        with suppress(DataError, PowerLost):
            built.log.close()

    def bug(self, text: str) -> None:
        """Note what must never happen, whatever the disk does."""
        self._on_event(f"BUG {text}")
        self.bugs.append(text)
        self.on_bug()
