"""The doctor states only what it has checked, and its statements agree."""

import re
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.evidence import EvidenceError, collect
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import Cgroup, LogDigest, LogEvent, ProcessFacts
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.memory.parts import Method, Part
from miniet.memory.prefix_table import PrefixRow, PrefixTable
from miniet.memory.prefixes import PrefixCounts
from miniet.probe.traffic import FROM_WAL
from miniet.report import text
from tests.unit.diagnosis.doctor.members import (
    on_host,
    page,
    profiled,
    read,
    scraped,
    with_default_flags,
)
from tests.unit.diagnosis.doctor.test_bounds import FRAMES, leaks, scrapes
from tests.unit.diagnosis.evidence.texts import SCRAPE

LOG = FRAMES[Part.RAFT_LOG]
GOGC_OFF = {"go_gc_gogc_percent": 2.0**64, "go_gc_gomemlimit_bytes": 512 * MIB}
RANGES = {"live": 40, "db": 30, "sent": 400 * MIB, "ranges": 12, "released": 600}
WRITES = {"live": 100, "puts": 500, "keys": 5, "put_bytes": 90 * MIB}


def top(row, file=""):
    head = f"File: {file}\n" * bool(file)
    return f"{head}flat flat% sum% cum cum%\n60MB 100% 100% 60MB 100% {row}\n"


def entry(evidence, part):
    return miniet.diagnose(evidence).ledger.entry(part)


def with_capture(evidence, **fields):
    return replace(evidence, capture=replace(evidence.capture, **fields))


def limited(evidence, limit_mib, *, kill_mib=None, is_killed=False):
    configuration = replace(
        evidence.configuration,
        memory_limit_bytes=limit_mib and limit_mib * MIB,
        was_oom_killed=is_killed,
    )
    kill = LogEvent(kind="oom", value=(kill_mib or 0) * MIB)
    log = LogDigest(events=[kill], event_counts={"oom": 1}) if kill_mib else None
    return replace(evidence, configuration=configuration, log=log)


def test_report_without_findings_names_the_largest_component_and_key_prefix():
    counts = PrefixCounts(key_count=1000, value_bytes=190 * MIB)
    rows = [PrefixRow(prefix="/registry/reports/", counts=counts)]
    keys = replace(KeyTally().facts(), prefixes=PrefixTable(rows=rows, total=counts))
    assert (
        "No findings. Largest part of RSS: mapped backend, 83%. The largest prefix is "
        "/registry/reports/, with 190.0 MiB of data. Not checked, for lack of data: "
    ) in page(replace(scraped(db=190), keys=keys), is_brief=True)


@pytest.mark.parametrize(
    ("is_complete", "estimated"), [(False, ()), (True, ("value_bytes",))]
)
def test_report_names_no_prefix_that_only_a_sample_supports(is_complete, estimated):
    counts = PrefixCounts(key_count=1000, value_bytes=190 * MIB)
    rows = [PrefixRow(prefix="/registry/reports/", counts=counts)]
    table = PrefixTable(rows=rows, total=counts, estimated=estimated)
    keys = replace(KeyTally().facts(), prefixes=table, is_complete=is_complete)
    assert "/registry/" not in page(replace(scraped(db=190), keys=keys))


def test_unchecked_page_cache_is_a_note_and_other_unchecked_rules_stay_on_top():
    top, _, rest = page(scraped(), is_brief=True).partition(" RSS ")
    assert "Not checked, for lack of data: alarms" in top
    assert "page cache" not in top
    assert rest.endswith("Not checked, for lack of data: the page cache.")


def test_report_lists_uncompacted_history_as_not_checked_on_etcd_3_3():
    scrape = SCRAPE.replace("3.5.14", "3.3.10").replace("1.073741824e+09", "2.2e+08")
    for name in ("size_in_bytes", "size_in_use_in_bytes"):
        scrape += f"etcd_mvcc_db_total_{name} 1.8e+08\n"
    scrape += "go_memstats_heap_alloc_bytes 1e+07\ngo_memstats_next_gc_bytes 2e+07\n"
    assert re.search(r"No findings\. .* Not checked[^.]* history", page(read(scrape)))


