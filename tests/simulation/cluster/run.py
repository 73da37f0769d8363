"""One seed of a cluster: its machines, their clients and faults, and the verdict."""

import asyncio
from dataclasses import replace
from random import Random
from typing import Any

from miniet.pb import etcdserver_pb2, rpc_pb2
from miniet.server.settings.config import Config
from tests.simulation import audit
from tests.simulation.calls import Call, Defragment, TimeToLive
from tests.simulation.clients import NOT_ANSWERED, Client
from tests.simulation.cluster.faults import ClusterFaults
from tests.simulation.cluster.wires import Wires
from tests.simulation.loop import wait_until
from tests.simulation.machine import Machine
from tests.simulation.network import Connection
from tests.simulation.plan import Plan
from tests.simulation.run import Run

_ELECTION_MS = 500
"""The shortest time without a leader that etcd accepts."""

_EQUAL_S_MAX = 10.0
_TRIES_MAX = 10


class ClusterClient(Client):
    """A client that may be at any member."""

    not_answered = (
        *NOT_ANSWERED,
        "etcdserver: request timed out, possibly due to previous leader failure",
        "etcdserver: request timed out, possibly due to connection lost",
        "etcdserver: leader changed",
        "etcdserver: no leader",
        "raft proposal dropped",  # while the leader hands over
    )
    # The leader says what is left of a lease, and another member at which revision.
    not_judged = (Defragment, TimeToLive)
    patience_s = (0.5, 0.5, 1.0, 3.0, 8.0)
    ttls_s = (2, 3)

    async def ask(self, call: Call, seconds_max: float | None = None) -> Any:
        """Make one call; one with a time of its own as often as it takes.

        Go to another member where there is no answer.
        """
        for _ in range(_TRIES_MAX):
            answer = await super().ask(call, seconds_max)
            if not isinstance(answer, type):
                break
            self.connection.move()
            if seconds_max is None:
                break
            await asyncio.sleep(1.0)
        return answer


class ClusterRun(Run):
    """Everything that takes part in the life of a cluster."""

    options = "--cluster "
    client_type = ClusterClient
    calls_s_max = 10.0

    def choose_plan(self) -> Plan:
        random = self.random("cluster")
        self.size = random.choice((3, 3, 3, 3, 5))
        self.added_count = 0
        self.wires = Wires(self.loop, self.random("wires"))
        plan = Plan.of(self.random("plan"))
        config = replace(
            plan.config,
            election_timeout_ms=_ELECTION_MS,
            # Timers cost time when nothing happens.
            backend_batch_interval_s=random.choice((0.1, 1.0, 60.0)),
        )
        if random.random() < 0.7:
            # Who misses a few entries needs a snapshot.
            config = replace(
                config,
                snapshot_count=random.choice((3, 10)),
                snapshot_catchup_entries=1,
            )
        return replace(
            plan,
            config=config,
            lies=False,
            clients=3,
            calls=random.choice((8, 12, 20)),
            pause_s=random.choice((0.01, 0.05, 0.2)),
            watchers=1,
            fault_pause_s=random.choice((0.05, 0.1, 0.3)),
        )

    @property
    def machine(self) -> Machine:
        """The first machine that has not left."""
        return next(machine for machine in self.machines if not machine.is_removed)

    def config_of(self, number: int) -> Config:
        """Return the settings of a founder, or of a member that comes later."""
        founders = range(1, self.size + 1)
        urls = {n: f"http://127.0.0.1:{2380 + n}" for n in {*founders, number}}
        return replace(
            self.plan.config,
            name=f"m{number}",
            initial_cluster=",".join(f"m{n}={url}" for n, url in urls.items()),
            initial_cluster_state="new" if number in founders else "existing",
            initial_advertise_peer_urls=(urls[number],),
        )

    def make_machines(self) -> None:
        for number in range(1, self.size + 1):
            self._make(number, None)

    def _make(self, number: int, joined: etcdserver_pb2.Metadata | None) -> Machine:
        return self.make_machine(
            str(number),
            self.directory / str(number),
            self.config_of(number),
            self.wires.join,
            joined,
        )

    def add_machine(self, number: int, member_id: int) -> Machine:
        """Start a member that the others have added."""
        cluster_id = self.config_of(1).cluster_id
        joined = etcdserver_pb2.Metadata(NodeID=member_id, ClusterID=cluster_id)
        machine = self._make(number, joined)
        self.supervise(machine)
        return machine

    def choose_off_s(self, random: Random) -> float:
        """Choose a short time often: who is back at once meets its old messages."""
        return random.choice((0.0, 0.0, 0.1, 1.0)) * random.random()

    def choose_faults(self) -> ClusterFaults:
        return ClusterFaults(self)

    def connect(self, name: str) -> Connection:
        """Connect a client to a founder; it goes elsewhere if that is off."""
        random = self.random(f"net of {name}")
        return Connection(random.choice(self.machines), random, self.machines)

    def is_settled(self) -> bool:
        """Whether no lease is left, and all members have applied the same."""
        return super().is_settled() and self._are_equal()

    def _are_equal(self) -> bool:
        return len({life.member.engine.applied_index for life in self.lives}) == 1

    async def audit(self) -> None:
        """Judge all answers, and compare the members."""
        await audit.at_end(self)
        await self.compare_members()

    async def compare_members(self) -> None:
        """Check that all members serve, and have the same data."""
        staying = [machine for machine in self.machines if not machine.is_removed]
        if len(self.lives) < len(staying):
            self.findings.bugs.append("a member is off at the end")
        if not await wait_until(self._are_equal, _EQUAL_S_MAX):
            self.findings.bugs.append("a member does not catch up")
        hashes = {}
        for machine in staying:
            machine.check()
            connection = Connection(machine, self.random("auditor of hashes"))
            answer = rpc_pb2.HashKVResponse.FromString(
                await connection.call(
                    "/etcdserverpb.Maintenance/HashKV", rpc_pb2.HashKVRequest()
                )
            )
            hashes[machine] = (
                answer.header.revision,
                answer.compact_revision,
                answer.hash,
            )
        if len(set(hashes.values())) > 1:
            self.findings.bugs.append(f"members differ: {list(hashes.values())}")
