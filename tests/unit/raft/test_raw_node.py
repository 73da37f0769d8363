"""The life of a node that is alone."""

from dataclasses import fields
from random import Random

import pytest

from miniet.raft import (
    NO_NODE,
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    MemoryStorage,
    Message,
    MessageType,
    RaftConfig,
    RaftInvariantError,
    RawNode,
    Snapshot,
    SoftState,
    StateType,
    decode_conf_change,
    encode_conf_change,
)
from miniet.raft.codec import entry_size
from miniet.raft.errors import (
    CompactedError,
    ProposalDroppedError,
    StepLocalMessageError,
    StepPeerNotFoundError,
)
from miniet.raft.messages import LOCAL_MESSAGE_TYPES, RESPONSE_MESSAGE_TYPES, ReadState
from miniet.raft.proposals import applied_to
from tests.unit.raft.member import Disk, Member


def _crash(member: Member) -> Member:
    """Return the member as it comes back: only what was synced is there."""
    return Member(member.disk)


# Fresh start


def test_bootstrap_ready_has_the_first_entry_to_persist_and_apply() -> None:
    member = Member()
    ready = member.node.ready()
    [entry] = ready.entries
    assert ready.committed_entries == [entry]
    assert (entry.term, entry.index, entry.type) == (1, 1, EntryType.CONF_CHANGE)
    change = decode_conf_change(entry.data)
    assert change == ConfChange(0, ConfChangeType.ADD_NODE, 1, b"context")
    assert ready.hard_state == HardState(term=1, commit=1)
    assert ready.soft_state is None
    assert ready.must_sync
    assert member.node.statistics().applied == 0


def test_node_without_bootstrap_never_campaigns() -> None:
    member = Member(Disk())
    for _ in range(100):
        member.node.tick()
    assert not member.node.has_ready()
    assert member.node.status().soft_state.state is StateType.FOLLOWER
    member.node.campaign()


def test_bootstrap_with_an_existing_log_is_an_error() -> None:
    member = Member()
    member.settle()
    with pytest.raises(RaftInvariantError):
        member.node.bootstrap([(1, b"")])


def test_bootstrap_without_peers_is_an_error() -> None:
    with pytest.raises(RaftInvariantError):
        Member(Disk()).node.bootstrap([])


# Election


def test_node_campaigns_within_two_election_timeouts() -> None:
    timeouts = set()
    for seed in range(60):
        member = Member(random=Random(seed), election_ticks=5)
        member.settle()
        ticks = 0
        while not member.node.has_ready():
            member.node.tick()
            ticks += 1
        timeouts.add(ticks)
    assert timeouts == set(range(5, 10))


def test_unapplied_membership_change_forbids_campaign() -> None:
    member = Member()
    member.node.campaign()
    assert member.node.status().soft_state.state is StateType.FOLLOWER


def test_vote_is_durable_before_leadership() -> None:
    member = Member()
    member.settle()
    member.node.campaign()
    ready = member.node.ready()
    assert ready.soft_state == SoftState(NO_NODE, StateType.CANDIDATE)
    assert ready.hard_state == HardState(term=2, vote=1, commit=1)
    assert ready.must_sync
    assert member.node.status().soft_state.state is StateType.CANDIDATE
    member.persist(ready)
    member.node.advance()
    assert member.node.status().soft_state == SoftState(1, StateType.LEADER)


def test_election_takes_three_readys() -> None:
    member = Member()
    member.settle()
    member.node.campaign()
    vote, empty_entry, commit = member.settle()
    assert vote.entries == []
    assert empty_entry.entries == [Entry(2, 2)]
    assert empty_entry.soft_state == SoftState(1, StateType.LEADER)
    assert empty_entry.hard_state is None
    assert empty_entry.must_sync
    assert commit.committed_entries == [Entry(2, 2)]
    assert commit.hard_state == HardState(term=2, vote=1, commit=2)
    assert not commit.must_sync


