"""The truncation rule and its users, compared with an engine and with real etcds."""

import re

import pytest

from miniet.client import EtcdClient
from miniet.memory.predict import profile_of
from miniet.memory.predict.planned_member import PlannedMember
from miniet.memory.predict.raft_log import LogLength
from miniet.probe.raft_log import LogRule
from miniet.releases import CURRENT, LogPosition, release_of
from tests.support.binaries import find_binary
from tests.support.engine_rig import EngineRig
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

LAST_INDEX = 520
FLAGS = pytest.mark.parametrize(
    ("version", "snapshot_count", "catchup_entries"),
    [
        ("3.5", 12, 3),
        ("3.5", 150, 200),
        ("3.6", 12, 3),
        ("3.6", 100, 1),
        ("3.6", 150, 20),
        ("3.6", 10_000, 150),
    ],
)


@pytest.mark.extended
@FLAGS
def test_every_prediction_of_raft_log_truncation_agrees_with_the_engine(
    version, snapshot_count, catchup_entries
):
    release = release_of(version)
    rule = release.truncation(snapshot_count, catchup_entries)
    flags = {
        "snapshot-count": str(snapshot_count),
        "snapshot-catchup-entries": str(catchup_entries),
    }
    rig = EngineRig(
        snapshot_count=snapshot_count,
        memory_snapshot_count=release.memory_snapshot_count,
        catchup_entries=catchup_entries,
    ).started()
    plan = PlannedMember(
        profile_of(version), snapshot_count=snapshot_count, catch_up=catchup_entries
    )
    announced, first_indexes, longest = [], {}, 0
    while rig.engine.applied_index < LAST_INDEX:
        rig.put(b"key")
        now = rig.engine.statistics()
        log, applied = now.raft.storage, rig.engine.applied_index
        position = LogPosition(applied, log.snapshot_index, now.snapshot_index)
        assert rule.advance(LogPosition(), applied) == position

        missing = applied - plan.counts().raft_last_index
        plan.put(max(0, missing), keys=1, key_bytes=3, value_bytes=1)
        assert plan.counts().raft_first_index == log.first_index

        read = LogRule(release=release, flags=flags).start(
            0, now.snapshot_index, applied
        )
        assert read.first_index == log.first_index

        entries = (log.first_index, applied)
        announced += [(index, rule.dropped_at(index, position)) for index in entries]
        first_indexes[applied] = log.first_index
        longest = max(longest, log.entry_count)
    assert LogLength.of(release, flags).longest == longest
    for index, dropped_at in announced:
        if dropped_at <= LAST_INDEX:
            assert first_indexes[dropped_at - 1] <= index < first_indexes[dropped_at]


@pytest.mark.etcd
@pytest.mark.extended
@pytest.mark.parametrize(
    ("version", "snapshot_count"), [("3.6", 12), *((each, 150) for each in CURRENT)]
)
def test_real_etcd_truncates_its_raft_log_at_the_predicted_indexes(
    version, snapshot_count, tmp_path
):
    if not (binary := find_binary("etcd", version)):
        pytest.skip(f"needs etcd {version}")
    release = release_of(version)
    flags = [f"--snapshot-count={snapshot_count}", "--log-level=debug", "--logger=zap"]
    if release.catch_up_flag:
        flags.append(f"--{release.catch_up_flag}=3")
    rule = release.truncation(snapshot_count, 3 if release.catch_up_flag else None)
    # Without the flag, only a long run drops more than the first entry.
    last_index = rule.catchup_entries + 500
    etcd = RealEtcd(tmp_path / "data", *flags, "--unsafe-no-fsync", binary=binary)

    def logged():
        found = re.findall(r'"compact-index":(\d+)', etcd.log_path.read_text())
        return set(map(int, found))

    expected, at = set(), LogPosition()
    with etcd, EtcdClient(etcd.client_url) as client:
        while (index := rule.next_snapshot(at)) <= last_index:
            for _ in range(index - client.status().raftIndex):
                client.put("key", "value")
            at = rule.advance(at, index)
            expected.add(rule.first_kept(index) - 1)
            # Before 3.6, a snapshot runs in the background, and the next can pass it.
            wait_until(lambda: expected <= logged(), "the log is truncated")
    assert len(expected) > 2
    assert logged() == expected
