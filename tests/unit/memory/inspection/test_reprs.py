"""Structures print their contents in a bounded line, whatever their size."""

import pytest

import miniet
from miniet.clock import ManualClock
from miniet.lease import Lessor
from miniet.mvcc import TreeIndex
from miniet.raft import Entry, MemoryStorage


def test_raft_log_repr_shows_sizes_instead_of_data():
    log = MemoryStorage()
    log.append([Entry(1, index, data=bytes(1 << 20)) for index in range(1, 6)])
    assert repr(log.entries(5, 6, 0)) == "[<Entry 5 term=1 1.0 MiB>]"
    assert repr(log) == (
        "<MemoryStorage 5.0 MiB snapshot=0: "
        "1 (1.0 MiB), 2 (1.0 MiB), 3 (1.0 MiB), +2 more>"
    )


def test_repr_of_a_key_with_many_revisions_shows_the_newest():
    index, key = TreeIndex(), b"\xff" + b"k" * 1_000
    for revision in range(2, 1_000):
        (index.put if revision % 100 else index.tombstone)(key, revision, 0)
    entry = index.entry(key)
    assert repr(entry).startswith(r"<KeyIndex \xffkkk")
    assert repr(entry).endswith("899 900(tombstone)] [+95 older 996 997 998 999]>")
    assert max(map(len, map(repr, [entry, index, *entry.generations()]))) < 220


def test_lessor_lists_leases_by_expiry():
    lessor = Lessor(ManualClock())
    lessor.promote(0)
    for lease_id, ttl_s in enumerate([50, 20, 40, 10, 30], 1):
        lessor.grant(lease_id, ttl_s)
    lessor.revoke(2)
    assert repr(lessor) == (
        "<Lessor primary keys=0: 0x4 in 10 s, 0x2 revoked, 0x5 in 30 s, +2 more>"
    )


@pytest.mark.extended
def test_capture_and_diagnosis_print_a_summary():
    with miniet.Server() as etcd:
        etcd.load({"a": "1", "b": "2"})
        capture = repr(etcd.capture("loaded"))
        with etcd.no_space():
            diagnosis = repr(miniet.diagnose(etcd.endpoint))
    assert capture.startswith(
        f"<Capture 'loaded' of miniet {miniet.__version__}: 2 keys"
    )
    assert "\n  no-space: The cluster rejects writes" in diagnosis
    assert len(capture) < 120
    assert len(diagnosis) < 400
