"""Servers with much live data, whose ordinary traffic adds up to many bytes."""

from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.pages.doctor_page import one_limit
from miniet.probe.heap_profile import HeapProfile, HeapStack, parse_text
from tests.unit.diagnosis.doctor.members import (
    causes,
    first,
    on_host,
    read,
    scraped,
    with_default_flags,
)

PAGINATING = {"live": 15, "db": 280, "keys": 24_000, "sent": 570 * MIB, "ranges": 1600}
RESTARTED = {"puts": 2000, "revision": 44_000, "compacted": 43_500, "compactions": 1}
SORT = (
    '{"level":"warn","ts":"2025-03-01T04:00:00Z","msg":"request stats",'
    '"caller":"v3rpc/interceptor.go:197","time spent":"7.4s","remote":"10.0.0.7:48390",'
    '"response type":"/etcdserverpb.KV/Range","response size":586,"request content":'
    r'"key:\"/jobs/\" range_end:\"/jobs0\" limit:1 '
    'sort_order:DESCEND sort_target:MOD "}'
)


def test_paginated_reads_are_not_blamed_for_a_bulk_load_peak():
    loaded = {"puts": 24_000, "put_bytes": 240 * MIB, "released": 160}
    assert causes(scraped(**PAGINATING, **loaded)) == []
    beyond_writes = loaded | {"released": 900}
    assert first(scraped(**PAGINATING, **beyond_writes)).kind == "large-ranges"


def test_startup_peak_is_not_reported_as_a_spike():
    diagnosis = miniet.diagnose(scraped(**PAGINATING, **RESTARTED, released=80))
    assert (diagnosis.findings, diagnosis.ledger.spike) == ([], None)


@pytest.mark.parametrize(("value_kib", "released"), [(10, 210), (40, 800)])
def test_paginated_reads_are_not_blamed_for_startup_garbage(value_kib, released):
    """With 80,000 values of 10 kB, etcd 3.5 had up to 219 MiB of heap on starting."""
    data = PAGINATING | RESTARTED | {"keys": 80_000, "db": 80 * value_kib}
    data["sent"] = 3000 * MIB
    diagnosis = miniet.diagnose(scraped(**data, released=released))
    assert (diagnosis.findings, diagnosis.ledger.spike.suspects[0].part) == (
        [],
        "index",
    )
    assert first(scraped(**data, released=4 * released)).kind == "large-ranges"


def test_advised_page_size_is_based_on_the_request_limit_not_the_total_key_count():
    page = SORT.replace("limit:1 sort_order:DESCEND sort_target:MOD", "limit:500")
    page = page.replace(":586", f':{6 * MIB},"response count":22528')
    evidence = scraped(**RESTARTED, db=300, keys=24_000, released=2000)
    finding = first(replace(evidence, log=read(f"{page}\n" * 30).log))
    assert "smaller pages (limit=50)" in finding.steps[0].text


def test_raft_log_is_only_a_possible_cause_if_replayed_entry_sizes_are_unknown():
    evidence = scraped("3.5.33", **RESTARTED, live=400, db=120, keys=4000)
    assert dict(causes(evidence))["raft-log"] == "possible"


def test_brief_report_notes_if_the_advised_limit_is_mostly_for_raft_log_growth():
    loaded = {"puts": 220, "put_bytes": 110 * MIB, "wal": 110 * MIB, "keys": 220}
    evidence = with_default_flags(
        on_host(scraped("3.5.33", **loaded, live=120, db=120))
    )
    diagnosis = replace(miniet.diagnose(evidence), limit_during_fixes=None)
    limit, text = one_limit(evidence.capture, diagnosis)
    so_far = diagnosis.observed_limit.limit_bytes
    assert limit > 20 * so_far
    assert f"So far, {so_far // MIB} MiB would have been enough, but more" in text


def test_sorted_range_is_reported_as_the_cause_despite_a_small_response():
    evidence = scraped(**RESTARTED, db=120, keys=4000, released=900)
    finding = first(replace(evidence, log=read(f"{SORT}\n" * 30).log))
    assert finding.kind == "large-ranges"
    assert "/jobs/ by 10.0.0.7 with a sort" in finding.evidence[0]
    assert "paginate" not in finding.steps[0].text


def test_memory_limit_after_fixing_slow_watchers_still_leaves_room_for_writes():
    backlog = {"pending": 500, "slow": 4, "puts": 20_000, "put_bytes": 200 * MIB}
    evidence = on_host(scraped(**backlog, live=60, freed=1500))
    diagnosis = miniet.diagnose(with_default_flags(evidence))
    assert diagnosis.limit_after_remedies.depends_on == ["slow-watchers"]
    assert diagnosis.limit_after_remedies.go_limit_bytes > 300 * MIB


@pytest.mark.parametrize(("version", "wal"), [("3.5.33", 200), ("3.6.14", 100)])
def test_written_bytes_are_counted_once_if_wal_and_network_metrics_both_show_them(
    version, wal
):
    evidence = scraped(version, wal=wal * MIB, received=100 * MIB)
    assert Facts(evidence).written_bytes == 100 * MIB


def test_many_small_responses_do_not_lower_the_estimated_size_of_large_ranges():
    frame = "#\t0x1\tetcdserverpb.(*RangeResponse).Marshal+0x1\tf.go:1\n"
    heap = parse_text(
        "heap profile: 0: 0 [2: 2] @ heap/1048576\n"
        f"0: 0 [900: 90000] @ 0x1\n{frame}\n0: 0 [2: {80 * MIB}] @ 0x1\n{frame}"
    )
    assert Facts(replace(scraped(), heap=heap)).concurrent_range_bytes == 40 * MIB


def test_defragmentation_spike_is_not_blamed_on_paginated_reads():
    data = PAGINATING | {"db": 100, "keys": 8000, "puts": 8000, "released": 330}
    assert first(scraped(**data)).kind == "large-ranges"
    diagnosis = miniet.diagnose(scraped(**data, defrags=1))
    assert not diagnosis.findings
    assert diagnosis.ledger.spike.suspects[0].part == "defragmentation"


def test_heap_profile_showing_small_responses_rules_out_large_ranges():
    evidence = scraped(**PAGINATING)
    page = HeapStack(
        frames=["etcdserverpb.(*RangeResponse).Marshal"],
        allocated_bytes=500 * MIB,
        allocated_count=500,
    )
    assert Facts(evidence).has_large_reads
    assert not Facts(replace(evidence, heap=HeapProfile(stacks=[page]))).has_large_reads


def test_ranges_remain_a_suspected_cause_of_a_spike_despite_watch_traffic():
    writes = {"puts": 6000, "put_bytes": 600 * MIB, "events": 6000, "responses": 6000}
    evidence = scraped(**writes, db=800, sent=1100 * MIB, released=900)
    suspects = miniet.diagnose(evidence).ledger.spike.suspects
    assert "ranges" in [suspect.part for suspect in suspects]


def test_diagnosis_notes_an_inactive_peer_in_the_metrics():
    text = 'etcd_server_has_leader 1\netcd_network_active_peers{Remote="ab"} 0\n'
    assert any("removed: ab." in note for note in miniet.diagnose(read(text)).notes)
