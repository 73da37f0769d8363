"""Each memory rule, and the limit that goes with it."""

import random
from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.evidence.model import (
    Configuration,
    Context,
    KeyFacts,
    KeySize,
    LogDigest,
    RequestGroup,
    Share,
    WalFacts,
)
from miniet.memory.predict.raft_log import LogLength
from miniet.memory.prefix_table import PrefixTable
from miniet.memory.prefixes import PrefixCounts
from miniet.releases import release_of
from tests.unit.diagnosis.doctor.members import (
    causes,
    first,
    on_host,
    profiled,
    scraped,
    with_default_flags,
)

KUBERNETES = Context(kubernetes="it has /registry/ keys")
LISTED = {"released": 800, "sent": 900 * MIB}
SYMPTOMS = [
    ("raft-log", {"live": 320, "put_bytes": 300 * MIB}),
    ("large-ranges", LISTED),
    ("watchers", {"live": 100, "streams": 7000, "stacks": 120 * MIB}),
    ("connections", {"live": 130, "files": 3000}),
    ("leases", {"live": 150, "granted": 400_000}),
    ("keys", {"live": 220, "keys": 10**6, "puts": 10**6}),
    ("auth-tokens", {"live": 170, "logins": 10**6}),
    ("slow-watchers", {"live": 300, "events": 200_000, "sent": 290 * MIB}),
    ("history", {"db": 300, "puts": 300_000, "put_bytes": 230 * MIB}),
    ("freed-heap", {"freed": 600}),
]


@pytest.mark.parametrize(("kind", "values"), SYMPTOMS, ids=dict(SYMPTOMS))
def test_cause_is_identified_from_a_single_scrape(kind, values):
    assert first(scraped(**values)).kind == kind


def test_revoking_leases_does_not_free_the_maps_that_held_them():
    finding = first(scraped(live=150, granted=400_000))
    assert 0.6 * 400_000 * 360 < finding.at_stake_bytes < 0.8 * 400_000 * 360
    assert "until etcd restarts" in finding.price


def test_v2_store_is_blamed_only_on_releases_that_serve_the_v2_api():
    values = {"live": 200, "v2_writes": 10**6, "entries": 10**6, "wal": 50 * MIB}
    assert first(scraped("3.4.23", **values)).kind == "v2-store"
    assert first(scraped("3.6.14", **values)).kind == "unexplained"


def test_v2_store_advice_also_clears_the_v2_event_history():
    frame = "go.etcd.io/etcd/server/v3/etcdserver/api/v2store.newKV"
    finding = first(profiled(scraped("3.5.33", live=200, v2_writes=1000), 190, frame))
    assert finding.at_stake_bytes >= 190 * MIB
    _, after_delete = finding.steps[0].text.split("delete the v2 keys")
    assert "1,000 times" in after_delete


@pytest.mark.parametrize(
    ("broken", "fixed", "values"),
    [
        ("3.4.5", "3.4.6", {"granted": 4 * 10**6, "revoked": 4 * 10**6}),
        (
            "3.5.16",
            "3.5.17",
            dict.fromkeys(("goroutines", "watch_calls", "handled"), 30_000),
        ),
        ("3.6.8", "3.6.9", {"pending": 5000, "slow": 5, "db": 300}),
    ],
)
def test_known_leak_is_reported_only_if_an_affected_etcd_version_shows_its_symptom(
    broken, fixed, values
):
    assert "release-leak" in dict(causes(scraped(broken, live=300, **values)))
    assert "release-leak" not in dict(causes(scraped(fixed, live=300, **values)))
    assert "release-leak" not in dict(causes(scraped(broken, live=300)))


@pytest.mark.parametrize(
    ("version", "flags"),
    [
        ("3.4.23", "--snapshot-count=1000"),
        ("3.5.14", "--snapshot-count=100 --experimental-snapshot-catchup-entries=10"),
        ("3.6.14", "--snapshot-count=100 --snapshot-catchup-entries=10"),
    ],
)
def test_advised_raft_flags_match_the_release_and_respect_minimums(version, flags):
    assert first(scraped(version, live=1010, put_bytes=1000 * MIB)).command == flags


def test_finding_names_the_client_and_prefix_of_large_ranges_from_the_server_log():
    group = RequestGroup(
        message="request stats",
        method="Range",
        client="10.0.0.7",
        prefix="/registry/pods/",
        count=8,
        response_count_max=5000,
        response_bytes_max=100 * MIB,
    )
    assert causes(scraped(**LISTED)) == [("large-ranges", "likely")]
    finding = first(replace(scraped(**LISTED), log=LogDigest(requests=[group])))
    assert finding.confidence == "certain"
    assert "/registry/pods/ by 10.0.0.7" in finding.evidence[0]
    assert "limit=50)" in finding.steps[0].text


