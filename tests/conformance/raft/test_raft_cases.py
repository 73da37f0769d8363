"""The state machine does what etcd's does, row by row.

Some groups are steps in words. Their tests do these steps, and take the numbers from
the file.
"""

from collections.abc import Callable
from typing import Any

import pytest

from miniet.raft import (
    ConfState,
    Entry,
    HardState,
    Message,
    MessageType,
    Snapshot,
    StateType,
)
from miniet.raft.elections import is_past_election_timeout, tick
from miniet.raft.following import on_append, on_heartbeat, restore
from miniet.raft.messages import ReadState
from miniet.raft.proposals import propose
from miniet.raft.raft import Raft
from miniet.raft.replication import maybe_commit
from miniet.raft.steps import step
from tests.conformance.raft.loading import Case, CaseFile, entries_of
from tests.conformance.raft.network import (
    Network,
    lead,
    make_raft,
    read_request,
    sent,
)
from tests.conformance.raft.test_progress_cases import STATES
from tests.conformance.raft.wording import state_name

FILE = CaseFile("raft_selection.json")


def _kinds(raft: Raft) -> list[MessageType]:
    return [message.type for message in sent(raft)]


def _propose(raft: Raft, count: int = 1, size: int = 8) -> None:
    for _ in range(count):
        propose(raft, [Entry(data=b"x" * size)])


# Commit and elections


@FILE.rows("TestCommit")
def test_maybe_commit_matches_etcd(case: Case) -> None:
    matches = case["match_of_voters_1_to_n"]
    entries = entries_of(case["stored_entries"])
    state = HardState(term=case["term"])
    raft = make_raft(range(1, len(matches) + 1), entries, state)
    for node_id, match in enumerate(matches, 1):
        raft.progress[node_id].match = match
    maybe_commit(raft)
    assert raft.log.committed == case["want_committed"]


@FILE.rows("TestPastElectionTimeout")
def test_election_timeout_probability_matches_etcd(case: Case) -> None:
    raft = make_raft([1])
    count = 0
    for _ in range(10_000):
        raft.become_follower(1, 0)
        raft.election_elapsed = case["election_elapsed"]
        count += is_past_election_timeout(raft)
    assert round(count / 10_000, 1) == case["want_probability"]


@FILE.rows("TestPromotable")
def test_is_promotable_matches_etcd(case: Case) -> None:
    assert make_raft(case["voters"]).is_promotable is case["want"]


@pytest.mark.parametrize("kind", [MessageType.VOTE, MessageType.PRE_VOTE])
@FILE.rows("testRecvMsgVote (run for MsgVote and for MsgPreVote)")
def test_vote_request_handling_matches_etcd(case: Case, kind: MessageType) -> None:
    raft = make_raft([1], entries_of(case["setup"]["log"][1:]))
    [raft.state] = [s for s in StateType if state_name(s) == case["state"]]
    raft.vote = case["voted_for"]
    raft.term = max(2, case["msg_log_term"])
    index, log_term = case["msg_index"], case["msg_log_term"]
    step(
        raft,
        Message(kind, sender=2, term=raft.term, index=index, log_term=log_term),
    )
    [answer] = sent(raft)
    assert answer.type.name == f"{kind.name}_RESP"
    assert answer.reject is case["want_reject"]


# Followers


@FILE.rows("TestHandleMsgApp")
def test_append_handling_matches_etcd(case: Case) -> None:
    raft = make_raft([1], entries_of(case["setup"]["stored_entries"]))
    raft.become_follower(2, 0)
    fields = case["msg"] | {"entries": entries_of(case["msg"]["entries"])}
    on_append(raft, Message(MessageType.APP, **fields))
    assert raft.log.last_index() == case["want_last_index"]
    assert raft.log.committed == case["want_committed"]
    [answer] = sent(raft)
    assert answer.reject is case["want_reject"]


