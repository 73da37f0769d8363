"""Mistakes that only several members show, put into miniet on purpose."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any
from unittest.mock import patch

from miniet.engine import Engine
from miniet.engine.read_points import ReadPoints
from miniet.lease import Lessor
from miniet.raft import (
    ConfState,
    Entry,
    HardState,
    MessageType,
    Ready,
    Snapshot,
    elections,
    reads,
    replication,
    steps,
)
from miniet.raft.log import RaftLog
from miniet.raft.quorum import VoteResult
from miniet.raft.raft import Raft
from miniet.raft.read_only import ReadRequest
from miniet.server.member.driver import Driver
from miniet.wal import Wal
from tests.simulation.planted import planted

PLANTED: dict[str, Callable[[], Any]] = {}
"""What is wrong -> a context in which it is."""

in_clusters = partial(planted, table=PLANTED)


@in_clusters
def entries_are_committed_without_a_quorum() -> Iterator[None]:
    def committed_index(
        voters: object, outgoing: object, acknowledged: Mapping[int, int]
    ) -> int:
        return max(acknowledged.values())

    with patch.object(replication, "committed_index", committed_index):
        yield


@in_clusters
def vote_is_not_persisted() -> Iterator[None]:
    original = Wal.append

    def append(self: Wal, hard_state: HardState | None, entries: list[Entry]) -> None:
        if hard_state is not None and not hard_state.is_empty:
            hard_state = HardState(hard_state.term, 0, hard_state.commit)
        original(self, hard_state, entries)

    with patch.object(Wal, "append", append):
        yield


@in_clusters
def vote_goes_to_a_member_with_an_old_log() -> Iterator[None]:
    with patch.object(RaftLog, "is_up_to_date", lambda self, last: True):
        yield


@in_clusters
def votes_of_learners_count() -> Iterator[None]:
    """A candidate asks learners, too, and does not look whose votes it counts."""
    original = elections._ask_for_votes

    def ask(raft: Raft, kind: MessageType, term: int, context: bytes) -> None:
        state = raft.conf_state
        raft.conf_state = ConfState((*state.voters, *state.learners))
        original(raft, kind, term, context)
        raft.conf_state = state

    def result(
        voters: Sequence[int], outgoing: object, votes: Mapping[int, bool]
    ) -> VoteResult:
        needed = len(voters) // 2 + 1
        return VoteResult.WON if sum(votes.values()) >= needed else VoteResult.PENDING

    with (
        patch.object(elections, "_ask_for_votes", ask),
        patch.object(elections, "vote_result", result),
    ):
        yield


@in_clusters
def follower_answers_before_its_sync() -> Iterator[None]:
    original = Driver._turn

    async def turn(self: Driver, ready: Ready) -> None:
        if self.link is not None and not self.engine.is_leader:
            self.link.send(ready.messages)
            ready.messages.clear()
        await original(self, ready)

    with patch.object(Driver, "_turn", turn):
        yield


@in_clusters
def leader_reads_without_asking_a_quorum() -> Iterator[None]:
    def read_index(raft: Raft, request: ReadRequest) -> None:
        reads._answer(raft, raft.log.committed, request)

    with patch.object(steps, "read_index", read_index):
        yield


@in_clusters
def follower_reads_before_it_has_applied() -> Iterator[None]:
    original = ReadPoints.release

    def release(self: ReadPoints, applied_index: int) -> None:
        original(self, applied_index + 1_000_000)

    with patch.object(ReadPoints, "release", release):
        yield


@in_clusters
def new_leader_ends_leases_early() -> Iterator[None]:
    original = Lessor.promote_steps
    with patch.object(Lessor, "promote_steps", lambda self, _: original(self, -1.5)):
        yield


@in_clusters
def leader_renews_without_asking_a_quorum() -> Iterator[None]:
    with patch.object(Engine, "confirm_leadership", lambda self, answer: answer(None)):
        yield


@in_clusters
def leader_whose_disk_hangs_keeps_renewing() -> Iterator[None]:
    with (
        leader_renews_without_asking_a_quorum(),
        patch.object(Engine, "latest_leader_id", Engine.leader_id),
    ):
        yield


@in_clusters
def snapshot_is_applied_before_it_is_in_the_log() -> Iterator[None]:
    original = Driver._install

    async def install(self: Driver, ready: Ready, snapshot: Snapshot) -> None:
        assert self.link is not None
        link = self.link
        await link.install(snapshot)
        with patch.object(link, "install", _nothing):
            await original(self, ready, snapshot)

    with patch.object(Driver, "_install", install):
        yield


async def _nothing(snapshot: Snapshot) -> None:
    pass
