"""The ledger adds up, and attributes only what the evidence supports."""

import json
import re
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import miniet
from miniet.cli.predict import _Captured
from miniet.common.units import MIB
from miniet.diagnosis.doctor.ledger import ledger_of
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.memory.parts import Part
from miniet.report import text
from tests.support.samples import SAMPLES, needs_samples
from tests.unit.diagnosis.doctor.members import (
    METRICS,
    causes,
    first,
    on_host,
    profiled,
    read,
    scraped,
)

SIZES = dict.fromkeys(("live", "freed", "released", "db", "rss"), st.integers(1, 9000))
COUNTS = dict.fromkeys(METRICS, st.sampled_from([0, 1, 300, 10**5, 10**8]))
ETCD = "go.etcd.io/etcd/server/v3/"


@pytest.mark.extended
@settings(max_examples=150)
@given(
    st.sampled_from(["3.3.10", "3.4.3", "3.5.14", "3.6.4", "3.7.1"]),
    st.fixed_dictionaries({}, optional=SIZES | COUNTS),
)
def test_memory_breakdown_sums_to_rss_and_the_advised_limit_is_at_least_the_peak(
    version, values
):
    evidence = on_host(scraped(version, **values))
    diagnosis = miniet.diagnose(evidence)
    ledger = diagnosis.ledger
    assert ledger.total_bytes == ledger.resident_bytes <= ledger.peak_bytes
    assert len({entry.part for entry in ledger.entries}) == len(ledger.entries)
    assert "unexplained" in text.write(doctor_page(evidence.capture, diagnosis))
    assert json.loads(json.dumps(diagnosis.to_json()))["ledger"]["entries"]
    if not diagnosis.limits:
        reasons = ("of which too few were measured", "the sizes of the values")
        reasons += ("the raft log flags", "the write rate")
        assert any(reason in diagnosis.notes[0] for reason in reasons)
        return
    assert diagnosis.limits[0].limit_bytes >= ledger.peak_bytes
    for limit in (diagnosis.observed_limit, diagnosis.limits[0]):
        assert sum(limit.terms.values()) == limit.limit_bytes
        assert all(n > 0 or (term, n) == ("peak", 0) for term, n in limit.terms.items())
    assert diagnosis.observed_limit.limit_bytes <= diagnosis.limits[0].limit_bytes


@pytest.mark.extended
@needs_samples
def test_healthy_kubernetes_scrapes_have_no_finding():
    paths = sorted(SAMPLES.glob("metrics/*k8s*"))
    assert paths
    assert not [path.name for path in paths if miniet.diagnose(path).findings]


def test_unexplained_heap_produces_a_finding_with_a_pprof_command():
    evidence = scraped(live=500)
    assert ledger_of(evidence).size(Part.UNEXPLAINED) > 490 * MIB
    assert causes(evidence) == [("unexplained", "certain")]
    assert "/debug/pprof/heap" in first(evidence).command


def test_non_heap_memory_beyond_the_db_file_size_is_unexplained():
    assert causes(scraped(rss=1000)) == [("unexplained", "certain")]


def test_heap_is_reported_as_unexplained_if_several_causes_are_possible():
    evidence = scraped(live=500, puts=10**7, dropped=10**7, wal=1 << 33, sent=1 << 33)
    assert dict(causes(evidence)) == {
        "large-ranges": "possible",
        "raft-log": "possible",
        "unexplained": "certain",
    }
    diagnosis = miniet.diagnose(evidence)
    assert all(f.command.startswith("curl ") for f in diagnosis.findings)
    page = text.write(doctor_page(evidence.capture, diagnosis))
    [title] = re.findall(r"^\d\. (.*)\n-", page, re.M)
    assert title.endswith("are unexplained")
    assert page.count("curl ") == 1


def test_events_shared_by_stalled_watchers_are_counted_once():
    written = {"puts": 400, "keys": 400, "put_bytes": 20 * MIB}
    evidence = scraped(live=36, watchers=50, slow=50, pending=50 * 128, **written)
    assert ledger_of(evidence).size(Part.WATCH_BACKLOG) // MIB == 6
    assert causes(evidence) == [("slow-watchers", "likely")]


