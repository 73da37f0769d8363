"""A process's life; figures of the case study as measured (MiB)."""

from dataclasses import replace

import pytest

from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, memory_limit, profile_of
from miniet.memory.predict.go_model import WIDTH_MAX, modeled_gogc

MIB = 2**20
LOADED = Counts(
    raft_entry_count=1_004,
    raft_payload_bytes=1_000 * (MIB + 34),
    raft_first_index=1,
    raft_last_index=1_004,
    key_count=1,
    index_key_count=1,
    index_key_bytes=14,
    index_generation_count=1,
    index_revision_count=1_000,
    current_revision=1_001,
    compact_revision=-1,
    put_total=1_000,
    put_bytes_total=1_000 * MIB,
    backend_size_bytes=1_183 * MIB,
    backend_in_use_bytes=1_005 * MIB,
    backend_opened_bytes=20_480,
    backend_last_commit_count=14,
    backend_last_commit_bytes=14 * MIB,
)
COMPACTED = replace(
    LOADED, compact_revision=1_001, index_revision_count=1, backend_in_use_bytes=MIB
)
DEFRAGMENTED = replace(COMPACTED, backend_size_bytes=MIB, backend_opened_bytes=MIB)


def test_predicted_rss_matches_each_stage_of_the_case_study() -> None:
    model = GoModel(profile_of("3.4"))
    for counts, idle_s, measured in (
        (Counts(), 0, 24),
        (LOADED, 0, 2_426),
        (COMPACTED, 0, 2_792),
        (DEFRAGMENTED, 0, 1_942),
        (DEFRAGMENTED, 60, 1_942),
        (DEFRAGMENTED, 240, 1_201),
        (DEFRAGMENTED, 180, 1_198),
    ):
        resident = model.step(counts, idle_s=idle_s).resident
        assert resident.low <= measured * MIB <= resident.high


def test_etcd_version_that_uses_madv_free_keeps_freed_pages_resident() -> None:
    rested = []
    for profile in ("3.4.9", "3.4"):
        model = GoModel(profile_of(profile))
        model.step(LOADED)
        rested.append(model.step(DEFRAGMENTED, idle_s=480).resident.likely / MIB)
    assert rested[0] > 1_800
    assert rested[1] < 1_300


def test_madvdontneed_lowers_the_predicted_rss_of_etcd_3_4_9() -> None:
    model = GoModel(profile_of("3.4.9"), {"GODEBUG": "madvdontneed=1"})
    model.step(LOADED)
    assert model.step(DEFRAGMENTED, idle_s=480).resident.likely < 1_300 * MIB


def test_measured_live_heap_is_within_the_bounds_predicted_from_one_sample() -> None:
    """Measured after a forced collection: 1,012."""
    prediction = GoModel(profile_of("3.4")).step(DEFRAGMENTED)
    live, resident = prediction.live_heap, prediction.resident
    assert live.low <= 1_012 * MIB <= live.high
    assert resident.low < resident.likely < resident.high


def test_ratio_of_the_upper_to_the_lower_rss_estimate_is_capped() -> None:
    model = GoModel(profile_of("3.4"))
    for counts in (Counts(), LOADED, COMPACTED, Counts()):
        resident = model.step(counts).resident
        assert resident.low <= resident.likely <= resident.high
        assert resident.high <= (WIDTH_MAX + 0.01) * resident.low


def test_restart_does_not_free_raft_log_memory() -> None:
    """Measured: 1,012 live before and after."""
    model = GoModel(profile_of("3.4"))
    model.step(DEFRAGMENTED)
    model.restart()
    live = model.step(replace(DEFRAGMENTED, put_total=0, put_bytes_total=0)).live_heap
    assert abs(live.likely - 1_012 * MIB) < 20 * MIB


def test_peers_increase_the_live_heap() -> None:
    alone, three = (
        GoModel(profile_of("3.4"), peer_count=n).step(LOADED).live_heap.likely
        for n in (0, 2)
    )
    assert 10 * MIB < three - alone < 30 * MIB


def test_model_honors_godebug_and_gogc() -> None:
    rested = []
    for flags in ({}, {"GODEBUG": "gctrace=1,madvdontneed=0"}, {"GOGC": "25"}):
        model = GoModel(profile_of("3.4"), flags)
        loaded = model.step(LOADED).resident.likely
        rested.append((loaded, model.step(DEFRAGMENTED, idle_s=480).resident.likely))
    default, keeping, thrifty = rested
    assert keeping[1] > 1_800 * MIB > 1_300 * MIB > default[1]
    assert thrifty[0] < 0.9 * default[0]


def test_non_numeric_flag_values_fall_back_to_defaults() -> None:
    odd = {"GOGC": "off", "GODEBUG": "madvdontneed", "snapshot-count": ""}
    model = GoModel(profile_of("3.5"), odd)
    assert model.step(LOADED) == GoModel(profile_of("3.5")).step(LOADED)


@pytest.mark.parametrize(
    ("text", "gogc"),
    [("0", 0), ("1", 1), ("", 100), ("x", 100), ("off", 100), ("-1", 100)],
)
def test_gogc_of_a_capture_is_modeled_as_that_value(text, gogc):
    profile, flags = profile_of("3.4"), {"GOGC": text}
    assert modeled_gogc(flags) == gogc
    expected = GoModel(profile, {"GOGC": str(gogc)}).step(LOADED)
    assert GoModel(profile, flags).step(LOADED) == expected


def test_gogc_0_needs_no_higher_memory_limit_than_gogc_1():
    zero, one, default = (
        memory_limit(LOADED, profile_of("3.4"), flags={"GOGC": text}).limit_bytes
        for text in ("0", "1", "100")
    )
    assert 0.95 * one < zero <= one < default