def test_own_vote_of_an_earlier_term_is_ignored() -> None:
    member = Member()
    member.settle()
    member.node.campaign()
    member.persist(member.node.ready())
    member.node.campaign()  # before the first vote is known to be durable
    member.node.advance()
    status = member.node.status()
    assert (status.hard_state.term, status.soft_state.state) == (
        3,
        StateType.CANDIDATE,
    )
    member.settle()
    assert member.node.status().soft_state.state is StateType.LEADER


def test_node_that_campaigns_twice_becomes_leader_in_the_newer_term() -> None:
    member = Member()
    member.settle()
    member.node.campaign()
    member.node.campaign()  # before a Ready took the first vote
    member.settle()
    assert member.node.status().hard_state == HardState(3, 1, 2)
    assert member.node.status().soft_state.state is StateType.LEADER


def test_append_ack_from_an_earlier_term_leaves_entries_unstable() -> None:
    member = Member()
    ready = member.node.ready()
    member.persist(ready)
    member.apply(ready)
    raft = member.node._raft
    applied_to(raft, 1, 0, 0)  # so that it may campaign at once
    member.node.campaign()
    member.node.advance()
    assert member.node.statistics().unstable_entry_count == 1


def test_ticking_or_campaigning_has_no_effect_on_a_single_node_leader() -> None:
    member = Member().elect()
    for _ in range(100):
        member.node.tick()
    member.node.campaign()
    assert not member.node.has_ready()
    assert member.node.status().hard_state.term == 2


# Proposals


def test_proposal_is_written_before_it_is_committed() -> None:
    member = Member().elect()
    member.node.propose(b"a")
    ready = member.node.ready()
    assert [entry.data for entry in ready.entries] == [b"a"]
    assert ready.must_sync
    assert ready.committed_entries == []
    assert member.node.status().hard_state.commit == 2
    member.persist(ready)
    member.node.advance()
    ready = member.node.ready()
    assert [entry.data for entry in ready.committed_entries] == [b"a"]
    assert ready.entries == []
    assert ready.hard_state == HardState(2, 1, 3)
    assert not ready.must_sync


def test_proposals_during_a_write_are_batched_into_the_next_ready() -> None:
    member = Member().elect()
    member.node.propose(b"a")
    ready = member.node.ready()
    member.node.propose(b"b")
    member.node.propose(b"c")
    member.persist(ready)
    member.node.advance()
    ready = member.turn()
    assert [entry.data for entry in ready.entries] == [b"b", b"c"]
    assert [entry.data for entry in ready.committed_entries] == [b"a"]
    member.settle()
    assert member.data == [b"a", b"b", b"c"]


def test_advance_acknowledges_only_the_entries_in_the_ready() -> None:
    member = Member().elect()
    member.node.propose(b"a")
    member.persist(member.node.ready())
    member.node.propose(b"b")
    member.node.advance()
    assert member.node.status().hard_state.commit == 3


@pytest.mark.parametrize("candidate", [False, True])
def test_proposal_without_leader_is_dropped(candidate: bool) -> None:
    member = Member()
    member.settle()
    if candidate:
        member.node.campaign()
    with pytest.raises(ProposalDroppedError, match="raft proposal dropped"):
        member.node.propose(b"a")
    assert member.node.statistics().unstable_entry_count == 0


def test_propose_copies_the_data() -> None:
    member = Member().elect()
    data = bytes(b"abc" * 10)
    member.node.propose(data)
    buffer = bytearray(b"xyz")
    member.node.propose(memoryview(buffer))
    buffer[:] = b"000"
    kept = [entry.data for entry in member.node.ready().entries]
    assert kept == [data, b"xyz"]
    assert kept[0] is not data


def test_multi_entry_proposal_is_accepted_as_a_whole() -> None:
    member = Member().elect()
    several = [Entry(data=b"x" * 6), Entry(data=b"x" * 6)]
    member.node.propose(b"1")
    member.node.step(Message(MessageType.PROP, entries=several))
    member.settle()
    assert member.data == [b"1", b"x" * 6, b"x" * 6]
    assert several[0].index == 0, "the sender's entries are not touched"


def test_empty_proposal_message_is_an_error() -> None:
    with pytest.raises(RaftInvariantError, match="1 stepped empty MsgProp"):
        Member().elect().node.step(Message(MessageType.PROP))


