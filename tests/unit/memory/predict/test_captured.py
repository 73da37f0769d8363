"""Predictions from captures that do not know everything."""

from dataclasses import replace

import pytest

from miniet.memory.capture import Capture, Source
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.go_memory import GoMemory
from miniet.memory.health import Health, Member
from miniet.memory.predict import GoModel, predict_capture, profile_of, under_release
from miniet.memory.process import ProcessMemory

MIB = 2**20
CAPTURE = Capture(
    label="now",
    time_s=0.0,
    product="etcd 3.5.14",
    profile="3.5.14",
    counts=Counts(
        key_count=1,
        index_key_count=1,
        index_revision_count=1,
        put_total=300,
        current_revision=301,
        connection_count=10,
    ),
)
RESTARTED = replace(
    CAPTURE,
    counts=replace(CAPTURE.counts, put_total=1),
    unseen=("raft_entry_count", "raft_payload_bytes"),
)


def heap(**sizes: int) -> GoMemory:
    return GoMemory(
        heap_alloc_bytes=0,
        heap_in_use_bytes=0,
        heap_idle_bytes=0,
        heap_released_bytes=0,
        stack_in_use_bytes=0,
        next_gc_bytes=0,
        bytes_by_component=sizes,
    )


def test_prediction_for_a_complete_capture_has_no_unknown_components() -> None:
    prediction = predict_capture(CAPTURE)
    assert prediction == GoModel(profile_of("3.5.14")).step(CAPTURE.counts)
    assert prediction.unknown == ()


def test_raft_log_size_comes_from_the_heap_profile_without_an_entry_count() -> None:
    """Measured: 291 MiB of log after a restart, where 23 to 34 MiB RSS were said."""
    prediction = predict_capture(replace(RESTARTED, go=heap(raft=291 * MIB)))
    assert prediction.components[GoComponent.RAFT].likely == 291 * MIB
    assert prediction.resident.likely > 300 * MIB
    assert prediction.unknown == ()


def test_raft_log_size_is_unknown_without_entry_counts_or_a_heap_profile() -> None:
    prediction = predict_capture(RESTARTED)
    assert prediction.unknown == (GoComponent.RAFT,)
    assert prediction.notes[0].startswith(
        "No data is available for raft log, so the predicted live heap and RSS"
    )


def test_component_absent_from_the_heap_profile_is_predicted_to_use_no_memory() -> None:
    prediction = predict_capture(replace(RESTARTED, go=heap(mvcc=MIB)))
    assert prediction.components[GoComponent.RAFT].likely == 0
    assert prediction.unknown == ()


def test_prediction_for_another_etcd_version_uses_its_default_flags() -> None:
    thrifty = replace(CAPTURE, flags={"GOGC": "25"})
    other = profile_of("3.6")
    expected = GoModel(other).step(CAPTURE.counts)
    assert predict_capture(under_release(thrifty, "3.6")) == expected
    assert under_release(thrifty, "3.5").flags == {"GOGC": "25"}


@pytest.mark.parametrize("source", [Source.DIRECTORY, Source.SNAPSHOT])
def test_prediction_from_data_files_assumes_a_freshly_restarted_server(
    source: Source,
) -> None:
    counts = replace(CAPTURE.counts, backend_size_bytes=MIB, backend_opened_bytes=MIB)
    model = GoModel(profile_of("3.5.14"))
    model.restart()
    found = predict_capture(replace(CAPTURE, source=source, counts=counts))
    assert found == model.step(counts)


def test_cluster_peers_increase_the_predicted_heap() -> None:
    members = [Member(member_id=n, name=f"m{n}") for n in range(3)]
    health = Health(alarms=(), member_id=0, has_leader=True, members=members)
    three = predict_capture(replace(CAPTURE, health=health))
    assert three.live_heap.likely - predict_capture(CAPTURE).live_heap.likely > 7 * MIB


def test_prediction_uses_measured_mapped_bytes_for_etcd_but_not_for_miniet() -> None:
    process = ProcessMemory(resident_bytes=500 * MIB, mapped_bytes=300 * MIB)
    etcd = replace(CAPTURE, go=heap(), process=process)
    assert predict_capture(etcd).mapped.likely == 300 * MIB
    miniet = replace(CAPTURE, process=process)
    assert predict_capture(miniet).mapped.likely == 0


def test_restarted_process_is_predicted_to_map_the_whole_database() -> None:
    counts = replace(RESTARTED.counts, backend_size_bytes=300 * MIB)
    unseen = ("backend_opened_bytes",)
    capture = replace(RESTARTED, counts=counts, unseen=unseen)
    assert predict_capture(capture).mapped.likely >= 300 * MIB
    fresh = replace(CAPTURE.counts, backend_size_bytes=300 * MIB)
    assert predict_capture(
        replace(CAPTURE, counts=fresh, unseen=unseen)
    ).mapped.likely < (50 * MIB)
