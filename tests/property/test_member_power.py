"""A member with a real WAL and backend survives a power failure at any write."""

import shutil
import tempfile
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import pytest
from google.protobuf.message import Message
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule

from miniet.clock import ManualClock
from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.server.member.bootstrap import build_member
from miniet.server.rpc.recorders import Durations
from miniet.server.settings.config import Config
from miniet.testing.model import Model
from tests.property.machines import effort
from tests.property.requests import (
    WRITES,
    Write,
    ask,
    passes_the_api,
    reconcile,
    state_of,
    state_of_model,
)
from tests.support.crash_files import Disk, PowerFailure
from tests.support.driven_member import DrivenMember
from tests.support.invariants import check_invariants
from tests.support.settling import settle
from tests.support.small_segments import small_segments

SEGMENT_BYTES = 4096
SETTINGS: dict[str, Any] = {
    "emulate": "3.4",  # the model checks a txn's operations in the order of 3.4
    "snapshot_count": 12,
    "snapshot_catchup_entries": 3,
}
SEEDS = st.integers(0, 2**32 - 1)
CALLS = st.sampled_from([None, None, *range(12), 16, 20, 25, 30])


class PoweredMember(DrivenMember):
    """A member that reports each backend commit to the simulated `Disk`."""

    def __init__(self, disk: Disk) -> None:
        self.built = build_member(
            Config(**SETTINGS),
            str(disk.root / "data"),
            (),
            ManualClock(),
            Random(0),
            Durations(),
        )
        super().__init__(self.built, sync=True)
        save = self.backend.before_commit
        assert save is not None

        def before_commit() -> None:
            disk.call()
            save()

        self.backend.before_commit = before_commit
        self.engine.campaign_soon()
        self.run()
        assert self.engine.is_serving

    def run(self) -> None:
        settle(self.turn, "raft's Ready loop")

    def ask(self, kind: RequestKind, message: Message) -> list[Any]:
        answers: list[Any] = []
        self.engine.propose(kind, message.SerializeToString(), answers.append)
        return answers


class MemberMachine(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.base = Path(tempfile.mkdtemp(prefix="miniet-test-"))
        self.failures = 0
        self.model = Model()
        # The writes not yet checked against the model, and their responses.
        self.writes: list[Write] = []
        self.asked: list[list[Any]] = []
        self.member: PoweredMember | None = None
        (self.base / "0" / "data").mkdir(parents=True)
        self.disk = Disk(self.base / "0")

    def teardown(self) -> None:
        if self.member is not None:
            self.member.built.close(commit=False)
        self.disk.close()
        shutil.rmtree(self.base)

    def call(self, calls_left: int | None, seed: int, act: Callable[[], None]) -> None:
        """Run `act`, and lose power after `calls_left` disk calls.

        If `act` makes fewer calls, the power fails when it ends. None means no failure.
        """
        try:
            with small_segments(SEGMENT_BYTES), self.disk.watched():
                if self.member is None:
                    self.start()
                self.disk.calls_left = calls_left
                act()
        except PowerFailure:
            pass
        if calls_left is not None:
            self.lose_power(seed)

    def start(self) -> None:
        """Start the member, and check that it has every acknowledged write."""
        self.member = PoweredMember(self.disk)
        check_invariants(self.member.backend)
        check_invariants(self.member.engine.store)
        check_invariants(self.member.engine.lessor)
        reconcile(self.model, self.member, self.writes, self.asked)
        self.writes, self.asked = [], []

    def lose_power(self, seed: int) -> None:
        self.failures += 1
        root = self.disk.left(self.base / str(self.failures), Random(seed))
        if self.member is not None:
            self.member.built.close(commit=False)
            self.member = None
        self.disk.close()
        shutil.rmtree(self.disk.root)
        self.disk = Disk(root)

    @rule(writes=st.lists(WRITES, min_size=1, max_size=6), calls_left=CALLS, seed=SEEDS)
    def write(self, writes: list[Write], calls_left: int | None, seed: int) -> None:
        def act() -> None:
            assert self.member is not None
            for write in filter(passes_the_api, writes):
                self.writes.append(write)
                self.asked.append(ask(self.member, write))
                self.member.run()
            if calls_left is None:
                reconcile(self.model, self.member, self.writes, self.asked)
                self.writes, self.asked = [], []

        self.call(calls_left, seed, act)

    @rule(back=st.integers(0, 4), calls_left=CALLS, seed=SEEDS)
    def compact(self, back: int, calls_left: int | None, seed: int) -> None:
        """Compact. The power can fail only after the request has been committed."""

        def act() -> None:
            assert self.member is not None
            revision = self.model.revision - back
            if revision <= self.model.compact_revision:
                return
            self.disk.calls_left = None
            request = rpc_pb2.CompactionRequest(revision=revision)
            self.member.ask(RequestKind.COMPACTION, request)
            self.member.run()
            self.model.compact(revision)
            self.disk.calls_left = calls_left
            settle(self.member.engine.step_compaction, "the compaction")

        self.call(calls_left, seed, act)

    @rule(calls_left=CALLS, seed=SEEDS)
    def commit(self, calls_left: int | None, seed: int) -> None:
        def act() -> None:
            assert self.member is not None
            self.member.backend.commit()

        self.call(calls_left, seed, act)

    @rule(calls_left=CALLS, seed=SEEDS)
    def start_again(self, calls_left: int | None, seed: int) -> None:
        def act() -> None:
            assert self.member is not None
            before = state_of(self.member)
            self.member.built.close(commit=True)
            self.member = None
            self.start()
            assert self.member is not None
            assert state_of(self.member) == before == state_of_model(self.model)

        self.call(calls_left, seed, act)


TestMember = MemberMachine.TestCase
TestMember.settings = effort(12, 10)


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_member_recovers_from_power_loss_at_any_point_of_first_startup(seed):
    for calls_left in count():
        machine = MemberMachine()
        try:
            machine.disk.calls_left = calls_left
            with (
                small_segments(SEGMENT_BYTES),
                machine.disk.watched(),
                suppress(PowerFailure),
            ):
                machine.start()
            has_started = machine.member is not None
            machine.lose_power(seed)
            machine.call(None, seed, lambda: None)
            assert machine.member.engine.is_serving
        finally:
            machine.teardown()
        if has_started:
            break
