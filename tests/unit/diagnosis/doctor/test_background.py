"""Small entries that put no key neither unlock a limit nor lower it."""

import json
from dataclasses import replace

import pytest

import miniet
from miniet.diagnosis.doctor.causes import _writes
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence.disk.stored import read_wal
from miniet.diagnosis.evidence.logfiles.digest import read_log
from miniet.memory.predict.limit import Term
from miniet.pb.raft_internal_pb2 import InternalRaftRequest
from miniet.raft import Entry
from tests.support.ablation.background import KINDS, NOT_DRAWN
from tests.unit.diagnosis.doctor.members import (
    STARTED_S,
    configured,
    on_host,
    page,
    scraped,
    with_default_flags,
)
from tests.unit.diagnosis.doctor.test_claims import limited
from tests.unit.diagnosis.doctor.test_entry_count import APPLIES, RECEIVED
from tests.unit.diagnosis.doctor.test_restarts import KUBEADM_LOG
from tests.unit.wal.logs import write_log

SIZE = 10_000
FULL_LOG = 105_000 * SIZE
OTHERS = {
    "probes": [f'{APPLIES}{{op="Alarm"}}'],
    "failed txns": [f'{APPLIES}{{op="Txn"}}'],
    "rejected puts": [f'{APPLIES}{{op="Put",success="false"}}'],
    "deletes of nothing": [f'{APPLIES}{{op="DeleteRange"}}', "etcd_mvcc_delete_total"],
}
"""The series that each kind of entry raises."""
PUT = {"key": b"k", "value": bytes(SIZE)}
KEY = {"key": b"k"}
COMPARE = {"key": b"k", "version": 1}


def member(writes, kind, others, *, before=300, keys=1, **more):
    """Return a scrape after `writes` txns and `others` entries of a kind."""
    series = dict.fromkeys(OTHERS[kind], others) | {
        f'{APPLIES}{{op="Txn",success="true"}}': writes,
        "etcd_mvcc_txn_total": writes * (keys > 1),
    }
    evidence = scraped(
        "3.5.33",
        puts=writes * keys,
        put_bytes=writes * SIZE,
        **dict.fromkeys(("wal", "received"), writes * SIZE + others * 100),
        revision=before + writes + 1,
        entries=before + writes + others,
        uptime_s=7200,
        series=series | more,
    )
    return with_default_flags(evidence)


def revoked(lease_count, key_count):
    """Return the series after leases with several keys each have ended."""
    return {
        "etcd_debugging_lease_revoked_total": lease_count,
        "etcd_mvcc_txn_total": lease_count,
        "etcd_mvcc_delete_total": key_count,
    }


def guarded(*puts):
    operations = [{"request_put": put} for put in puts]
    return {"txn": {"compare": [COMPARE], "success": operations}}


def full_log_bytes(evidence):
    [limit] = miniet.diagnose(on_host(evidence)).limits
    return pytest.approx(limit.terms[Term.RAFT_LOG], rel=0.15)


def wal_of(folder, requests):
    data = (InternalRaftRequest(**each).SerializeToString() for each in requests)
    log = [Entry(term=1, index=n, data=each) for n, each in enumerate(data, 1)]
    write_log(folder / "wal", [log])
    return read_wal(folder / "wal", folder, 1)


def test_entry_generator_covers_every_raft_request_kind():
    assert {*KINDS, *NOT_DRAWN} == set(InternalRaftRequest.DESCRIPTOR.fields_by_name)


@pytest.mark.parametrize("kind", OTHERS)
@pytest.mark.parametrize(
    ("writes", "keys", "others"), [(0, 1, 400_000), (99, 1, 105), (20, 128, 3000)]
)
def test_no_memory_limit_is_advised_until_100_of_the_raft_entries_are_writes(
    writes, keys, kind, others
):
    diagnosis = miniet.diagnose(on_host(member(writes, kind, others, keys=keys)))
    assert not diagnosis.limits
    assert "try again after 100 writes" in diagnosis.notes[0]


@pytest.mark.parametrize("kind", OTHERS)
@pytest.mark.parametrize(("before", "keys"), [(0, 1), (0, 20), (300, 1)])
def test_worst_case_memory_limit_assumes_a_raft_log_full_of_writes(before, keys, kind):
    assert full_log_bytes(member(100, kind, 3000, before=before, keys=keys)) == FULL_LOG