@FILE.rows("TestHandleHeartbeat")
def test_heartbeat_handling_matches_etcd(case: Case) -> None:
    raft = make_raft([1, 2], entries_of(case["setup"]["stored_entries"]))
    raft.become_follower(2, 2)
    raft.log.commit_to(case["setup"]["committed"])
    commit = case["msg_commit"]
    on_heartbeat(raft, Message(MessageType.HEARTBEAT, sender=2, term=2, commit=commit))
    assert raft.log.committed == case["want_committed"]
    assert _kinds(raft) == [MessageType.HEARTBEAT_RESP]


RESTORED = FILE.group("TestRestore")
IGNORED = FILE.group("TestRestoreIgnoreSnapshot")


def test_snapshot_replaces_an_older_log() -> None:
    _, (first, again, ticks) = RESTORED
    raft = make_raft([1, 2])
    snapshot = Snapshot(11, 11, ConfState((1, 2, 3)))
    assert restore(raft, snapshot) is first["want"]
    last = raft.log.last_entry_id()
    assert (last.index, last.term) == (
        first["want_last_index"],
        first["want_last_term"],
    )
    assert list(raft.conf_state.voters) == first["want_voters"]
    assert restore(raft, snapshot) is again["want"]
    for _ in range(raft.randomized_election_ticks):
        tick(raft)
    assert state_name(raft.state) == ticks["want_state"]


def test_snapshot_of_entries_already_in_the_log_only_moves_the_commit_index() -> None:
    _, cases = IGNORED
    raft = make_raft([1, 2])
    raft.log.append([Entry(1, index) for index in (1, 2, 3)])
    raft.log.commit_to(1)
    for index, case in enumerate(cases, 1):
        assert restore(raft, Snapshot(index, 1, ConfState((1, 2)))) is case["want"]
        assert raft.log.committed == case["want_committed"]


# Leaders and the answers of followers


@FILE.rows("TestLeaderAppResp")
def test_append_response_handling_matches_etcd(case: Case) -> None:
    raft = lead(make_raft([1, 2, 3], entries_of(case["setup"]["log"][1:])))
    step(
        raft,
        Message(
            MessageType.APP_RESP,
            sender=2,
            term=raft.term,
            index=case["index"],
            reject=case["reject"],
            reject_hint=case["reject_hint"],
        ),
    )
    progress = raft.progress[2]
    assert (progress.match, progress.next) == (case["want_match"], case["want_next"])
    messages = sent(raft)
    assert len(messages) == case["want_messages"]
    for message in messages:
        assert message.index == case["want_message_index"]
        assert message.commit == case["want_message_commit"]


@FILE.rows("TestLeaderIncreaseNext")
def test_next_index_after_a_proposal_matches_etcd(case: Case) -> None:
    raft = make_raft([1, 2])
    raft.log.append(entries_of(case["setup"]["log_append"]))
    lead(raft)
    progress = raft.progress[2]
    progress.state, progress.next = STATES[case["state"]], case["next"]
    _propose(raft)
    assert progress.next == case["want_next"]


@FILE.rows("TestRecvMsgUnreachable")
def test_unreachable_follower_is_probed(case: Case) -> None:
    raft = lead(make_raft([1, 2], entries_of(case["setup"]["stored_entries"])))
    progress = raft.progress[2]
    progress.match, progress.next = 3, 6
    progress.state = STATES["StateReplicate"]
    step(raft, Message(MessageType.UNREACHABLE, sender=2))
    assert progress.state == STATES[case["want_state"]]
    assert progress.next == case["want_next"]


# Limits


def _replicating(inflight: int, voters: int = 2, **config: Any) -> Raft:
    raft = make_raft(range(1, voters + 1), inflight_messages_max=inflight, **config)
    lead(raft)
    for node_id in raft.others:
        raft.progress[node_id].become_replicate()
    return raft


FULL = FILE.group("TestMsgAppFlowControlFull")
FORWARD = FILE.group("TestMsgAppFlowControlMoveForward")
HEARTBEAT = FILE.group("TestMsgAppFlowControlRecvHeartbeat")


