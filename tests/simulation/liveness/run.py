"""One seed of the liveness mode: sustained load, and work that must finish under it."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import replace
from itertools import cycle
from typing import Any

from miniet.pb import rpc_pb2
from miniet.server.settings.config import Config
from miniet.testing.api import DeleteRange, Put, Range, Txn
from miniet.watch.messages import STREAM_WATCH_ID
from tests.simulation.calls import KV, Compact, Grant, Read, Renew
from tests.simulation.clients import KEYS, Client
from tests.simulation.cluster.run import ClusterRun
from tests.simulation.liveness.watch_work import burst, overtake, stand_by
from tests.simulation.loop import wait_until
from tests.simulation.machine import Machine
from tests.simulation.network import Connection, LostError, RefusedError
from tests.simulation.plan import Plan
from tests.simulation.run import cancelled
from tests.simulation.stalled_readers import stall_readers
from tests.simulation.watchers import EVERYTHING
from tests.support.small_steps import small_steps

BOUND_S = 10.0
"""Time for each piece of work, including the wait for a lease's TTL."""

_TTL_S = 3
_PUTS_PER_SYNC = 2
_IDLE_WATCHERS = 150
_LOG_ENTRIES = 40
"""Between two raft snapshots, and kept after one; a member that is away misses more."""