def with_keys(evidence, live_mib, history_mib):
    hot = KeySize(key="/hot", value_bytes=9, old_revision_bytes=history_mib * MIB)
    keys = KeyFacts(
        live_bytes=live_mib * MIB,
        history_bytes=history_mib * MIB,
        is_exact=True,
        is_complete=True,
        prefixes=PrefixTable(rows=(), total=PrefixCounts()),
        hottest=[hot],
    )
    return replace(evidence, keys=keys)


def test_growth_from_one_hot_key_is_diagnosed_as_history():
    evidence = scraped(db=200, puts=1250)
    assert causes(evidence) == [("history", "possible")]
    assert "compact" not in first(evidence).command
    finding = first(with_keys(evidence, 2, 190))
    assert (finding.kind, finding.confidence) == ("history", "certain")
    assert "/hot" in finding.evidence[-1]


def test_hot_key_at_the_quota_needs_compaction_not_a_larger_quota():
    evidence = with_keys(scraped(db=200, puts=1250), 2, 190)
    capture = replace(evidence.capture, flags={"quota-backend-bytes": str(210 * MIB)})
    assert " compact " in first(replace(evidence, capture=capture)).command


def test_frequent_small_updates_among_large_values_are_not_reported_as_history():
    assert not causes(with_keys(scraped(db=200, puts=4000), 190, 1))


def test_compaction_is_not_advised_if_kubernetes_already_compacts():
    regular = {"puts": 9000, "compacted": 8000, "dropped": 7000, "compactions": 9}
    evidence = replace(
        with_keys(scraped(db=200, **regular), 2, 190), context=KUBERNETES
    )
    assert (first(evidence).kind, first(evidence).command) == ("history", "")


def test_heap_of_an_embedding_program_is_not_blamed_on_etcd():
    evidence = replace(scraped(live=500), context=Context(embedded_in="k3s-server"))
    assert causes(evidence)[0] == ("embedded", "possible")
    evidence = profiled(evidence, 490, "k8s.io/apiserver/pkg/storage/cacher.New")
    assert causes(evidence) == [("embedded", "certain")]


@pytest.mark.parametrize(("values", "is_near"), [(LISTED, True), ({"db": 800}, False)])
def test_only_unreclaimable_memory_counts_against_the_container_limit(values, is_near):
    limited = Configuration(memory_limit_bytes=900 * MIB)
    evidence = replace(scraped(**values), configuration=limited)
    assert ("memory-limit" in dict(causes(evidence))) == is_near


def test_memory_limit_advised_below_the_peak_lists_the_fix_it_depends_on():
    diagnosis = miniet.diagnose(on_host(scraped(**LISTED)))
    reduced = diagnosis.limit_after_remedies
    assert reduced.limit_bytes < 800 * MIB < diagnosis.limits[0].go_limit_bytes
    assert reduced.depends_on == ["large-ranges"]


def test_advised_limit_assumes_that_the_raft_log_fills_with_entries_like_the_newest():
    evidence = with_default_flags(scraped(live=60, puts=5000, keys=5000))
    wal = WalFacts(
        first_index=1,
        entry_count=5000,
        size_bytes=50 * MIB,
        entry_bytes_max=MIB // 10,
        chunk_entry_count=100,
        chunk_bytes=[10 * MIB] * 5 + [0] * 45,
        by_key=[Share(name="/conf/7", count=500, size_bytes=50 * MIB)],
    )
    counts = replace(evidence.capture.counts, raft_payload_bytes=wal.size_bytes)
    capture = replace(evidence.capture, counts=counts)
    diagnosis = miniet.diagnose(on_host(replace(evidence, capture=capture, wal=wal)))
    assert diagnosis.limits[0].go_limit_bytes > 510 * MIB
    assert diagnosis.limit_after_remedies.limit_bytes < 256 * MIB
    assert "500 writes to /conf/7" in " ".join(diagnosis.findings[0].evidence)


def test_uncompacted_history_is_reported_even_below_half_of_the_file():
    assert first(with_keys(scraped(db=500, puts=1500), 300, 190)).kind == "history"


def test_large_values_missed_by_key_sampling_are_not_reported_as_history():
    evidence = with_keys(scraped(db=200, puts=1050), 20, 1)
    assert not causes(replace(evidence, keys=replace(evidence.keys, is_exact=False)))