def _full_window() -> Raft:
    raft = _replicating(FULL[0]["max_inflight_msgs"])
    for _ in range(FULL[0]["max_inflight_msgs"]):
        _propose(raft)
        assert _kinds(raft) == [MessageType.APP]
    assert raft.progress[2].is_paused
    return raft


def test_full_inflight_window_pauses_replication() -> None:
    raft = _full_window()
    _propose(raft, 10)
    assert _kinds(raft) == []


def test_each_append_response_frees_one_slot_in_a_full_inflight_window() -> None:
    raft = _full_window()
    for index in range(2, 256):
        answer = Message(MessageType.APP_RESP, sender=2, index=index)
        step(raft, answer)
        sent(raft)
        _propose(raft)
        assert _kinds(raft) == [MessageType.APP]
        assert raft.progress[2].is_paused
        for outdated in range(0, index, 50):
            step(raft, Message(MessageType.APP_RESP, sender=2, index=outdated))
            assert raft.progress[2].is_paused


def test_leader_sends_one_empty_append_per_heartbeat_if_its_window_is_full() -> None:
    raft = _full_window()
    for rounds in range(1, 5):
        for _ in range(rounds):
            assert raft.progress[2].is_paused
            step(raft, Message(MessageType.HEARTBEAT_RESP, sender=2))
            [message] = sent(raft)
            assert (message.type, len(message.entries)) == (MessageType.APP, 0)
        _propose(raft, 10)
        assert _kinds(raft) == []
        assert raft.progress[2].is_paused


# Snapshots to followers


def _sending() -> Raft:
    raft = make_raft([1])
    assert restore(raft, Snapshot(11, 11, ConfState((1, 2))))
    return lead(raft)


def _answered(message: Message) -> Callable[[Raft], None]:
    def answer(raft: Raft) -> None:
        raft.progress[2].next = 1
        raft.progress[2].become_snapshot(11)
        step(raft, message)

    return answer


def _ask_for_compacted(raft: Raft) -> None:
    raft.progress[2].next = raft.log.first_index()
    step(raft, Message(MessageType.APP_RESP, sender=2, index=11, reject=True))


@pytest.mark.parametrize(
    ("group", "event"),
    [
        (FILE.group("TestSendingSnapshotSetPendingSnapshot"), _ask_for_compacted),
        (
            FILE.group("TestSnapshotFailure"),
            _answered(Message(MessageType.SNAP_STATUS, sender=2, reject=True)),
        ),
        (
            FILE.group("TestSnapshotSucceed"),
            _answered(Message(MessageType.SNAP_STATUS, sender=2)),
        ),
        (
            FILE.group("TestSnapshotAbort"),
            _answered(Message(MessageType.APP_RESP, sender=2, index=11)),
        ),
    ],
    ids=["needed", "failed", "succeeded", "no longer needed"],
)
def test_progress_during_a_snapshot_transfer_matches_etcd(
    group: tuple[Case, list[Case]], event: Callable[[Raft], None]
) -> None:
    [case] = group[1]
    raft = _sending()
    event(raft)
    progress = raft.progress[2]
    assert progress.pending_snapshot == case["want_pending_snapshot"]
    assert progress.next == case.get("want_next", progress.next)
    assert len(progress.inflights) == case.get("want_inflight", 0)
    assert progress.is_paused is case.get("want_paused", progress.is_paused)
    if "want_state" in case:
        assert progress.state == STATES[case["want_state"]]


PAUSED = FILE.group("TestPendingSnapshotPauseReplication")


def test_pending_snapshot_pauses_replication() -> None:
    raft = _sending()
    raft.progress[2].become_snapshot(11)
    _propose(raft)
    assert _kinds(raft) == []


# Reads