def test_finding_thresholds_scale_with_the_process_size():
    assert causes(scraped(live=60, watchers=100_000)) == [("watchers", "certain")]
    assert not causes(scraped(live=60, watchers=100_000, db=1500))


def test_doctor_reports_missing_evidence_if_given_only_a_config_file():
    diagnosis = miniet.diagnose(read("name: a\ndata-dir: /a\nsnapshot-count: 10000\n"))
    assert [finding.kind for finding in diagnosis.findings] == ["no-evidence"]
    assert not diagnosis.limits
    assert not diagnosis.ledger.entries


@pytest.mark.parametrize(
    ("kind", "frames"),
    [
        ("large-ranges", ["x/grpc.encode", "x/grpc.(*Server).sendResponse"]),
        ("slow-watchers", ["x/grpc.encode", "x/v3rpc.(*serverWatchStream).sendLoop"]),
        ("auth-tokens", [f"{ETCD}auth.(*tokenSimple).assignSimpleTokenToUser"]),
        ("v2-store", ["x/raftpb.(*Snapshot).Unmarshal", f"{ETCD}snap.Read"]),
        ("deleted-keys", [f"{ETCD}mvcc.(*keyIndex).put"]),
        ("distributed-tracing", ["go.opentelemetry.io/otel/sdk/trace.newSpan"]),
        ("unexplained", ["example.com/unknown.New"]),
    ],
)
def test_heap_profile_determines_the_cause(kind, frames):
    assert first(profiled(scraped(live=300), 295, *frames)).kind == kind


@pytest.mark.parametrize("sources", [(), (None,)])
def test_diagnose_raises_type_error_for_arguments_that_are_not_evidence_sources(
    sources,
):
    with pytest.raises(TypeError):
        miniet.diagnose(*sources)


def test_heap_memory_missing_from_the_heap_profile_is_reported_as_unexplained():
    evidence = profiled(scraped(live=500), 3, f"{ETCD}mvcc.(*keyIndex).put")
    assert causes(evidence) == [("unexplained", "certain")]


def test_heap_at_gomemlimit_is_not_counted_as_garbage():
    evidence = scraped(live=500)
    capture = replace(evidence.capture, flags={"GOMEMLIMIT": "1050MiB"})
    assert ledger_of(evidence).size(Part.GARBAGE) == 250 * MIB
    assert ledger_of(replace(evidence, capture=capture)).size(Part.GARBAGE) == 0


def test_spike_that_was_returned_to_the_os_is_still_reported():
    assert first(scraped(released=900)).title.startswith("Memory spiked by")


def test_doctor_suggests_the_wal_dir_option_if_the_data_directory_has_no_wal(tmp_path):
    with miniet.Server(data_dir=tmp_path / "data"):
        pass
    wal = (tmp_path / "data/member/wal").rename(tmp_path / "wal")
    assert "--wal-dir" in first(tmp_path / "data").steps[0].text
    assert not miniet.diagnose(tmp_path / "data", wal_dir=wal).findings


def test_few_batched_events_on_a_busy_member_are_not_a_watch_backlog():
    busy = {"events": 10**8, "responses": 99 * 10**6, "sent": 1 << 36}
    assert causes(scraped(live=500, **busy)) == [("unexplained", "certain")]


def test_predict_command_advises_no_memory_limit_below_the_observed_peak():
    evidence = on_host(scraped(freed=900))
    subject = _Captured.of(evidence, "a server", None, {"GOGC": "50"}, None)
    assert not subject.why_no_limit()
    assert subject.limits(1, None)[0].limit_bytes > 950 * MIB


@pytest.mark.parametrize(
    ("logged", "kinds"), [("82 MB", {"v2-store"}), ("7.1 kB", {"raft-log"})]
)
def test_startup_log_shows_the_size_of_the_v2_store(logged, kinds):
    log = read(
        '{"level":"info","ts":"2025-03-01T04:00:00Z","caller":"etcdserver/server.go:513",'
        f'"msg":"recovered v2 store from snapshot","snapshot-size":"{logged}"}}\n'
    ).log
    evidence = scraped("3.5.33", live=165, revision=11_000)
    assert "unexplained" in dict(causes(evidence))
    assert dict(causes(replace(evidence, log=log))).keys() - {"unexplained"} == kinds