# Committed entries per Ready


def test_committed_entries_are_split_by_the_ready_size_limit() -> None:
    size = entry_size(Entry(2, 3, data=b"x" * 20))
    member = Member(ready_committed_bytes_max=2 * size).elect()
    for _ in range(5):
        member.node.propose(b"x" * 20)
    counts = [len(ready.committed_entries) for ready in member.settle()]
    assert counts == [0, 2, 2, 1]


def test_entry_larger_than_the_ready_limit_is_still_applied() -> None:
    member = Member(ready_committed_bytes_max=1).elect()
    member.propose(b"a", b"b")
    assert member.data == [b"a", b"b"]


# The contract


def test_second_ready_without_advance_is_an_error() -> None:
    member = Member()
    member.node.ready()
    with pytest.raises(RaftInvariantError, match="two accepted Ready structs"):
        member.node.ready()


def test_advance_without_ready_is_an_error() -> None:
    with pytest.raises(RaftInvariantError):
        Member().node.advance()


def test_has_ready_is_false_after_the_ready_is_taken() -> None:
    member = Member().elect()
    assert not member.node.has_ready()
    member.node.propose(b"a")
    member.node.ready()
    assert not member.node.has_ready()


def test_ready_of_an_idle_node_has_only_empty_fields() -> None:
    ready = Member().elect().node.ready()
    assert not any(getattr(ready, field.name) for field in fields(ready))


@pytest.mark.parametrize("kind", MessageType)
def test_step_rejects_local_messages_and_unknown_peer_responses(
    kind: MessageType,
) -> None:
    member = Member().elect()
    message = Message(kind, sender=2, term=9)
    if kind in LOCAL_MESSAGE_TYPES:
        with pytest.raises(StepLocalMessageError):
            member.node.step(message)
    elif kind in RESPONSE_MESSAGE_TYPES:
        with pytest.raises(StepPeerNotFoundError):
            member.node.step(message)
    else:
        return
    assert not member.node.has_ready()
    assert member.node.status().hard_state.term == 2


# Reads


def test_read_index_returns_immediately_after_the_first_commit() -> None:
    member = Member().elect()
    member.node.read_index(b"ctx")
    assert member.node.has_ready()
    assert member.node.ready().read_states == [ReadState(2, b"ctx")]


def test_read_index_waits_for_the_first_commit_of_the_term() -> None:
    member = Member()
    member.settle()
    member.node.campaign()
    member.turn()
    member.node.read_index(b"1")
    member.node.step(Message(MessageType.READ_INDEX, entries=[Entry(data=b"2")]))
    assert member.node.statistics().postponed_read_count == 2
    member.turn()
    assert member.read_states == []
    member.turn()
    assert member.read_states == [ReadState(2, b"1"), ReadState(2, b"2")]
    assert member.node.statistics().postponed_read_count == 0


def test_read_after_restart_sees_writes_beyond_the_stored_commit() -> None:
    member = Member().elect()
    member.propose(b"acknowledged")
    written = member.node.status().hard_state.commit
    member.disk.hard_state = HardState(2, 1, 1)  # commit alone is never synced
    member = _crash(member)
    member.settle()
    member.node.campaign()
    member.turn()
    member.node.read_index(b"ctx")
    member.settle()
    [read] = member.read_states
    assert read.index > written
    assert member.data == [b"acknowledged"]


def test_read_without_leader_is_dropped() -> None:
    member = Member()
    member.settle()
    member.node.read_index(b"ctx")
    assert not member.node.has_ready()


# Membership


def test_no_op_conf_changes_are_applied() -> None:
    member = Member().elect()
    for kind in (ConfChangeType.ADD_NODE, ConfChangeType.UPDATE_NODE):
        member.node.propose_conf_change(ConfChange(7, kind, 1, b"new context"))
        member.settle()
        assert decode_conf_change(member.applied[-1].data).context == b"new context"
        assert member.node.status().conf_state == ConfState((1,))