@pytest.mark.parametrize(
    ("group", "voters"),
    [
        (FILE.group("TestReadOnlyOptionSafe"), [1, 2, 3]),
        (FILE.group("TestReadOnlyWithLearner"), [1]),
    ],
    ids=["safe", "one voter and a learner"],
)
def test_read_index_is_returned_to_the_requesting_node(
    group: tuple[Case, list[Case]], voters: list[int]
) -> None:
    setup, cases = group
    learners = setup.get("learners", [])
    network = Network(
        *(
            make_raft(voters, id=node_id, learners=learners)
            for node_id in [*voters, *learners]
        )
    )
    network.elect(1)
    for case in cases:
        network.propose(1, case["proposals_before"])
        context = case["want_ctx"].encode()
        network.ask(case["node"], context)
        asker = network.rafts[case["node"]]
        assert asker.read_states == [ReadState(case["want_index"], context)]
        asker.read_states = []


NEW_LEADER = FILE.group("TestReadOnlyForNewLeader")


def test_new_leader_defers_reads_until_its_first_commit() -> None:
    setup, (before, after, again) = NEW_LEADER
    entries = entries_of(setup["stored_entries"])
    network = Network(
        make_raft([1, 2, 3], entries, HardState(1, 0, 1), applied=1),
        *(
            make_raft(
                [1, 2, 3],
                entries,
                HardState(1, 0, 2),
                id=node_id,
                applied=2,
                compact_to=2,
            )
            for node_id in (2, 3)
        ),
    )
    network.is_lost = lambda message: message.type == MessageType.APP
    leader = network.elect(1)
    assert leader.state is StateType.LEADER
    network.ask(1, b"ctx")
    assert leader.read_states == before["want_read_states"]
    network.is_lost = lambda message: False
    tick(leader)
    network.propose(1)
    assert leader.log.committed == after["want_committed"]
    expected = [ReadState(i, c.encode()) for i, c in again["want_read_states"]]
    assert leader.read_states == expected[: len(after["want_read_states"])]
    network.ask(1, b"ctx")
    assert leader.read_states == expected


DUPLICATE = FILE.group("TestReadOnlyDuplicateRequest")


def test_stale_leader_does_not_confirm_a_read_with_old_responses() -> None:
    network = Network(*(make_raft([1, 2, 3], id=node_id) for node_id in (1, 2, 3)))
    old_leader = network.elect(1)
    held: list[Message] = []

    def hold(message: Message) -> bool:
        if message.type == MessageType.HEARTBEAT_RESP:
            held.append(message)
        return message.type == MessageType.HEARTBEAT_RESP

    network.is_lost = hold
    network.ask(2, b"A")
    tick(old_leader)
    network.settle()
    network.is_lost = lambda message: 1 in (message.sender, message.to)
    new_leader = network.elect(2)
    network.propose(2)
    committed = new_leader.log.committed
    assert committed == 3
    step(old_leader, read_request(b"B", sender=0))
    sent(old_leader)
    step(old_leader, read_request(b"A", sender=2))
    for message in held:
        step(old_leader, message)
    network.is_lost = lambda message: False
    network.settle()
    for raft in network.rafts.values():
        for read in raft.read_states:
            assert read.index >= (1 if read.context == b"A" else committed)


FREES = FILE.group("TestRaftFreesReadOnlyMem")


def test_confirmed_read_is_removed_from_the_queue() -> None:
    raft = lead(make_raft([1, 2]))
    raft.log.commit_to(raft.log.last_index())
    step(raft, read_request(b"ctx", sender=2))
    [heartbeat] = sent(raft)
    assert heartbeat.type == MessageType.HEARTBEAT
    assert heartbeat.context
    assert len(raft.read_only) == 1
    step(raft, Message(MessageType.HEARTBEAT_RESP, sender=2, context=heartbeat.context))
    assert len(raft.read_only) == 0


def test_only_cases_of_unsupported_modes_are_left_out() -> None:
    assert FILE.left_out() == {
        "TestUncommittedEntryLimit": 9,
        "TestReadOnlyOptionLease": 6,
    }
