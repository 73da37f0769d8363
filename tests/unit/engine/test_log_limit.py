"""`log_bytes_max`: the raft log is bounded in bytes."""

from random import Random

import pytest

from miniet import Config, Server
from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.raft import Message, MessageType
from miniet.releases import release_of
from miniet.server.errors import ConfigError
from tests.support.api_client import ApiClient
from tests.support.engine_cluster import EngineCluster
from tests.support.engine_rig import EngineRig

LIMIT = 100_000


def log_bytes(rig):
    return rig.engine.raft_storage.statistics().entry_payload_bytes


@pytest.mark.extended
@pytest.mark.parametrize("line", ["3.4", "3.6"])
def test_raft_log_stays_within_its_byte_limit_and_within_half_of_it_on_restart(line):
    release, random = release_of(line), Random(1)
    rig = EngineRig(
        log_bytes_max=LIMIT, memory_snapshot_count=release.memory_snapshot_count
    ).started()
    written = 0
    for _ in range(150):
        size = random.choice((10, 1_000, 20_000))
        rig.put(b"k", bytes(size))
        written += size
        assert min(written, LIMIT - 20_100) <= log_bytes(rig) <= LIMIT
        assert rig.log.storage().statistics().entry_payload_bytes <= LIMIT // 2
    assert rig.restarted().started().state() == rig.state()


def test_replayed_entries_count_towards_the_next_snapshot():
    rig = EngineRig(log_bytes_max=LIMIT).started()
    for _ in range(10):
        rig.put(b"k", bytes(20_000))
        rig = rig.restarted().started()
        assert log_bytes(rig) <= LIMIT // 2


def test_byte_limit_does_not_affect_a_raft_log_of_small_entries():
    counts = {"memory_snapshot_count": 10, "catchup_entries": 50}
    limited = EngineRig(log_bytes_max=LIMIT, **counts).started()
    unlimited = EngineRig(**counts).started()
    for _ in range(100):
        limited.put(b"k")
        unlimited.put(b"k")
    assert limited.engine.statistics().raft == unlimited.engine.statistics().raft


def write(cluster, count):
    for _ in range(count):
        cluster.ask(lambda: ask_put(cluster.rigs[cluster.leader_id]))


def ask_put(rig):
    return rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"k", value=bytes(10_000)))


@pytest.fixture
def sending():
    """A leader that has begun to send a snapshot to a stopped follower."""
    cluster = EngineCluster(log_bytes_max=LIMIT).serve()
    leader = cluster.rigs[cluster.leader_id]
    away = next(each for each in cluster.rigs if each != cluster.leader_id)
    cluster.stop(away)
    write(cluster, 20)
    assert log_bytes(leader) <= LIMIT
    request = Message(MessageType.SNAP, away, cluster.leader_id, leader.engine.term)
    index = leader.engine.snapshot_for(request).snapshot.index
    write(cluster, 20)
    assert leader.engine.raft_storage.first_index() == index + 1
    return cluster, leader, away


def test_byte_limit_applies_again_when_a_snapshot_send_fails(sending):
    cluster, leader, away = sending
    leader.engine.report_snapshot(away, is_sent=False)
    cluster.tick()
    assert log_bytes(leader) <= LIMIT


def test_byte_limit_applies_again_when_the_follower_has_caught_up(sending):
    cluster, leader, away = sending
    leader.engine.report_snapshot(away, is_sent=True)
    cluster.restart(away)
    cluster.serve()
    write(cluster, 20)
    assert cluster.clock.monotonic_s() < leader.engine._snapshots._needed_until_s
    assert log_bytes(leader) <= LIMIT
    cluster.settle()


def test_byte_limit_applies_again_30_seconds_after_a_snapshot_was_sent(sending):
    cluster, leader, away = sending
    leader.engine.report_snapshot(away, is_sent=True)
    cluster.tick()
    assert log_bytes(leader) > LIMIT
    cluster.clock.advance(30)
    cluster.tick()
    assert log_bytes(leader) <= LIMIT


def test_max_raft_log_bytes_below_max_request_bytes_is_rejected():
    Config(max_raft_log_bytes=1_000, max_request_bytes=1_000)
    with pytest.raises(ConfigError, match="less than the largest request"):
        Config(max_raft_log_bytes=999, max_request_bytes=1_000)


def test_inspect_predicts_when_the_byte_limit_will_drop_an_entry():
    with (
        Server(max_raft_log_bytes=LIMIT, max_request_bytes=LIMIT) as server,
        ApiClient(server.endpoint) as client,
    ):
        for key in [b"other"] * 20 + [b"k"] + [b"other"] * 3:
            client.put(key, bytes(10_000))
        assert server.inspect("k").holders[0].freed_by.endswith("about 6 writes")
        for _ in range(6):
            assert server.inspect("k").raft_log.entries
            client.put(b"other", bytes(10_000))
        assert not server.inspect("k").raft_log.entries
