"""Raft snapshots: when, of what, and which entries they let go of."""

from typing import Any

import pytest

from miniet.engine.requests import RequestKind
from miniet.engine.v2_tree import encode_members
from miniet.errors import DataError
from miniet.pb import rpc_pb2
from miniet.raft import ConfState
from tests.support.engine_rig import MEMBER, EngineRig

# Fails its comparison and has no other branch: goes through the log, writes nothing.
IDLE_TXN = rpc_pb2.TxnRequest(
    compare=[rpc_pb2.Compare(key=b"absent", target="VERSION", version=1)],
    success=[rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=b"k"))],
)


def put_until(rig: EngineRig, applied_index: int) -> None:
    number = 0
    while rig.engine.applied_index < applied_index:
        number += 1
        rig.put(b"k%d" % number)


def test_snapshot_is_taken_once_the_new_entries_exceed_snapshot_count() -> None:
    rig = EngineRig(snapshot_count=20).started()
    put_until(rig, 20)
    assert rig.engine.statistics().snapshot_index == 0
    rig.put(b"k")
    assert rig.engine.statistics().snapshot_index == 21
    put_until(rig, 41)
    assert rig.engine.statistics().snapshot_index == 21
    rig.put(b"k")
    assert rig.engine.statistics().snapshot_index == 42


def test_snapshot_contains_the_membership_at_its_index() -> None:
    rig = EngineRig(snapshot_count=20).started()
    put_until(rig, 21)
    snapshot = rig.log.snapshot
    assert (snapshot.index, snapshot.term) == (21, rig.engine.term)
    assert snapshot.conf_state == ConfState(voters=(MEMBER.member_id,))
    assert snapshot.data == encode_members(rig.engine.membership, 21)


@pytest.mark.parametrize(
    ("catchup_entries", "first_index"), [(5, 17), (0, 22), (21, 2), (5000, 2)]
)
def test_snapshot_retains_the_catchup_entries(
    catchup_entries: int, first_index: int
) -> None:
    rig = EngineRig(snapshot_count=20, catchup_entries=catchup_entries).started()
    put_until(rig, 21)
    storage = rig.engine.statistics().raft.storage
    assert (storage.snapshot_index, storage.first_index) == (21, first_index)
    assert storage.entry_count == 21 - first_index + 1


def test_second_snapshot_within_the_catchup_window_drops_no_entries() -> None:
    rig = EngineRig(snapshot_count=20, catchup_entries=5000).started()
    put_until(rig, 42)
    storage = rig.engine.statistics().raft.storage
    assert (storage.snapshot_index, storage.first_index) == (42, 2)


def test_restart_from_a_snapshot_replays_only_later_entries() -> None:
    rig = EngineRig(snapshot_count=20, catchup_entries=5).started()
    put_until(rig, 25)
    again = rig.restarted()
    assert again.engine.applied_index == again.engine.statistics().snapshot_index == 21
    assert again.started().state() == rig.state()
    assert again.engine.is_snapshot_due is False


def test_snapshot_after_a_restart_keeps_the_conf_state() -> None:
    rig = EngineRig(snapshot_count=20, catchup_entries=5).started()
    put_until(rig, 21)
    again = rig.restarted().started()
    put_until(again, 42)
    assert again.log.snapshot.conf_state == ConfState(voters=(MEMBER.member_id,))


def test_snapshot_taken_during_replay_loses_no_data() -> None:
    rig = EngineRig().started()
    for number in range(6):
        rig.put(b"%d" % number, bytes(400_000))  # two in one Ready
    rig.backend.commit()
    rig.log.sync()
    again = EngineRig(rig.log.crashed(), rig.backend.crashed(), snapshot_count=5)
    while again.log.snapshot.is_empty:
        assert again.turn()
    assert again.engine.applied_index < rig.engine.applied_index
    once_more = again.restarted().started()
    assert once_more.state() == rig.state()