def guessed_log(evidence, mib):
    counts = replace(evidence.capture.counts, raft_payload_bytes=mib * MIB)
    estimated = {**evidence.capture.estimated, "raft_payload_bytes": FROM_WAL}
    return with_capture(evidence, counts=counts, estimated=estimated)


def test_raft_log_with_a_guessed_first_index_is_marked_estimated():
    evidence = guessed_log(scraped(live=20, revision=10**6), 11)
    assert entry(evidence, Part.RAFT_LOG).method is Method.ESTIMATED


def test_heap_profile_overrides_a_guessed_raft_log_size():
    evidence = guessed_log(scraped(live=120, revision=10**6), 11)
    assert entry(profiled(evidence, 110, LOG), Part.RAFT_LOG).size_bytes == 110 * MIB


def test_raft_log_estimate_includes_writes_made_after_the_heap_profile():
    evidence = profiled(scraped(**WRITES | {"live": 70}), 45, LOG)
    assert entry(evidence, Part.RAFT_LOG).size_bytes >= 90 * MIB


def test_profile_overrides_a_raft_log_estimate_larger_than_the_heap():
    evidence = profiled(scraped(**WRITES | {"live": 15}), 5, LOG)
    assert entry(evidence, Part.RAFT_LOG).size_bytes == 5 * MIB


def test_profiled_size_is_labelled_as_sampled_and_garbage_is_labelled_as_estimated():
    evidence = profiled(scraped(live=110), 100, FRAMES[Part.LEASES])
    assert entry(evidence, Part.LEASES).method is Method.SAMPLED
    assert entry(evidence, Part.GARBAGE).method is Method.ESTIMATED
    assert "Leases take about 100 MiB." in page(evidence)


def test_size_derived_from_an_estimated_count_is_labelled_estimated():
    evidence = scraped(live=200, files=3000, watchers=1000)
    assert entry(evidence, Part.CONNECTIONS).method is Method.ESTIMATED
    assert entry(evidence, Part.WATCHERS).method is Method.COUNTED


@pytest.mark.parametrize(
    ("row", "log_mib"), [("(*MemoryStorage).Append", 60), ("(*readOnly).recvAck", 0)]
)
def test_raft_log_size_from_pprof_top_is_marked_estimated(row, log_mib):
    log = entry(read(top(f"go.etcd.io/raft/v3.{row}")), Part.RAFT_LOG)
    assert (log.size_bytes, log.method) == (log_mib * MIB, Method.ESTIMATED)


@pytest.mark.parametrize(
    "profile",
    [
        top("bytes.growSlice", "kube-apiserver"),
        top("k8s.io/api/core/v1.(*Secret).Unmarshal"),
        top("bytes.growSlice").replace("60MB", "3000MB"),
    ],
    ids=["file", "package", "size"],
)
def test_doctor_skips_a_heap_profile_that_comes_from_another_process(profile, tmp_path):
    scraped(live=40).save(tmp_path / "member.json")
    before = miniet.diagnose(tmp_path)
    (tmp_path / "top.txt").write_text(profile)
    after = miniet.diagnose(tmp_path)
    assert (after.ledger, after.findings) == (before.ledger, before.findings)
    assert any("Skipped" in note and "top.txt" in note for note in after.notes)


def test_profile_of_a_program_that_embeds_etcd_is_read(tmp_path):
    row = "k8s.io/api/core/v1.(*Secret).Unmarshal"
    assert read(top(row, "k3s")).heap
    (tmp_path / "top").write_text(top(row, "kubelet"))
    with pytest.raises(EvidenceError, match="another program"):
        collect(tmp_path / "top")