def test_last_voter_cannot_be_removed() -> None:
    member = Member().elect()
    removal = ConfChange(1, ConfChangeType.REMOVE_NODE, 1)
    with pytest.raises(RaftInvariantError, match="removed all voters"):
        member.node.apply_conf_change(removal)
    assert member.node.status().conf_state == ConfState((1,))


def test_conf_change_cancelled_by_the_application_has_no_effect() -> None:
    member = Member().elect()
    turned_down = ConfChange(1, ConfChangeType.REMOVE_NODE, NO_NODE)
    assert member.node.apply_conf_change(turned_down) == ConfState((1,))


def test_conf_change_becomes_an_empty_entry_while_another_is_pending() -> None:
    member = Member().elect()
    change = ConfChange(1, ConfChangeType.UPDATE_NODE, 1)
    member.node.propose_conf_change(change)
    member.node.propose_conf_change(change)
    member.settle()
    first, second = member.applied[-2:]
    assert first.type == EntryType.CONF_CHANGE
    assert (second.type, second.data) == (EntryType.NORMAL, b"")
    member.node.propose_conf_change(change)
    member.settle()
    assert member.applied[-1].type == EntryType.CONF_CHANGE


def test_malformed_conf_change_is_rejected() -> None:
    member = Member().elect()
    entry = Entry(type=EntryType.CONF_CHANGE, data=b"\xff")
    with pytest.raises(ValueError, match="varint"):
        member.node.step(Message(MessageType.PROP, entries=[entry]))
    assert not member.node.has_ready()


def test_joint_conf_change_is_rejected() -> None:
    member = Member().elect()
    entry = Entry(type=EntryType.CONF_CHANGE_V2, data=b"\x08\x01")
    with pytest.raises(ValueError, match="joint"):
        member.node.step(Message(MessageType.PROP, entries=[entry]))
    assert not member.node.has_ready()


# Restart


def test_restart_replays_all_committed_entries() -> None:
    member = Member().elect()
    member.propose(b"a", b"b")
    member = _crash(member)
    assert member.node.status().hard_state.term == 2
    [ready] = member.settle()
    assert ready.soft_state is None
    assert ready.hard_state is None
    assert ready.entries == []
    assert member.data == [b"a", b"b"]
    assert member.node.status().conf_state == ConfState((1,))
    member.elect()
    assert member.node.status().hard_state.term == 3
    member.propose(b"c")
    assert member.data == [b"a", b"b", b"c"]


def test_restart_replays_only_entries_after_the_applied_index() -> None:
    member = Member().elect()
    member.propose(b"a", b"b", b"c")
    member = Member(member.disk, applied=4)
    assert member.node.statistics().applied == 4
    member.settle()
    assert member.data == [b"c"]


def test_restart_remembers_the_vote() -> None:
    member = Member().elect()
    assert _crash(member).node.status().hard_state == HardState(2, 1, 2)


def test_new_leader_ignores_conf_changes_until_its_log_is_applied() -> None:
    member = Member().elect()
    change = ConfChange(1, ConfChangeType.UPDATE_NODE, 1)
    member.node.propose_conf_change(change)
    member.persist(member.node.ready())  # written, perhaps committed by someone
    member = _crash(member)
    member.settle()
    member.node.campaign()
    member.turn()
    member.node.propose_conf_change(change)
    member.settle()
    types = [entry.type for entry in member.applied[-3:]]
    assert types == [EntryType.CONF_CHANGE, EntryType.NORMAL, EntryType.NORMAL]


def test_uncommitted_tail_is_committed_by_the_next_term() -> None:
    member = Member().elect()
    member.node.propose(b"written, not acknowledged")
    member.persist(member.node.ready())
    member = _crash(member)
    member.settle()
    assert member.data == []
    member.elect()
    assert member.data == [b"written, not acknowledged"]
    assert [entry.term for entry in member.applied[-2:]] == [2, 3]


def test_restart_from_a_snapshot_replays_only_later_entries() -> None:
    member = Member().elect()
    member.propose(*(b"%d" % number for number in range(20)))
    member.compact(15)
    member.propose(b"after")
    statistics = member.node.statistics().storage
    assert (statistics.first_index, statistics.last_index) == (16, 23)
    member = _crash(member)
    assert member.storage.first_index() == 23
    assert member.node.status().conf_state == ConfState((1,))
    member.elect()
    assert member.data == [b"after"]
    with pytest.raises(CompactedError):
        member.storage.term(21)


