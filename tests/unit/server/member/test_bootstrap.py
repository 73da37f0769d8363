"""What a built member does with its files."""

import random
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from miniet.backend import BackendBusyError
from miniet.clock import SystemClock
from miniet.engine.conf_changes import addition_of_member, removal_of_member
from miniet.engine.membership import Member
from miniet.engine.requests import RequestKind
from miniet.pb import etcdserver_pb2, rpc_pb2
from miniet.raft import ConfChange, Entry, EntryType, Message, MessageType
from miniet.raft.codec import encode_conf_change
from miniet.server.member.bootstrap import BuiltMember, build_member
from miniet.server.member.log_store import DiskLog
from miniet.server.rpc.recorders import Durations
from miniet.server.settings.config import Config
from miniet.wal import valid_snapshots
from miniet.wal.segment import list_segments, segments_from
from tests.support.driven_member import DrivenMember, driven_member
from tests.support.small_segments import small_segments


def build(data_dir: Path, joined: etcdserver_pb2.Metadata | None = None) -> BuiltMember:
    config = Config()
    return build_member(
        config,
        data_dir,
        config.client_urls,
        SystemClock(),
        random.Random(1),
        Durations(),
        joined=joined,
    )


def test_log_is_closed_even_if_closing_the_backend_fails(tmp_path: Path) -> None:
    member = build(tmp_path)
    with member.backend.read_tx(), pytest.raises(BackendBusyError):
        member.close()
    member.backend.close()
    build(tmp_path).close()


LEADER, OWN = (Member(number, (f"http://m{number}:2380",)) for number in (1, 2))
JOINED = etcdserver_pb2.Metadata(NodeID=OWN.member_id, ClusterID=7)


def hear(data_dir: Path, *changes: ConfChange) -> None:
    """Let a member that joins hear of membership changes from the leader, and end."""
    built = build(data_dir, JOINED)
    entries = [
        Entry(1, index, EntryType.CONF_CHANGE, encode_conf_change(change))
        for index, change in enumerate(changes, 1)
    ]
    message = Message(
        MessageType.APP,
        OWN.member_id,
        LEADER.member_id,
        1,
        entries=entries,
        commit=len(entries),
    )
    built.engine.peers.step(message)
    member = DrivenMember(built)
    while member.turn():
        pass
    built.close()


def test_new_member_can_restart_before_applying_its_own_addition(
    tmp_path: Path,
) -> None:
    hear(tmp_path, addition_of_member(1, LEADER))
    again = build(tmp_path)
    assert [each.member_id for each in again.engine.membership.members] == [1]
    again.close()


def test_removed_member_restarts_and_knows_it_was_removed(tmp_path: Path) -> None:
    hear(
        tmp_path,
        addition_of_member(1, LEADER),
        addition_of_member(2, OWN),
        removal_of_member(3, OWN.member_id),
    )
    again = build(tmp_path)
    assert OWN.member_id in again.engine.membership.removed
    again.close()


def write_history(data_dir: Path) -> list[int]:
    """Write a log of several segments; return the indexes of its raft snapshots."""
    put = rpc_pb2.PutRequest(key=b"key", value=bytes(500))
    with small_segments(4096), driven_member(data_dir, snapshot_count=10) as member:
        for _ in range(38):
            member.propose_all(RequestKind.PUT, [put])
    return [each.index for each in valid_snapshots(data_dir / "member/wal")]


@pytest.mark.patching
def test_restart_reads_each_segment_from_the_snapshot_on_once(tmp_path: Path) -> None:
    newest = write_history(tmp_path)[-1]
    wal = tmp_path / "member/wal"
    needed = segments_from(list_segments(wal), newest, wal)
    assert 1 < len(needed) < len(list_segments(wal))
    with patch("miniet.wal.reader.open", wraps=open, create=True) as opened:
        build(tmp_path).close()
    assert [each.args[0].name for each in opened.mock_calls] == [*map(str, needed)]


@pytest.mark.parametrize("is_recorded", [False, True])
def test_restart_skips_a_snapshot_that_the_log_has_not_committed(
    tmp_path: Path, is_recorded: bool
) -> None:
    newest = write_history(tmp_path)[-1]
    with closing(build(tmp_path)) as member:
        assert isinstance(member.log, DiskLog)
        received = replace(member.engine.raft_storage.snapshot(), index=100)
        member.log.snapshots.save(received)
        if is_recorded:
            member.log.wal.save_snapshot(received.index, received.term)
    with closing(build(tmp_path)) as member:
        assert member.engine.raft_storage.snapshot().index == newest


def test_torn_write_is_repaired_despite_damage_before_the_snapshot(
    tmp_path: Path,
) -> None:
    newest = write_history(tmp_path)[-1]
    first, *_, last = sorted(tmp_path.glob("member/wal/*.wal"))
    damaged = bytearray(first.read_bytes())
    damaged[1500] ^= 1
    first.write_bytes(damaged)
    written = last.read_bytes().rstrip(b"\0")
    written += bytes(-len(written) % 8)
    last.write_bytes(written + (896).to_bytes(8, "little") + b"\x08\x02torn")
    with closing(build(tmp_path)) as member:
        assert member.engine.raft_storage.snapshot().index == newest
    assert [*tmp_path.glob("member/wal/*.broken")]


def test_restart_skips_a_snapshot_file_of_another_history(tmp_path: Path) -> None:
    newest = write_history(tmp_path)[-1]
    with closing(build(tmp_path)) as member:
        assert isinstance(member.log, DiskLog)
        own = member.engine.raft_storage.snapshot()
        member.log.snapshots.save(replace(own, term=99))
    with closing(build(tmp_path)) as member:
        loaded = member.engine.raft_storage.snapshot()
        assert (loaded.index, loaded.term) == (newest, own.term)
