"""What goes wrong between the members of a cluster, and who comes and goes."""

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from miniet.engine.conf_changes import addition_of_member
from miniet.engine.membership import Member
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.raft import Message as RaftMessage
from miniet.raft import MessageType
from miniet.testing.api import Put
from tests.simulation.clients import KEYS
from tests.simulation.faults import Faults
from tests.simulation.loop import wait_until
from tests.simulation.machine import Ending, Machine
from tests.simulation.network import (
    Connection,
    LostError,
    RefusedError,
    UnreachableError,
)

if TYPE_CHECKING:
    from tests.simulation.cluster.run import ClusterRun

CLUSTER_KINDS = (
    "partition",
    "one-way partition",
    "leader cut off",
    "one after the other cut off",
    "bad network",
    "rival candidates",
    "power loss after a promise",
    "power loss while a snapshot comes",
    "leader's disk hangs",
    "leader moved",
    "member added",
    "member removed",
)
_ADDED_MAX = 2
_CHANGE_S_MAX = 5.0


class ClusterFaults(Faults):
    """Lets faults of the cluster happen, and those of each machine."""

    all_kinds = CLUSTER_KINDS

    def __init__(self, run: "ClusterRun") -> None:
        self._run = run
        self._wires = run.wires
        self._hanging: asyncio.Task[None] | None = None
        self._each = [
            run.faults_of(machine, run.connections, f"faults{number}")
            for number, machine in enumerate(run.machines, 1)
        ]
        super().__init__(
            run.loop,
            run.machine,
            run.connections,
            run.seen.answered,
            run.random("faults"),
            partial(run.event, "fault"),
        )
        for each in self._each:
            each.counts = self.counts
            each.slow_s = (0.05, 0.3, 1.0)

    async def run(self, pause_s: float) -> None:
        """Go on until cancelled."""
        machine_pause_s = 4 * pause_s * len(self._each)
        await asyncio.gather(
            super().run(pause_s), *(each.run(machine_pause_s) for each in self._each)
        )

    async def finish(self) -> None:
        """Wait for a hung leader: only the end of that fault shows a mistake."""
        if self._hanging is not None:
            await asyncio.wait([self._hanging])

    def heal(self) -> None:
        """Let everything work from now on; what was lost stays lost."""
        for each in self._each:
            each.heal()
        self._wires.strikes.clear()
        self._wires.set_cut(set())
        self._wires.calm()

    async def _until_served(self) -> None:
        """Leave the members time to elect a leader, or nothing else would happen."""
        await wait_until(lambda: self._leader_id() is not None, 5.0)

    def _leader_id(self) -> int | None:
        leaders = (
            life.member.engine.config.member.member_id
            for life in self._run.lives
            if life.member.engine.lessor.is_primary
        )
        return next(leaders, None)

    async def _happen(self, kind: str) -> None:
        random, wires = self._random, self._wires
        ids = sorted(wires.ports)
        if kind == "bad network":
            self._spoil(random.choice((0.01, 0.1, 0.5)))
            wires.loss = random.choice((0.0, 0.05, 0.3))
            wires.repeats = random.choice((0.0, 0.1, 0.5))
        elif kind == "one after the other cut off":
            # A quorum is always there, and each time another one.
            for _ in range(random.randint(2, 4)):
                self._cut_off({self._leader_or_any(ids)}, ids)
                await asyncio.sleep(random.uniform(0.1, 1.0))
            wires.set_cut(set())
        elif kind == "rival candidates":
            self._let_rivals_campaign(ids)
        elif kind == "power loss after a promise":
            wires.strikes[random.choice(("vote", "append"))] = self._strike
        elif kind == "power loss while a snapshot comes":
            wires.strikes["snapshot"] = self._strike
        elif kind == "leader's disk hangs":
            if self._hanging is None:  # once: it takes longer than a usual run
                self._hanging = self._run.start(self._hang_leader())
                await self.finish()
        elif kind == "leader moved":
            target = rpc_pb2.MoveLeaderRequest(targetID=random.choice(ids))
            await self._ask("/etcdserverpb.Maintenance/MoveLeader", target)
        elif kind == "member added":
            await self._add_member()
        elif kind == "member removed":
            staying = [m for m in self._run.machines if not m.is_removed]
            if len(staying) > 2:
                leaving = rpc_pb2.MemberRemoveRequest(ID=random.choice(ids))
                await self._ask("/etcdserverpb.Cluster/MemberRemove", leaving)
        else:
            self._cut(kind, ids)

    def _spoil(self, late_s: float) -> None:
        """Delay messages, for a while."""
        self._wires.late_s = late_s
        self._loop.call_later(self._random.uniform(0.5, 3.0), self._wires.calm)

    def _strike(self, machine: Machine) -> None:
        """Take the power from a machine, now or in one of its next disk calls."""
        calls = self._random.choice((0, 0, 1, 1, 2, 4, 8, 12))
        if calls:
            machine.end_in_call(calls, Ending.POWER_LOSS)
        else:
            machine.end(Ending.POWER_LOSS)

    async def _hang_leader(self) -> None:
        """Hang the leader's disk while a client keeps renewing a lease there."""
        await self._until_served()
        run, leader_id = self._run, self._leader_id()
        if leader_id is None:
            return
        machine = self._wires.ports[leader_id].machine
        holder = run.client(f"lock holder {len(run.clients)}")
        holder.connection = Connection(machine, self._random)
        run.clients.append(holder)
        holding = run.start(holder.hold_leases())
        await wait_until(lambda: any(o.client == holder.name for o in run.history), 2.0)
        hung_s = self._random.uniform(4.0, 7.0)  # an election, and then a lease's TTL
        machine.disk.speed.hung_until_s = self._loop.time() + hung_s
        writing = run.start(holder.ask(Put(KEYS[0], b"its sync hangs")))
        await asyncio.sleep(hung_s)
        holding.cancel()
        await asyncio.wait([holding, writing])

    # ---- who reaches whom, and who campaigns

    def _leader_or_any(self, ids: list[int]) -> int:
        """Choose a member, and the leader more often than others."""
        leader_id = self._leader_id()
        if leader_id is not None and self._random.random() < 0.5:
            return leader_id
        return self._random.choice(ids)

    def _cut(self, kind: str, ids: list[int]) -> None:
        """Cut some members off from others, for a while."""
        random = self._random
        some = set(random.sample(ids, random.randint(1, len(ids) // 2)))
        leader_id = self._leader_id()
        if kind == "leader cut off" and leader_id is not None:
            some = {leader_id}
        pairs = self._cut_off(some, ids)
        if kind == "one-way partition":
            away = random.random() < 0.5
            pairs -= {pair for pair in pairs if (pair[0] in some) is away}

        def join_again() -> None:
            if self._wires.cut is pairs:
                self._wires.set_cut(set())

        self._loop.call_later(random.uniform(0.1, 2.0), join_again)

    def _cut_off(self, some: set[int], ids: list[int]) -> set[tuple[int, int]]:
        """Cut some members off from the rest; return the pairs that are cut.

        Often one of the rest campaigns at once, while the old leader still leads.
        """
        rest = [each for each in ids if each not in some]
        pairs = {pair for a in some for b in rest for pair in ((a, b), (b, a))}
        self._wires.set_cut(pairs)
        if rest and self._random.random() < 0.6:
            self._campaign(self._random.choice(rest))
        return pairs

    def _let_rivals_campaign(self, ids: list[int]) -> None:
        """Let two members campaign in the same term; who votes may lose its power."""
        random = self._random
        self._spoil(random.choice((0.02, 0.1, 0.3)))
        if random.random() < 0.7:
            self._wires.strikes["vote"] = lambda voter: voter.end(Ending.POWER_LOSS)
        leader_id = self._leader_id()
        others = [each for each in ids if each != leader_id]
        for member_id in random.sample(others, min(2, len(others))):
            self._campaign(member_id)

    def _campaign(self, member_id: int) -> None:
        """Let a member campaign, as if a leader's order to take over came late."""
        port = self._wires.ports[member_id]
        if port.is_open:
            port.member.step(RaftMessage(MessageType.TIMEOUT_NOW, member_id))

    # ---- membership

    async def _ask(self, path: str, request: Message) -> bool:
        """Ask any member for a change; tell whether it says that it was made."""
        machine = self._random.choice(self._run.machines)
        connection = Connection(machine, self._random)
        try:
            async with asyncio.timeout(_CHANGE_S_MAX):
                await connection.call(path, request)
        except (LostError, RefusedError, UnreachableError, TimeoutError) as error:
            self._on_event(f"{path} failed: {error!r}")
            return False
        return True

    async def _add_member(self) -> None:
        """Add a learner; it starts when a member knows it, and is then promoted."""
        run, lives = self._run, self._run.lives
        if run.added_count == _ADDED_MAX or not lives:
            return
        run.added_count += 1
        config = run.config_of(run.size + run.added_count)
        member_id = config.member_id
        life = self._random.choice(lives)
        engine = life.member.engine
        urls = config.initial_advertise_peer_urls
        change = addition_of_member(
            engine.request_ids.next(), Member(member_id, urls, is_learner=True)
        )
        run.start(self._begin_member(run.size + run.added_count, member_id))
        with suppress(RequestError, TimeoutError):
            async with asyncio.timeout(_CHANGE_S_MAX):
                await life.driver.call(partial(engine.propose_conf_change, change))

    async def _begin_member(self, number: int, member_id: int) -> None:
        def is_known() -> bool:
            return any(
                life.member.engine.membership.get(member_id) for life in self._run.lives
            )

        await wait_until(is_known)
        machine = self._run.add_machine(number, member_id)
        promotion = rpc_pb2.MemberPromoteRequest(ID=member_id)
        while not machine.is_removed:
            await asyncio.sleep(self._random.choice((0.1, 1.0, 3.0)))
            if await self._ask("/etcdserverpb.Cluster/MemberPromote", promotion):
                return