@pytest.mark.parametrize(("share", "expected"), [(0.7, SIZE), (0.1, SIZE // 10)])
def test_raft_log_estimate_uses_the_mean_write_size_unless_the_log_is_much_smaller(
    share, expected
):
    facts = Facts(member(300_000, "probes", 0, before=0))
    assert facts.undiluted_bytes(round(share * SIZE * facts.log_count)) == expected


def test_estimate_from_two_scrapes_assumes_that_writes_will_fill_the_raft_log():
    old, new = (Facts(member(n, "probes", 9 * n)) for n in (100, 5000))
    assert _writes(old, new, least=0).full_log_bytes == FULL_LOG


def test_report_mentions_raft_log_flags_even_if_most_entries_are_health_probes():
    sizes = dict.fromkeys(("put_bytes", "wal", "received"), 300 * 50_000)
    evidence = configured(
        on_host(scraped(puts=300, entries=9000, **sizes)), KUBEADM_LOG
    )
    assert "depends on the raft log flags" in page(evidence)


def test_report_warns_that_writes_would_enlarge_a_raft_log_full_of_health_probes():
    evidence = limited(on_host(member(100, "probes", 200_000, before=0)), 48)
    assert "would enlarge the raft log" in page(evidence, is_brief=True)


@pytest.mark.parametrize("reads", [2, 5])
def test_failed_txns_with_several_reads_do_not_count_as_writes_after_a_restart(reads):
    ranges = 100 + 3000 * reads  # clients sent 100 of them as Range calls
    series = {"etcd_mvcc_txn_total": 3010, "etcd_mvcc_range_total": ranges}
    evidence = member(10, "failed txns", 3000, before=20_000, keys=128, **series)
    assert Facts(evidence).write_count_min == 10


def with_log(evidence, revisions, *, age_s=0):
    """Add a startup at index 300, and the revision of each restore of the store."""
    records = [
        {"msg": "starting an etcd server"},
        {"msg": "restarting local member", "commit-index": 300},
        *({"msg": "kvstore restored", "current-rev": each} for each in revisions),
    ]
    head = {"ts": STARTED_S + 1 - age_s, "caller": "etcdserver/server.go:1"}
    [part] = read_log((json.dumps(head | each) for each in records), "etcd.log")
    return replace(evidence, log=part.log)


@pytest.mark.parametrize("revisions", [[301], [301, 9000]])
def test_doctor_derives_the_number_of_writes_from_the_revision_logged_at_startup(
    revisions,
):
    evidence = member(100, "failed txns", 3000, keys=20, **{RECEIVED: 0})
    assert Facts(evidence).write_count_max > 100
    logged = Facts(with_log(evidence, revisions))
    assert logged.write_count_min == logged.write_count_max == 100
    assert Facts(with_log(evidence, revisions, age_s=900)).write_count_max > 100


def test_revisions_created_by_deletes_are_not_counted_as_writes():
    series = {RECEIVED: 0, "etcd_mvcc_delete_total": 200}
    evidence = member(20, "failed txns", 3000, keys=20, **series)
    assert Facts(with_log(evidence, [101])).write_count_min == 20


def test_memory_limit_is_still_advised_after_leases_have_expired():
    evidence = member(200, "failed txns", 50, **revoked(50, key_count=150))
    assert full_log_bytes(evidence) == FULL_LOG


def test_wal_or_server_log_distinguishes_read_only_txns_from_batches(tmp_path):
    series = {
        'grpc_server_started_total{grpc_method="Txn"}': 300,
        "etcd_mvcc_range_total": 450,
        "etcd_mvcc_txn_total": 50,
        RECEIVED: 0,
    }
    evidence = member(200, "failed txns", 50, **series)
    assert Facts(evidence).write_count_min < 100
    assert Facts(with_log(evidence, [301])).write_count_min == 200
    wal = wal_of(tmp_path, [guarded(PUT)] * 250)
    assert full_log_bytes(replace(evidence, wal=wal)) == FULL_LOG


def test_one_txn_with_many_puts_barely_lowers_the_estimated_number_of_writes(tmp_path):
    evidence = member(5000, "failed txns", 50, **revoked(100, key_count=900))
    wal = wal_of(tmp_path, [guarded({"key": b"k"})] * 5049 + [guarded(*[PUT] * 100)])
    assert Facts(replace(evidence, wal=wal)).write_count_min == 5000 - 127


@pytest.mark.parametrize("delete_count", [0, 60])
def test_wal_shows_whether_txns_or_leases_deleted_the_keys(tmp_path, delete_count):
    series = revoked(10, key_count=200) | {RECEIVED: 0}
    evidence = member(100, "failed txns", delete_count, keys=2, **series)
    delete = {"txn": {"success": [{"request_delete_range": {"key": b"k"}}]}}
    requests = [guarded({"key": b"k"})] * 99 + [guarded(*[PUT] * 100)]
    wal = wal_of(tmp_path, requests + [delete] * delete_count)
    evidence = with_log(replace(evidence, wal=wal), [301 - 10 - delete_count])
    assert Facts(evidence).write_count_min == 100


@pytest.mark.parametrize(
    "evidence",
    [member(0, "deletes of nothing", 400), member(9, "probes", 400, keys=99)],
)
def test_doctor_detects_a_restart_even_if_some_raft_entries_are_not_writes(evidence):
    assert Facts(evidence).is_restarted


@pytest.mark.parametrize(
    ("request_", "counts"),
    [
        ({"put": KEY}, (1, 0, 0)),
        ({"put": PUT}, (1, 0, 1)),
        (
            {"txn": {"success": [{"request_range": {}}, {"request_put": KEY}]}},
            (1, 0, 0),
        ),
        ({"txn": {"compare": [COMPARE], "failure": [{"request_put": KEY}]}}, (1, 1, 0)),
        ({"txn": {"compare": [PUT], "success": [{"request_put": KEY}]}}, (1, 1, 1)),
        ({"txn": {"success": [{"request_delete_range": KEY}]}}, (0, 0, 0)),
        ({"txn": {"success": [{"request_delete_range": KEY}] * 50}}, (1, 1, 1)),
        ({"lease_grant": {"TTL": 5}}, (0, 0, 0)),
        ({"header": {"username": "u" * 64, "ID": 1 << 63}, "alarm": {}}, (0, 0, 0)),
    ],
)
def test_wal_scan_counts_how_many_entries_are_writes_and_of_which_kind(
    tmp_path, request_, counts
):
    writes = wal_of(tmp_path, [request_]).writes
    assert (writes.count, writes.conditional_count, writes.large_count) == counts


@pytest.mark.parametrize("kind", ["probes", "failed txns"])
@pytest.mark.parametrize("writes", [20, 100])
def test_writes_from_before_a_restart_are_found_in_the_wal(tmp_path, writes, kind):
    failed = {"compare": [COMPARE], "success": [{"request_put": {"key": b"k"}}]}
    other = {"alarm": {}} if kind == "probes" else {"txn": failed}
    wal = wal_of(tmp_path, [{"put": PUT}] * writes + [other] * 600)
    evidence = replace(member(0, kind, 600), wal=wal)
    if writes < 100 or kind == "failed txns":
        assert not miniet.diagnose(on_host(evidence)).limits
    else:
        assert full_log_bytes(evidence) == FULL_LOG


def test_average_entry_size_ignores_health_probes_before_and_after_the_writes(
    tmp_path,
):
    probes = [{"alarm": {}}] * 600
    wal = wal_of(tmp_path, [*probes, *[{"put": PUT}] * 100, *probes])
    assert min(wal.sustained_entry_bytes) > SIZE


@pytest.mark.parametrize(("pauses", "expected"), [(1, SIZE), (5, SIZE * 3 // 500)])
def test_idle_periods_lower_the_estimated_raft_entry_size_only_if_they_recur(
    tmp_path, pauses, expected
):
    """Pauses that recur are the load: such a log fills with small entries."""
    put, probe = {"put": {"key": b"k", "value": bytes(SIZE)}}, {"alarm": {}}
    wal = wal_of(tmp_path, [put] * 400 + ([probe] * 300 + [put]) * pauses)
    assert wal.sustained_entry_bytes[-1] == pytest.approx(expected, rel=0.1)