def after_a_burst(**values):
    """600 writes of 0.5 MiB to one key, followed by 4,400 small ones."""
    evidence = with_default_flags(scraped(live=320, puts=5000, keys=4000, **values))
    wal = WalFacts(
        first_index=1,
        entry_count=5000,
        size_bytes=300 * MIB,
        entry_bytes_max=MIB // 2,
        chunk_entry_count=100,
        chunk_bytes=[0] * 44 + [50 * MIB] * 6,
        by_key=[Share(name="/conf/7", count=600, size_bytes=300 * MIB)],
    )
    counts = replace(evidence.capture.counts, raft_payload_bytes=wal.size_bytes)
    capture = replace(evidence.capture, counts=counts)
    return miniet.diagnose(on_host(replace(evidence, capture=capture, wal=wal)))


def raft_finding(version, chunk_mib):
    """Diagnose a raft log from its size per 100 entries, newest first."""
    count, total = 100 * len(chunk_mib), round(sum(chunk_mib) * MIB)
    evidence = scraped(version, live=total // MIB + 20, puts=count, keys=4000)
    wal = WalFacts(
        first_index=1,
        entry_count=count,
        size_bytes=total,
        entry_bytes_max=MIB // 2,
        chunk_entry_count=100,
        chunk_bytes=[round(mib * MIB) for mib in chunk_mib],
    )
    counts = replace(
        evidence.capture.counts, raft_entry_count=count, raft_payload_bytes=total
    )
    flags = {"snapshot-count": "100000"}
    capture = replace(evidence.capture, counts=counts, flags=flags)
    return first(replace(evidence, capture=capture, wal=wal))


@pytest.mark.parametrize("seed", range(30))
def test_promised_raft_log_saving_does_not_exceed_what_the_advised_flags_free(seed):
    rng = random.Random(seed)
    version = rng.choice(["3.4.23", "3.5.33", "3.6.14"])
    burst, since = rng.randint(4, 25), rng.randint(0, 15)
    chunks = [0.1] * since + [rng.uniform(100, 300) / burst] * burst
    chunks += [0.1] * (
        rng.randint(41, 50 if version == "3.6.14" else 140) - len(chunks)
    )
    finding = raft_finding(version, chunks)
    if finding.condition == "only by changing the client":
        assert version == "3.4.23"  # the others have a flag for catch-up entries
        assert "smaller values" in finding.steps[0].text
    else:
        kept = LogLength.of(release_of(version), {}).with_flags(finding.flags)
        freed = sum(chunks[kept.catch_up_count // 100 :]) * MIB
        assert finding.at_stake_bytes <= 1.1 * freed


def test_only_a_flag_change_is_advised_for_a_long_raft_log_under_steady_writes():
    finding = raft_finding("3.4.23", [0.5] * 900)
    assert (finding.command, finding.condition) == ("--snapshot-count=1000", "")
    assert finding.at_stake_bytes > 400 * MIB


@pytest.mark.parametrize("newest", [0, 5, 19])
def test_promised_raft_log_saving_carries_a_caveat_about_bursts_of_large_writes(newest):
    cycle = [0.03] * newest + [90] + [0.03] * (19 - newest)
    finding = raft_finding("3.7.1", (3 * cycle)[:50])
    assert finding.flags
    assert finding.condition == "except during a burst of large writes"


def test_finding_states_when_its_raft_log_forecast_is_based_on_the_newest_entries():
    begun, steady = [30] * 5 + [0.02] * 45, [3] * 50
    assert "like the newest" in raft_finding("3.6.14", begun).evidence[0]
    assert "like the newest" not in raft_finding("3.6.14", steady).evidence[0]


def test_memory_limit_advised_for_a_shorter_raft_log_covers_a_write_burst():
    diagnosis = after_a_burst()
    lowest = diagnosis.limit_after_remedies or diagnosis.limits[0]
    assert "at most 400 entries" in diagnosis.findings[0].price
    assert lowest.go_limit_bytes > 400 * MIB // 2


def test_no_lower_memory_limit_is_advised_if_large_ranges_may_have_caused_the_peak():
    diagnosis = after_a_burst(sent=900 * MIB)
    assert [finding.kind for finding in diagnosis.findings] == ["raft-log"]
    assert diagnosis.limit_after_remedies is None


def test_limit_advised_after_compaction_leaves_raft_log_room_for_hot_key_writes():
    evidence = with_keys(on_host(scraped(db=260, puts=5000)), 2, 250)
    hot = KeySize(
        key="/hot",
        value_bytes=MIB // 4,
        old_revision_count=1000,
        old_revision_bytes=250 * MIB,
    )
    keys = replace(evidence.keys, hottest=[hot])
    diagnosis = miniet.diagnose(replace(evidence, keys=keys))
    assert diagnosis.findings[0].kind == "history"
    lowest = diagnosis.limit_after_remedies or diagnosis.limits[0]
    assert lowest.go_limit_bytes > 250 * MIB
