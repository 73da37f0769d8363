"""Engines on a simulated network that randomly delays, drops and reorders messages.

A seed makes each run repeatable.
"""

from collections.abc import Callable
from random import Random
from typing import Any

from miniet.clock import ManualClock
from miniet.engine.membership import Member
from miniet.raft import Message, MessageType
from tests.support.engine_rig import EngineRig
from tests.support.memory_backend import _copy
from tests.support.settling import rounds, settle

TICK_S = 0.1
_MESSAGES = "the raft messages between the members"
_EXCHANGES_MAX = 1000


def member(number: int) -> Member:
    """Return a member whose ID, name and URLs are derived from `number`."""
    name = f"m{number}"
    return Member(number, (f"http://{name}:2380",), name, (f"http://{name}:2379",))


class EngineCluster:
    """An in-memory cluster with the member IDs 1, 2, ...

    loss: the fraction of messages that are dropped.
    late: the fraction of messages that are delayed by one tick, and so reordered.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        seed: int = 1,
        loss: float = 0,
        late: float = 0,
        **config: Any,
    ) -> None:
        self.random = Random(seed)
        self.clock = ManualClock()
        self.loss, self.late = loss, late
        founders = tuple(member(number).founder() for number in range(1, size + 1))
        self._config: dict[str, Any] = {"pre_vote": True, "founders": founders} | config
        self.rigs: dict[int, EngineRig] = {}
        """The members that run, by id."""
        self._stopped: dict[int, EngineRig] = {}
        self.cut_off: set[int] = set()
        """The partitioned members. Messages to and from them are dropped."""
        self._delayed: list[tuple[Message, Any]] = []
        self._active_since_s: dict[int, float] = {}
        for founder in founders:
            self.add(member(founder.member_id))

    def add(self, new: Member, *, joins: bool = False) -> EngineRig:
        """Start a member for the first time."""
        rig = EngineRig(
            clock=self.clock,
            rng=Random(self.random.random()),
            joins=joins,
            member=new,
            **self._config,
        )
        self._start(new.member_id, rig)
        return rig

    def _start(self, member_id: int, rig: EngineRig) -> None:
        self.rigs[member_id] = rig
        self._active_since_s[member_id] = self.clock.monotonic_s()
        rig.engine.quorum_checks.connections = self

    def stop(self, member_id: int) -> None:
        """Cut a member's power."""
        self._stopped[member_id] = self.rigs.pop(member_id)
        del self._active_since_s[member_id]

    def restart(self, member_id: int) -> EngineRig:
        """Restart a stopped member from its durable state."""
        rig = self._stopped.pop(member_id).restarted()
        self._start(member_id, rig)
        return rig

    def active_since_s(self, member_id: int) -> float | None:
        """Return when a member started, or None if it is stopped; see `Connections`."""
        return self._active_since_s.get(member_id)

    # ---- time

    def tick(self) -> None:
        """Advance by one heartbeat interval, and process the resulting messages."""
        self.clock.advance(TICK_S)
        for rig in self.rigs.values():
            rig.engine.tick()
            rig.engine.step_publication()
        delayed, self._delayed = self._delayed, []
        for message, database in delayed:
            self._deliver(message, database)
        settle(self._turn, _MESSAGES, _EXCHANGES_MAX)

    def exchange_messages(self) -> None:
        """Run until every message is delivered, without moving the clock."""
        settle(
            lambda: self._turn() or any(rig.outbox for rig in self.rigs.values()),
            _MESSAGES,
            _EXCHANGES_MAX,
        )

    def _turn(self) -> bool:
        busy = False
        for rig in self.random.sample(list(self.rigs.values()), len(self.rigs)):
            for _ in rounds(rig.turn, "raft's Ready loop"):
                busy = True
            messages: list[tuple[Message, Any]] = [(each, None) for each in rig.outbox]
            rig.outbox.clear()
            requests, rig.engine.peers.snapshot_requests = (
                rig.engine.peers.snapshot_requests,
                [],
            )
            for request in requests:
                answer = rig.engine.snapshot_for(request)
                messages.append((answer, _copy(rig.backend._committed)))
            for message, database in messages:
                self._send(message, database)
        return busy

    def _send(self, message: Message, database: Any) -> None:
        is_lost = self.random.random() < self.loss
        if is_lost or self.cut_off & {message.sender, message.to}:
            self._report(message, is_sent=False)
        elif self.random.random() < self.late:
            self._delayed.append((message, database))
        else:
            self._deliver(message, database)

    def _deliver(self, message: Message, database: Any) -> None:
        receiver = self.rigs.get(message.to)
        if receiver is None:
            self._report(message, is_sent=False)
            return
        if message.snapshot is not None:
            receiver.databases[message.snapshot.index] = database
            self._report(message, is_sent=True)
        receiver.engine.peers.step(message)

    def _report(self, message: Message, *, is_sent: bool) -> None:
        sender = self.rigs.get(message.sender)
        if sender is None:
            return
        if message.type == MessageType.SNAP:
            sender.engine.report_snapshot(message.to, is_sent=is_sent)
        elif not is_sent:
            sender.engine.peers.report_unreachable(message.to)

    def run_until(
        self,
        claim: Callable[[], object],
        ticks_max: int = 300,
        what: str = "the cluster",
    ) -> None:
        """Tick until `claim()` is true."""
        for _ in range(ticks_max):
            if claim():
                return
            self.tick()
        raise AssertionError(f"{what} did not settle within {ticks_max} ticks")

    # ---- the cluster as a whole

    @property
    def leader_id(self) -> int:
        """The ID of the leader that a quorum follows, or 0 if there is none."""
        seen = [rig.engine.leader_id for rig in self.rigs.values()]
        founders = len(self._config["founders"])
        for member_id in self.rigs:
            leads = self.rigs[member_id].engine.lessor.is_primary
            if leads and seen.count(member_id) > founders // 2:
                return member_id
        return 0

    def serve(self) -> EngineCluster:
        """Run until all running members serve clients."""
        self.run_until(lambda: all(rig.engine.is_serving for rig in self.rigs.values()))
        assert self.leader_id
        return self

    def ask(self, ask: Callable[[], list[Any]]) -> Any:
        """Send a request with `ask`, run until it has a response, and return that."""
        answers = ask()
        self.run_until(lambda: answers)
        [answer] = answers
        return answer

    def settle(self) -> dict[str, Any]:
        """Run until all members have applied all entries; return their common state."""
        self.run_until(
            lambda: (
                len({r.engine.applied_index for r in self.rigs.values()}) == 1
                and all(
                    r.engine.applied_index == r.engine.committed_index
                    for r in self.rigs.values()
                )
            )
        )
        states = []
        for rig in self.rigs.values():
            rig.check()
            states.append(rig.state())
        assert all(state == states[0] for state in states)
        return states[0]
