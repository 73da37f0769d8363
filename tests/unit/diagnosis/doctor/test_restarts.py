"""Advice for a member that has just restarted, or that restarts to apply it."""

import json
from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Severity
from miniet.diagnosis.doctor.findings.container import page_cache
from miniet.diagnosis.doctor.remedies import apply, change_settings, regular_compaction
from miniet.memory.predict.limit import Term
from miniet.probe.heap_profile import HeapProfile, HeapStack
from tests.unit.diagnosis.doctor.members import (
    causes,
    configured,
    first,
    on_host,
    page,
    read,
    scraped,
)
from tests.unit.diagnosis.doctor.test_clients import ENCODED
from tests.unit.diagnosis.doctor.test_container import contained
from tests.unit.diagnosis.doctor.test_setting_values import SCRAPE, collected

KUBEADM_LOG = {"snapshot-count": "10000"}
SHORT_LOG = {"snapshot-count": "1000", "snapshot-catchup-entries": "1000"}


def written(count, each, *, before=0, flags=KUBEADM_LOG, **values):
    """Return a member that had `before` writes in an earlier process."""
    sizes = dict.fromkeys(("put_bytes", "wal", "received"), count * each)
    values = {"live": 8 + count * each // MIB, "uptime_s": 3600} | values
    revisions = {"revision": before + count + 1, "compacted": before}
    evidence = scraped("3.5.33", keys=50, puts=count, **revisions, **sizes, **values)
    return configured(evidence, flags)


@pytest.mark.parametrize("before", [0, 600, 9_000, 54_321])
@pytest.mark.parametrize("count", [0, 20, 99, 100, 900])
def test_memory_limit_is_advised_only_after_100_writes_and_covers_a_full_raft_log(
    count, before
):
    diagnosis = miniet.diagnose(on_host(written(count, 30_000, before=before)))
    if count >= 100:
        assert diagnosis.limits[0].terms[Term.RAFT_LOG] >= 15_000 * 30_000
    else:
        assert not diagnosis.limits
        assert diagnosis.observed_limit is diagnosis.limit_after_remedies is None
        assert "try again after 100 writes" in diagnosis.notes[0]


def test_no_memory_limit_is_advised_from_few_large_writes_just_after_a_restart():
    assert miniet.diagnose(on_host(written(40, MIB, before=600))).limits
    assert "may not have resumed" in page(
        on_host(written(40, MIB, before=600, uptime_s=20))
    )


def test_raft_log_replayed_from_before_a_flag_change_is_reported_as_temporary():
    evidence = written(18, 1000, before=7400, flags=SHORT_LOG, live=90)
    assert causes(evidence) == [("raft-log", "likely")]
    assert first(evidence).severity is Severity.PASSES


@pytest.mark.parametrize("each", [30_000, 40_000])
def test_raft_log_near_the_advised_length_is_not_reported_again(each):
    assert "raft-log" not in dict(causes(written(1900, each, flags=SHORT_LOG)))


def test_advice_explains_that_memory_falls_only_after_a_second_restart():
    assert "after a second restart" in page(
        on_host(written(1900, 90_000)), is_brief=True
    )
    assert "second restart" not in page(on_host(written(1900, 1000)))


@pytest.mark.parametrize("is_brief", [True, False])
@pytest.mark.parametrize(
    ("changes", "is_explained"),
    [
        ({}, True),
        ({"released": 0}, False),
        ({"before": 0}, False),
        ({"flags": KUBEADM_LOG}, False),
    ],
)
def test_report_advises_another_restart_if_the_peak_came_from_the_old_wal(
    changes, is_explained, is_brief
):
    values = {"before": 7400, "flags": SHORT_LOG, "released": 200} | changes
    evidence = on_host(written(2500, 1000, **values))
    assert not causes(evidence)
    assert ("restart once more" in page(evidence, is_brief=is_brief)) == is_explained


def test_doctor_does_not_mistake_failed_txns_for_entries_replayed_from_the_wal():
    puts = {'grpc_server_started_total{grpc_method="Put"}': 2500}
    values = {"txns": 2500, "series": puts, "snapshots": 5, "freed": 400}
    spike = first(written(2500, 1000, before=7400, flags=SHORT_LOG, **values))
    assert spike.kind == "freed-heap"
    assert not any(step.restarts for step in spike.steps)


def test_finding_mentions_that_the_current_flags_already_shorten_the_raft_log():
    finding = first(written(1900, 90_000, flags=SHORT_LOG))
    assert finding.flags
    assert "already shorten the log" in finding.evidence[0]
    assert "already shorten" not in page(written(1900, 90_000))


@pytest.mark.parametrize(
    ("changes", "limit", "is_reported"),
    [
        ({}, 8000, False),
        ({}, 800, True),
        ({"before": 0}, 8000, True),
        ({"uptime_s": 86_400}, 8000, True),
        ({"db": 400, "rss": 60}, 8000, True),
        ({"db": 150}, 8000, False),
    ],
)
def test_wal_page_cache_after_a_restart_is_not_reported(changes, limit, is_reported):
    member = written(200, 1000, **{"before": 7400, "uptime_s": 60} | changes)
    evidence = contained(member, usage=900, inactive_file=200, limit=limit)
    case = Case(evidence)
    assert bool(page_cache(case)) == is_reported


@pytest.mark.parametrize(
    ("flags", "keys", "each", "uptime_s", "is_suspected"),
    [
        (SHORT_LOG, 12_000, 2_000, 60, False),
        (KUBEADM_LOG, 12_000, 2_000, 60, True),
        (SHORT_LOG, 1_000, 2_000, 60, True),
        (SHORT_LOG, 12_000, 500_000, 60, True),
        (SHORT_LOG, 12_000, 2_000, 86_400, True),
    ],
)
def test_counters_reset_by_a_restart_are_not_mistaken_for_uncompacted_history(
    flags, keys, each, uptime_s, is_suspected
):
    values = dict.fromkeys(("put_bytes", "wal", "received"), 20 * each)
    values |= {"revision": 21_500, "compacted": 20_000, "uptime_s": uptime_s}
    evidence = configured(scraped(db=200, keys=keys, puts=20, **values), flags)
    diagnosis = miniet.diagnose(evidence)
    assert ("history" in [each.kind for each in diagnosis.findings]) == is_suspected
    assert ("history" in dict(diagnosis.not_judged)) != is_suspected


@pytest.mark.parametrize(("snapshots", "is_first_startup"), [(9, True), (3, False)])
@pytest.mark.parametrize("uptime_s", [60, 86_400])
@pytest.mark.parametrize("heap", ["freed", "released"])
def test_wal_replay_is_a_suspected_cause_of_a_spike_after_lowering_raft_log_flags(
    snapshots, is_first_startup, uptime_s, heap
):
    values = {"before": 7400, "flags": SHORT_LOG, "snapshots": snapshots}
    evidence = written(2500, 1000, **values | {"uptime_s": uptime_s, heap: 400})
    assert causes(evidence) == [("freed-heap", "likely")]
    assert any(step.restarts for step in first(evidence).steps) == is_first_startup
    assert "the WAL's replay" in page(evidence)
    assert ("a lower limit yet" in page(evidence)) == is_first_startup


@pytest.mark.parametrize(
    ("snapshots", "sent_mib", "kinds"),
    [(38, 30, ["freed-heap"]), (38, 300, ["large-ranges"]), (25, 30, ["large-ranges"])],
)
def test_ranges_are_blamed_for_a_restart_spike_only_if_responses_are_large(
    snapshots, sent_mib, kinds
):
    """2,500 writes explain 25 raft snapshots; the others come from the WAL's replay."""
    flags = {"snapshot-count": "100", "snapshot-catchup-entries": "50"}
    values = {
        "live": 16,
        "released": 400,
        "sent": sent_mib * MIB,
        "snapshots": snapshots,
    }
    evidence = written(2500, 40_000, before=7400, flags=flags, **values)
    stacks = [
        HeapStack(frames=[frame], allocated_bytes=mib * MIB, allocated_count=count)
        for frame, mib, count in [
            (ENCODED, sent_mib, sent_mib // 5),
            ("mvcc.(*storeTxnRead).rangeKeys", 300, 1_000_000),
        ]
    ]
    evidence = replace(evidence, heap=HeapProfile(stacks=stacks, has_in_use=False))
    assert [kind for kind, _ in causes(evidence)] == kinds


@pytest.mark.parametrize(
    ("version", "mode", "is_ignored"),
    [
        ("3.4.23", "", True),
        ("3.5.33", "", True),
        ("3.5.33", "auto-compaction-mode: periodic", False),
        ("3.6.14", "", False),
    ],
)
def test_doctor_advises_a_compaction_mode_if_a_config_file_lacks_one_before_3_6(
    tmp_path, version, mode, is_ignored
):
    file = f'snapshot-count: 10000\nauto-compaction-retention: "1"\n{mode}'
    evidence = collected(tmp_path, SCRAPE.replace("3.6.14", version), file)
    case = Case(evidence)
    [step] = apply(case, regular_compaction(case))
    assert ('auto-compaction-mode: "periodic"' in step.text) == is_ignored
    assert ("ignores the retention" in step.precondition) == is_ignored
    assert ("keeps 60 min" in step.text) != is_ignored


def pod(*, status=True, **annotations):
    container = {"name": "etcd", "command": ["etcd", "--snapshot-count=10000"]}
    return {
        "kind": "Pod",
        "metadata": {"name": "etcd-0", "annotations": annotations},
        "spec": {"containers": [container]},
        "status": {"phase": "Running"} if status else {},
    }


@pytest.mark.parametrize(
    ("document", "place"),
    [
        (
            pod(**{"kubeadm.kubernetes.io/etcd.advertise-client-urls": "http://a:1"}),
            "/etc/kubernetes/manifests/etcd.yaml",
        ),
        (pod(), "that creates the pod"),
        (pod(status=False), "evidence.txt"),
        (
            [{"Path": "etcd", "Args": ["--snapshot-count=10000"], "HostConfig": {}}],
            "that creates the container",
        ),
    ],
)
def test_advice_says_where_to_change_settings_so_that_a_restart_applies_them(
    document, place
):
    evidence = read(json.dumps(document))
    case = Case(evidence)
    steps = change_settings(case, {"snapshot-count": 100, "GOGC": 50})
    assert [place in step.place for step in steps] == [True, True]