def test_backend_is_never_older_than_the_snapshot_even_without_writes() -> None:
    rig = EngineRig(snapshot_count=20).started()
    rig.put(b"k")
    rig.backend.commit()
    while rig.engine.applied_index < 25:
        rig.propose(RequestKind.TXN, IDLE_TXN)
    assert rig.log.snapshot.index == 21
    assert rig.restarted().started().state() == rig.state()


def test_backend_older_than_the_snapshot_is_rejected() -> None:
    rig = EngineRig(snapshot_count=20).started()
    older = rig.backend.crashed()
    put_until(rig, 21)
    with pytest.raises(DataError, match="before the raft snapshot at 21"):
        EngineRig(rig.log.crashed(), older)


# ---- snapshots that stay in memory, as from etcd 3.6 on


LIKE_3_6: dict[str, Any] = {"snapshot_count": 10_000, "memory_snapshot_count": 100}


def put_batches(rig: EngineRig, batches: int, size: int) -> int:
    """Put as clients that share a sync do; return the most entries there were."""
    body = rpc_pb2.PutRequest(key=b"k", value=b"v")
    longest = 0
    for _ in range(batches):
        for _ in range(size):
            rig.ask(RequestKind.PUT, body)
        while rig.turn():
            pass
        longest = max(longest, rig.engine.statistics().raft.storage.entry_count)
    rig.check()
    return longest


def test_memory_log_is_compacted_every_100_entries_without_disk_snapshot() -> None:
    rig = EngineRig(**LIKE_3_6, catchup_entries=5).started()
    put_until(rig, 100)
    assert rig.engine.statistics().raft.storage.first_index == 1
    rig.put(b"k")
    statistics = rig.engine.statistics()
    storage = statistics.raft.storage
    assert (storage.snapshot_index, storage.first_index) == (101, 97)
    assert (statistics.snapshot_index, rig.log.snapshot.index) == (0, 0)
    put_until(rig, 202)
    assert rig.engine.statistics().raft.storage.first_index == 198


def test_raft_log_keeps_at_most_100_entries_beyond_the_catchup_entries_in_3_6() -> None:
    rig = EngineRig(
        snapshot_count=1_000, memory_snapshot_count=100, catchup_entries=500
    ).started()
    longest = put_batches(rig, 120, 10)
    assert 500 <= rig.engine.statistics().raft.storage.entry_count <= longest <= 601
    assert 1_001 <= rig.log.snapshot.index <= 1_010


def test_raft_log_keeps_all_entries_until_a_disk_snapshot_as_in_etcd_3_4() -> None:
    rig = EngineRig().started()
    put_batches(rig, 20, 100)
    storage = rig.engine.statistics().raft.storage
    assert (storage.first_index, storage.snapshot_index) == (1, 0)


@pytest.mark.extended
def test_in_memory_snapshot_does_not_survive_a_restart() -> None:
    rig = EngineRig(**LIKE_3_6, catchup_entries=5).started()
    put_until(rig, 250)
    again = rig.restarted()
    assert again.engine.statistics().raft.storage.first_index == 1
    assert again.started().state() == rig.state()
    # The replay is applied, so the log is cut as before.
    assert again.engine.statistics().raft.storage.first_index > 200


@pytest.mark.extended
def test_disk_snapshot_replaces_the_in_memory_snapshot() -> None:
    rig = EngineRig(snapshot_count=150, memory_snapshot_count=100).started()
    put_until(rig, 320)
    statistics = rig.engine.statistics()
    assert statistics.snapshot_index == rig.log.snapshot.index == 302
    assert statistics.raft.storage.snapshot_index == 302
    assert rig.restarted().started().state() == rig.state()


def test_disk_snapshot_reuses_the_in_memory_snapshot_at_the_same_index() -> None:
    rig = EngineRig(snapshot_count=1_000, memory_snapshot_count=20).started()
    put_until(rig, 21)
    in_memory = rig.engine._raft_storage.snapshot()
    assert in_memory.index == 21
    assert rig.engine.make_snapshot() is in_memory