def test_commit_beyond_the_log_is_an_error() -> None:
    storage = MemoryStorage()
    storage.set_hard_state(HardState(1, 1, 5))
    with pytest.raises(RaftInvariantError, match=r"1 state.commit 5 is out of range"):
        RawNode(RaftConfig(1, Random(1)), storage)


def test_node_with_a_pending_snapshot_neither_campaigns_nor_applies_entries() -> None:
    member = Member().elect()
    log = member.node._raft.log
    log.restore(Snapshot(9, 2, ConfState((1,))))
    assert not member.node._raft.is_promotable
    ready = member.node.ready()
    assert ready.snapshot is not None
    assert ready.committed_entries == []
    member.storage.apply_snapshot(ready.snapshot)
    member.node.advance()
    assert member.node.statistics().applied == 9
    assert log.unstable.snapshot is None


# Seen from outside


def test_statistics_track_payload_bytes_from_proposal_to_apply() -> None:
    member = Member().elect()
    before = member.node.statistics()
    assert (before.term, before.leader_id, before.committed) == (2, 1, 2)
    member.node.propose(b"x" * 50)
    statistics = member.node.statistics()
    assert statistics.unstable_entry_count == 1
    assert statistics.unstable_payload_bytes == 50
    assert statistics.uncommitted_payload_bytes == 50
    assert statistics.storage == before.storage
    member.turn()
    statistics = member.node.statistics()
    assert statistics.unstable_payload_bytes == 0
    assert statistics.storage.entry_count == before.storage.entry_count + 1
    assert statistics.storage.entry_payload_bytes == (
        before.storage.entry_payload_bytes + 50
    )
    ready = member.node.ready()
    statistics = member.node.statistics()
    assert (statistics.applying, statistics.applied) == (3, 2)
    assert statistics.applying_bytes == entry_size(ready.committed_entries[0])
    member.node.propose(b"y" * 30)
    assert member.node.statistics().uncommitted_payload_bytes == 80
    member.node.advance()
    assert member.node.statistics().applied == 3
    assert member.node.statistics().uncommitted_payload_bytes == 30


def test_repr_shows_sizes_on_one_line() -> None:
    member = Member().elect()
    member.propose(b"secret")
    for thing in (member.node, member.storage, member.node._raft.log.unstable):
        assert "\n" not in repr(thing)
        assert "secret" not in repr(thing)


@pytest.mark.parametrize(
    "wrong",
    [
        {"id": 0},
        {"id": 1 << 64},
        {"election_ticks": 1},
        {"applied": -1},
        {"ready_committed_bytes_max": 0},
        {"message_bytes_max": -1},
        {"inflight_messages_max": 0},
    ],
)
def test_invalid_raft_config_is_rejected(wrong: dict[str, int]) -> None:
    with pytest.raises(ValueError, match=r"."):
        RaftConfig(**{"id": 1, "random": Random(1)} | wrong)  # type: ignore[arg-type]


def test_proposed_entry_contains_the_encoded_conf_change() -> None:
    member = Member().elect()
    change = ConfChange(1, ConfChangeType.UPDATE_NODE, 1, b"ctx")
    member.node.propose_conf_change(change)
    [entry] = member.node.ready().entries
    assert entry.data == encode_conf_change(change)


# Other nodes


def test_older_conf_change_does_not_override_the_voters_of_a_pending_snapshot() -> None:
    member = Member().elect()
    newer = ConfState((1, 2, 3))
    member.node._raft.become_follower(3, 2)
    snapshot = Snapshot(9, 3, newer)
    member.node.step(Message(MessageType.SNAP, sender=2, term=3, snapshot=snapshot))
    addition = ConfChange(1, ConfChangeType.ADD_NODE, 2)
    assert member.node.apply_conf_change(addition) == ConfState((1, 2))
    assert member.node.status().conf_state == newer