def test_doctor_advises_madvdontneed_if_lazily_freed_heap_inflates_rss():
    evidence = scraped(**RANGES, rss=720)
    process = replace(evidence.capture.process, lazy_free_bytes=600 * MIB)
    cgroup = Cgroup(
        version=2,
        path="/",
        process_count=1,
        usage_bytes=700 * MIB,
        anonymous_bytes=660 * MIB,
        inactive_file_bytes=610 * MIB,
    )
    evidence = replace(evidence, process=ProcessFacts(pid=1, cgroup=cgroup))
    diagnosis = miniet.diagnose(with_capture(evidence, process=process))
    ranges, freed = diagnosis.findings
    assert (ranges.kind, freed.command) == ("large-ranges", "GODEBUG=madvdontneed=1")
    assert "minutes" not in repr(diagnosis.findings)
    assert diagnosis.ledger.container.unreclaimable_bytes == 60 * MIB


def test_no_memory_limit_is_advised_if_the_memory_usage_at_an_oom_kill_is_unknown():
    evidence = limited(scraped(), None, is_killed=True)
    assert not miniet.diagnose(evidence).limits
    assert "depends on the size at the OOM kill" in page(evidence, is_brief=True)


MIBS = st.none() | st.integers(64, 20_000)
GO = st.fixed_dictionaries(
    {},
    optional={
        "GOGC": st.sampled_from(["off", "-1", "10", "400", str(2**64)]),
        "GOMEMLIMIT": st.sampled_from(["100MiB", "2GiB"]),
        "GODEBUG": st.just("madvdontneed=0"),
    },
)


@pytest.mark.extended
@settings(max_examples=150)
@given(scrapes | leaks, GO, MIBS, MIBS, st.booleans())
@example(scraped(), {}, 512, 508, False)
@example(scraped(**WRITES), {}, 2048, None, True)
@example(scraped(live=1150), {}, 2048, None, False)
@example(scraped(), {}, 8192, 508, False)
@example(scraped(series=GOGC_OFF), {}, None, None, False)
def test_advice_contradicts_neither_itself_nor_the_evidence(
    scrape, go, limit_mib, kill_mib, is_killed
):
    evidence = with_capture(scrape, flags={**scrape.capture.flags, **go})
    evidence = limited(evidence, limit_mib, kill_mib=kill_mib, is_killed=is_killed)
    diagnosis, brief = miniet.diagnose(evidence), page(evidence, is_brief=True)
    killed = MIB * (kill_mib or (is_killed and limit_mib) or 0)
    for limit in filter(None, [*diagnosis.limits, diagnosis.observed_limit]):
        assert limit.limit_bytes >= max(killed + 1, diagnosis.ledger.peak_bytes)
        assert (limit.go_limit_bytes or 0) < limit.limit_bytes
        assert limit.limit_bytes <= limit.without_go_limit_bytes < 1 << 42
    if reduced := diagnosis.limit_after_remedies:
        assert not killed
        assert set(reduced.depends_on) <= {each.kind for each in diagnosis.findings}
    advised = [int(mib) for mib in re.findall(r"Memory limit: \D*(\d+) MiB", brief)]
    assert len(advised) == len(diagnosis.limits)
    if advised and limit_mib and "Raise the memory limit" in brief:
        assert advised[0] > limit_mib
    if advised and "present limit is well above" in brief:
        assert advised[0] <= limit_mib
    assert not ("one member at a time" in brief and "before you add a member" in brief)
    assert not ("lazily" in brief and "within about five minutes" in brief)
    assert not re.search(r"[\d,]{13}(\.\d)? [KMGT]iB", page(evidence))


def test_brief_report_has_every_fix_command_and_only_one_memory_limit():
    evidence = with_default_flags(on_host(scraped(**WRITES, db=95)))
    diagnosis = miniet.diagnose(evidence)
    brief, whole = (
        text.write(doctor_page(evidence.capture, diagnosis, is_brief=is_brief))
        for is_brief in (True, False)
    )
    for finding in diagnosis.findings:
        assert all(line in brief for line in finding.command.splitlines())
    assert (brief.count("GOMEMLIMIT="), whole.count("GOMEMLIMIT=")) == (1, 2)
    assert "Terms of the limit" in whole
