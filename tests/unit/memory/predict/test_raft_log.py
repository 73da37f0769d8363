"""The raft log flags that every command advises."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from miniet.common.units import MIB
from miniet.memory.predict.raft_log import (
    LogLength,
    Replication,
    WriteRate,
    advise_flags,
)
from miniet.releases import LogPosition, release_of

FLAG = "snapshot-catchup-entries"
DEFAULT = LogLength.of(release_of("3.6"), {})


def cluster(per_s, database_mib=10):
    rate = None if per_s is None else WriteRate(per_s, per_s * MIB)
    return Replication(has_peers=True, database_bytes=database_mib * MIB, rate=rate)


@pytest.mark.parametrize(
    ("replication", "count"),
    [
        (Replication(has_peers=False, database_bytes=MIB), 10),
        (cluster(0.1), 100),
        (cluster(20), 700),
        (cluster(0.1, database_mib=6000), 1000),
        (cluster(20, database_mib=6000), 3000),
        (cluster(500), None),
        (cluster(None), None),
    ],
)
def test_advised_catchup_entries_depend_on_write_rate_and_db_size(replication, count):
    assert advise_flags(DEFAULT, replication, MIB, FLAG).get(FLAG) == count


@given(
    st.sampled_from(["3.5.33", "3.6.14"]),
    st.floats(0, 10_000),
    st.integers(0, 8000),
    st.integers(1, MIB),
)
def test_advised_flags_keep_the_entries_that_a_restarting_follower_misses(
    name, per_s, database_mib, each
):
    present, replication = (
        LogLength.of(release_of(name), {}),
        cluster(per_s, database_mib),
    )
    flags = advise_flags(present, replication, each, present.release.catch_up_flag)
    advised = present.with_flags(flags)
    missed = per_s * replication.restart_s
    assert min(missed, present.catch_up_count) <= advised.catch_up_count
    assert advised.longest <= present.longest
    assert not advise_flags(advised, replication, each, present.release.catch_up_flag)


def test_snapshot_send_retains_30_seconds_of_writes():
    assert 600 * MIB <= cluster(20).withheld_bytes(DEFAULT) <= 700 * MIB


def test_snapshot_send_retains_nothing_extra_when_truncation_is_rare():
    assert not cluster(20).withheld_bytes(LogLength.of(release_of("3.5"), {}))


def held_after(length, entries):
    """Count the entries in memory, by the rule that the server itself follows."""
    rule = length.truncation
    snapshot = rule.advance(LogPosition(), entries).snapshot_index
    return entries - rule.first_kept(snapshot) + 1 if snapshot else entries


@pytest.mark.parametrize("version", ["3.3", "3.4", "3.5.13", "3.5", "3.6", "3.7"])
@pytest.mark.parametrize("count", [10, 100, 500, 100_000])
@pytest.mark.parametrize("entries", [250, 5_000, 5_001, 8_090, 250_000])
def test_log_length_explanation_matches_the_truncation_rule(version, count, entries):
    length = LogLength(release_of(version), count, 5_000)
    held = held_after(length, entries)
    text = length.explain(held)
    shortest = held_after(replace(length, snapshot_count=0), entries)
    is_shortened = held > max(shortest, 5_000)
    assert ("no truncation shortens" in text) != is_shortened
    if is_shortened:
        assert f"at most {held - shortest:,} entr" in text
        is_sooner = replace(length, snapshot_count=count - 1).interval < length.interval
        assert ("A lower --snapshot-count" in text) == is_sooner
        assert ("Only a --snapshot-count below 100" in text) != is_sooner
    assert f"every {length.interval:,} entries" in text
    assert ("has no flag" in text) == (version in ("3.3", "3.4", "3.5.13"))
