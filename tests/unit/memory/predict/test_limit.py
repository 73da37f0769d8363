"""The container memory limit that a member needs; measured under control groups."""

from dataclasses import replace

import pytest

from miniet.memory.counts import Counts
from miniet.memory.predict import MemoryLimit, Workload, memory_limit, profile_of
from miniet.memory.predict.limit import Observed, Situation

MIB = 2**20


def limit_after(load: Workload, release: str = "3.6", clients: int = 2) -> MemoryLimit:
    profile = profile_of(release)
    *_, last = load.stages(profile)
    return memory_limit(last.counts, profile, listing_clients=clients)


@pytest.mark.parametrize(
    ("load", "situation", "measured_mib"),
    [
        (Workload(puts=300, value_size=MIB), Situation.DEFRAGMENTATION, 1_015),
        (
            Workload(puts=12_000, keys=6_000, value_size=16 * 1024),
            Situation.DEFRAGMENTATION,
            437,
        ),
        (
            Workload(puts=12_000, keys=6_000, value_size=16 * 1024),
            Situation.LISTING,
            457,
        ),
        (
            Workload(puts=100_000, keys=100_000, value_size=1024),
            Situation.LISTING,
            477,
        ),
        (
            Workload(
                puts=400_000, keys=400_000, key_size=64, value_size=64, puts_per_txn=100
            ),
            Situation.LISTING,
            497,
        ),
    ],
)
def test_predicted_peak_of_each_scenario_matches_the_measurement(
    load: Workload, situation: Situation, measured_mib: int
) -> None:
    """Anonymous memory of 3.6.14 whose GOMEMLIMIT left no room for garbage."""
    needs = {need.situation: need.live_bytes for need in limit_after(load).needs}
    assert needs[situation] == pytest.approx(measured_mib * MIB, rel=0.2)


def test_container_limit_leaves_headroom_above_gomemlimit() -> None:
    limit = limit_after(Workload(puts=300, value_size=MIB))
    assert limit.go_limit_bytes is not None
    assert limit.largest.live_bytes < limit.go_limit_bytes < limit.limit_bytes
    assert limit.without_go_limit_bytes > 1.5 * limit.limit_bytes


def test_etcd_version_without_gomemlimit_support_needs_a_higher_memory_limit() -> None:
    load = Workload(puts=300, value_size=MIB)
    old, new = (limit_after(load, release) for release in ("3.4.9", "3.4.25"))
    assert old.go_limit_bytes is None
    assert old.limit_bytes > 1.5 * new.limit_bytes


CYCLED = Counts(
    raft_entry_count=5_050,
    raft_payload_bytes=5_050 * 10_000,
    raft_first_index=300_000,
    raft_last_index=305_049,
    raft_snapshot_index=300_100,
)


def test_memory_limit_assumes_that_the_raft_log_regrows_to_its_maximum_length() -> None:
    """3.5 goes up to 105,000 entries before the next cut, 3.6 to 5,100."""
    old, new = (memory_limit(CYCLED, profile_of(name)) for name in ("3.5", "3.6"))
    assert old.needs[0].live_bytes > 1_000 * MIB
    assert new.needs[0].live_bytes < 70 * MIB
    assert old.longest_log is new.longest_log is None


def test_etcd_3_6_needs_more_memory_to_restart_than_to_run() -> None:
    load, restart, *_ = memory_limit(CYCLED, profile_of("3.6")).needs
    assert restart.live_bytes > 1.5 * load.live_bytes


def test_maximum_size_is_projected_for_a_raft_log_that_was_never_compacted() -> None:
    young = replace(CYCLED, raft_first_index=1, raft_last_index=5_050)
    limit = memory_limit(young, profile_of("3.5"))
    assert limit.needs[0].live_bytes < 100 * MIB
    assert limit.longest_log is not None
    assert limit.longest_log.live_bytes > 1_000 * MIB


def test_advised_flags_lower_the_memory_limit_by_the_reported_amount() -> None:
    limit = memory_limit(CYCLED, profile_of("3.5"))
    (saving,) = limit.savings
    names = {name.removeprefix("experimental-"): n for name, n in saving.flags.items()}
    changed = memory_limit(
        CYCLED, profile_of("3.5"), flags={name: str(n) for name, n in names.items()}
    )
    assert limit.limit_bytes - changed.limit_bytes == saving.saved_bytes > 500 * MIB
    assert changed.savings == ()


def test_flags_are_still_advised_if_the_observed_peak_sets_the_memory_limit() -> None:
    observed = Observed(other_bytes=10 * MIB, entry_bytes=20_000, data_bytes=MIB)
    plain = memory_limit(CYCLED, profile_of("3.6"), observed=observed)
    observed = replace(observed, peak_resident_bytes=plain.limit_bytes + 64 * MIB)
    raised = memory_limit(CYCLED, profile_of("3.6"), observed=observed)
    assert raised.savings == (replace(plain.savings[0], saved_bytes=0),)


def test_uncompacted_history_raises_the_defragmentation_peak() -> None:
    """1,000 puts of 1 MiB to one key, compacted or not."""
    load = Workload(puts=1_000, value_size=MIB)
    dear, cheap = (limit_after(replace(load, compact=done)) for done in (False, True))
    assert dear.largest.situation is Situation.DEFRAGMENTATION
    assert dear.limit_bytes > 2 * cheap.limit_bytes