class LivenessRun(ClusterRun):
    """Members under sustained load; see the package's docstring."""

    options = "--liveness "

    def choose_plan(self) -> Plan:
        plan = super().choose_plan()
        random = self.random("liveness")
        self.size = random.choice((1, 3, 3))
        self._sync_s = random.choice((0.03, 0.06, 0.12))
        config = Config(
            quota_backend_bytes=plan.config.quota_backend_bytes,
            snapshot_count=_LOG_ENTRIES,
            snapshot_catchup_entries=_LOG_ENTRIES,
            compaction_batch_limit=random.choice((5, 1000)),
        )
        return replace(plan, config=config, step_items=random.choice((2, 5, 1024)))

    def make_machines(self) -> None:
        if self.size == 1:
            self.make_machine("1", self.directory, self.plan.config)
        else:
            super().make_machines()

    def connect(self, name: str) -> Connection:
        """Connect a client to a member of the healthy quorum."""
        random = self.random(f"net of {name}")
        return Connection(random.choice(self._healthy), random)

    async def play(self) -> None:
        """Start the load, and wait for all the work."""
        self.clients, self.watchers = [], []
        self.faults = self.choose_faults()
        for machine in self.machines:
            self.supervise(machine)
        await self.wait_served()
        followers = [m for m in self.machines if not m.life.member.engine.is_leader]
        self._healthy = [m for m in self.machines if m not in followers[:1]]
        streams = []
        for machine in self.machines:
            machine.disk.speed.sync_s = self._sync_s
            streams += await stall_readers(machine, self.random("stalled readers"))
        self.faults.counts["stalled readers"] += 1
        load = self.start(self._load())
        await asyncio.sleep(20 * self._sync_s)
        await asyncio.gather(
            self._compact_then_resume(),
            self._bounded("the expiry of a lease", self._expire()),
            self._bounded("the renewal of a lease", self._renew()),
            self._bounded("watch delivery", self._watch()),
            self._bounded("a large delete", self._delete()),
            *map(self._leave_and_return, followers[:1]),
        )
        await self._write_heavily()
        await cancelled(load)
        for stream in streams:
            stream.close()

    async def audit(self) -> None:
        """Let the last puts finish, and compare the members."""
        await asyncio.sleep(20 * self._sync_s)
        self.findings.operations = len(self.history)
        await self.compare_members()

    async def _load(self) -> None:
        """Put at a fixed rate, without waiting for the responses."""

        async def put(connection: Connection, key: bytes) -> None:
            with suppress(LostError, RefusedError):
                await connection.call(f"{KV}/Put", rpc_pb2.PutRequest(key=key))

        connection = self.connect("load")
        for key in cycle(KEYS):
            self.start(put(connection, key))
            await asyncio.sleep(self._sync_s / _PUTS_PER_SYNC)

    async def _bounded(self, what: str, work: Coroutine[Any, Any, None]) -> None:
        begun_s = self.loop.time()
        try:
            async with asyncio.timeout(BOUND_S):
                await work
        except TimeoutError:
            self.findings.bugs.append(f"{what} did not finish within {BOUND_S:.0f} s")
        else:
            self.event("liveness", f"{what} took {self.loop.time() - begun_s:.2f} s")

    def _new_client(self, name: str) -> Client:
        self.clients.append(self.client(name))
        return self.clients[-1]

    # ---- the work

    async def _write_heavily(self) -> None:
        """Do it on the leader: a follower might be sent the database instead."""

        async def check(work: Coroutine[Any, Any, list[str]]) -> None:
            self.findings.bugs += await work

        leader = next(m for m in self.machines if m.life.member.engine.is_leader)
        random = self.random("heavy writes")
        connection = Connection(leader, random)
        await self._bounded("a burst", check(burst(connection, random)))
        # A pass over history shrinks with the steps, or one would always be enough.
        leader.life.member.engine.watch._passes.events_max = 24
        with small_steps(12, 0.005):  # the txns then need more time than their syncs
            work = check(overtake(connection))
            await self._bounded("a catch-up under heavy txns", work)
        await self._bounded("a bystander's puts", check(stand_by(connection, random)))

    async def _compact_then_resume(self) -> None:
        await self._bounded("a compaction", self._compact())
        await self._bounded("the catch-up of many watchers", self._resume())

    async def _resume(self) -> None:
        """Resume many watchers on one stream, and follow them once they are synced."""
        client = self._new_client("resumer")
        revision = (await client.ask(Read(Range(KEYS[0])), BOUND_S))[0]
        stream = await client.connection.open("/etcdserverpb.Watch/Watch", window=1000)

        async def receive() -> rpc_pb2.WatchResponse:
            return rpc_pb2.WatchResponse.FromString(await stream.responses.get())

        async def ask_for_progress() -> None:
            while True:
                stream.send(rpc_pb2.WatchRequest(progress_request={}))
                await asyncio.sleep(0.1)

        keys = (*KEYS, *(b"idle/%d" % number for number in range(_IDLE_WATCHERS)))
        for key, end in ((min(KEYS), max(KEYS) + b"\0"), *((key, b"") for key in keys)):
            create = rpc_pb2.WatchCreateRequest(
                key=key, range_end=end, start_revision=revision, prev_kv=True
            )
            stream.send(rpc_pb2.WatchRequest(create_request=create))
        asking = self.start(ask_for_progress())
        try:
            while (await receive()).watch_id != STREAM_WATCH_ID:
                pass
            seen: list[list[int]] = []
            while len(seen) < 4 * len(KEYS):
                if events := (await receive()).events:
                    seen.append([event.kv.mod_revision for event in events])
        finally:
            await cancelled(asking)
            stream.close()
        if seen != sorted(seen) or any(len(each) > 1 for each in seen):
            self.findings.bugs.append(f"synced watchers got the revisions {seen}")

    async def _compact(self) -> None:
        client = self._new_client("compactor")
        revision = (await client.ask(Read(Range(KEYS[0])), BOUND_S))[0]
        await client.ask(Compact(revision, is_physical=True), BOUND_S)
        stores = [machine.life.member.engine.store for machine in self._healthy]
        await wait_until(
            lambda: all(store.finished_compact_revision == revision for store in stores)
        )

    async def _expire(self) -> None:
        client = self._new_client("crashed holder")
        await client.ask(Grant(1, _TTL_S), BOUND_S)
        await client.ask(Put(b"lock", b"mine", 1), BOUND_S)
        await wait_until(lambda: 1 in self.seen.revoked_s)

    async def _renew(self) -> None:
        client = self._new_client("holder")
        await client.ask(Grant(2, _TTL_S), BOUND_S)
        for _ in range(4):
            await asyncio.sleep(_TTL_S / 4)
            if await client.ask(Renew(2), BOUND_S) != _TTL_S:
                self.findings.bugs.append("a lease expired although it was renewed")

    async def _watch(self) -> None:
        client = self._new_client("writer")
        watcher = self.watch_client("listener", EVERYTHING)
        watching = self.start(watcher.run())
        for value in (b"catching up", b"synced"):
            revision = (await client.ask(Put(b"marker", value), BOUND_S))[0]
            await wait_until(
                lambda at=revision: any(s.reached >= at for s in watcher.sessions)
            )
        await cancelled(watching)
        self.findings.bugs += watcher.bugs

    async def _delete(self) -> None:
        client = self._new_client("deleter")
        puts = tuple(Put(b"many/%d" % number, b"") for number in range(100))
        await client.ask(Txn(success=puts), BOUND_S)
        await client.ask(DeleteRange(b"many/", b"many0"), BOUND_S)

    async def _leave_and_return(self, machine: Machine) -> None:
        away_s = 3 * _LOG_ENTRIES * self._sync_s / _PUTS_PER_SYNC
        kind = self.random("absence").choice(("partition", "partition", "hung disk"))
        self.faults.counts[kind] += 1
        if kind == "partition":
            own = machine.life.member.engine.config.member.member_id
            pairs = {(own, other) for other in self.wires.ports}
            self.wires.set_cut(pairs | {(other, own) for other in self.wires.ports})
        else:
            machine.disk.speed.hung_until_s = self.loop.time() + away_s
        await asyncio.sleep(away_s)
        self.wires.set_cut(set())
        await self._bounded("the catch-up of a member", self._read_at(machine))

    async def _read_at(self, machine: Machine) -> None:
        client = self._new_client("reader")
        client.connection = Connection(machine, self.random("net of reader"))
        await client.ask(Read(Range(KEYS[0])), BOUND_S)
