"""Properties of a diagnosis of any evidence: physical bounds, and added sources."""

import re
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import miniet
from miniet.common.units import MIB, parse_size
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence.model import Cgroup, ProcessFacts, RequestGroup
from miniet.memory.parts import Method, Part
from miniet.probe.heap_profile import HeapProfile, HeapStack
from miniet.releases import MAX_REQUEST_BYTES
from tests.unit.diagnosis.doctor.members import (
    METRICS,
    STARTED_S,
    configured,
    logged,
    page,
    scraped,
)

FRAMES = {
    Part.RAFT_LOG: "etcdserverpb.(*InternalRaftRequest).Marshal",
    Part.INDEX: "etcd/mvcc.(*keyIndex).put",
    Part.LEASES: "etcd/lease.(*lessor).Grant",
    Part.WATCHERS: "etcd/mvcc.(*watchableStore).NewWatchStream",
    Part.WATCH_BACKLOG: "etcd/mvcc.kvsToEvents",
    Part.CONNECTIONS: "grpc/internal/transport.newFramer",
    Part.RANGES: "etcd/mvcc.(*storeTxnRead).rangeKeys",
}
SIZES = dict.fromkeys(
    ("live", "freed", "released", "db", "uptime_s"), st.integers(1, 3000)
)
COUNTS = dict.fromkeys(METRICS, st.sampled_from([0, 1, 300, 10**5, 10**8]))
FLAGS = {
    "snapshot-catchup-entries": "100",
    "memory-mlock": "true",
    "snapshot-count": "10000",
    "max-request-bytes": str(MAX_REQUEST_BYTES),
}

scrapes = st.builds(
    lambda version, values: scraped(version, **values),
    st.sampled_from(["3.4.23", "3.5.14", "3.6.14", "3.7.1"]),
    st.fixed_dictionaries(
        {}, optional=SIZES | COUNTS | {"revision": st.just(10**8), "peers": st.just(2)}
    ),
)
leaks = st.builds(
    lambda name, count: scraped(live=count / 2000, **{name: count}),
    st.sampled_from(["watchers", "granted"]),
    st.integers(200_000, 2_000_000),
)
"""Members with a certain finding, which few arbitrary scrapes have."""
requests = st.builds(
    RequestGroup,
    message=st.just("request stats"),
    method=st.sampled_from(["Range", "Txn", "DeleteRange"]),
    count=st.just(1),
    response_bytes_max=st.sampled_from([MIB, 60 * MIB, 9000 * MIB]),
    last_s=st.integers(STARTED_S, STARTED_S + 3000),
)
logs = st.fixed_dictionaries(
    {"requests": st.lists(requests, max_size=2)},
    optional=dict.fromkeys(
        ("defragment", "log_compaction_skipped", "peer_buffer_full"),
        st.integers(0, 3000),
    ),
)
profiles = st.dictionaries(st.sampled_from(list(FRAMES)), st.integers(1, 3000 * MIB))


def with_profile(evidence, sizes):
    stacks = [
        HeapStack(frames=[FRAMES[part]], in_use_bytes=n) for part, n in sizes.items()
    ]
    return replace(evidence, heap=HeapProfile(stacks=stacks)) if stacks else evidence


def in_cgroup(evidence, ledger):
    """Add a cgroup that agrees with the ledger, and has the whole file in its cache."""
    anonymous = ledger.total_bytes - ledger.size(Part.MAPPED_FILE)
    cgroup = Cgroup(
        version=2,
        path="/etcd",
        process_count=1,
        anonymous_bytes=anonymous,
        usage_bytes=anonymous + evidence.capture.counts.backend_size_bytes,
    )
    return replace(evidence, process=ProcessFacts(pid=1, cgroup=cgroup))


@pytest.mark.extended
@settings(max_examples=80)
@given(scrapes, logs, profiles)
@example(scraped(live=300, puts=9, wal=280 * MIB), {}, {})  # 31 MiB per entry
@example(scraped(live=3000, puts=0, revision=10**6), {}, {})  # a log read at startup
@example(scraped(live=900), {}, {Part.RAFT_LOG: 890 * MIB})
def test_diagnosis_never_reports_a_physically_impossible_size(scrape, log, sizes):
    evidence = with_profile(logged(configured(scrape, FLAGS), **log), sizes)
    diagnosis, facts = miniet.diagnose(evidence), Facts(evidence)
    ledger, file_bytes = diagnosis.ledger, evidence.capture.counts.backend_size_bytes
    assert ledger.total_bytes == ledger.resident_bytes
    assert ledger.size(Part.MAPPED_FILE) <= file_bytes + facts.release.file_step_bytes
    assert facts.locked_bytes <= ledger.resident_bytes
    raft = ledger.entry(Part.RAFT_LOG)
    if raft.method is Method.ESTIMATED:
        count = min(facts.full_log_count, facts.counts.raft_last_index or 10**9)
        suspected = sum(s.size_bytes for s in ledger.suspects if s.part is raft.part)
        assert raft.size_bytes + suspected <= 1.1 * MAX_REQUEST_BYTES * count
    for finding in diagnosis.findings:
        assert (finding.at_stake_bytes or 0) <= ledger.peak_bytes + file_bytes
    text = page(evidence)
    for each in re.findall(r"(?:take about .* at|entries of) ([\d.]+ [KMG]iB)", text):
        assert parse_size(each) <= 1.1 * MAX_REQUEST_BYTES
    assert not re.search(r"(?i)(add|pass)[^.]* etcd's log", text)
    assert not (sizes and "Take a heap profile" in text)


@pytest.mark.extended
@settings(max_examples=40)
@given(scrapes, profiles)
def test_profile_that_fits_the_heap_takes_precedence_over_estimates(scrape, sizes):
    live, total = Facts(scrape).live_heap_bytes, sum(sizes.values())
    sizes = {part: n * live // total for part, n in sizes.items()}
    ledger = miniet.diagnose(with_profile(scrape, sizes)).ledger
    for part in (part for part, n in sizes.items() if n and ledger.size(part)):
        entry = ledger.entry(part)
        # Only a count, or a log that has every write, is newer than the profile.
        assert re.search("profile|count", entry.basis) or (
            part is Part.RAFT_LOG and not Facts(scrape).is_restarted
        )
        assert entry.method is not Method.MEASURED


@pytest.mark.extended
@settings(max_examples=20)
@given(scrape=scrapes | leaks, log=logs)
@pytest.mark.parametrize("source", ["log", "flags", "profile", "cgroup"])
def test_adding_evidence_removes_a_certain_finding_only_by_explaining_its_memory(
    scrape, log, source
):
    """The only reason here is that the source explains what was unexplained."""
    before = miniet.diagnose(scrape)
    agreeing = {e.part: e.size_bytes for e in before.ledger.entries if e.part in FRAMES}
    more = {
        "log": logged(scrape, **log),
        "flags": configured(scrape, {"GOGC": "100", "name": "a"}),
        "profile": with_profile(scrape, agreeing),
        "cgroup": in_cgroup(scrape, before.ledger),
    }[source]

    def certain(diagnosis):
        return {f.kind for f in diagnosis.findings if f.confidence == "certain"}

    after = miniet.diagnose(more)
    lost = certain(before) - certain(after)
    if after.ledger.size(Part.UNEXPLAINED) < before.ledger.size(Part.UNEXPLAINED):
        lost.discard("unexplained")
    assert not lost
