"""What has grown, from counts down to lines."""

from dataclasses import replace

from miniet.memory.compare import Change, compare
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.process import ProcessMemory
from miniet.memory.traced import Line
from tests.unit.memory.captures import capture, go_memory, traced


def test_comparing_a_capture_with_itself_shows_no_growth() -> None:
    made = capture(traced=traced(raft=400, other=7))
    found = compare(made, made)
    assert found.counts == found.process == found.components == found.notes == ()
    assert found.seconds == found.other_growth_bytes == 0


def test_comparison_lists_only_changed_values() -> None:
    before = capture()
    after = capture(
        time_s=before.time_s + 5,
        counts=Counts(raft_entry_count=10, raft_payload_bytes=4096),
        process=ProcessMemory(
            resident_bytes=12_000, mapped_bytes=500, proportional_bytes=3
        ),
    )
    found = compare(before, after)
    assert found.seconds == 5
    assert found.counts == (Change("raft_entry_count", 1000, 10),)
    assert found.counts[0].growth == -990
    assert found.process == (Change("resident_bytes", 10_000, 12_000),)


def test_components_are_sorted_by_absolute_growth() -> None:
    found = compare(
        capture(traced=traced(raft=4_000, mvcc=400, wal=80)),
        capture(traced=traced(raft=400, mvcc=1_200, wal=80, other=5)),
    )
    assert [(each.component, each.growth_bytes) for each in found.components] == [
        (Component.RAFT, -3_600),
        (Component.MVCC, 800),
    ]
    assert found.other_growth_bytes == 5


def test_growth_by_source_line_adds_up_to_the_growth_of_the_component() -> None:
    before = traced(raft=400)
    lines = {
        **before.lines,
        Component.RAFT: (
            Line("miniet/raft/a.py", 10, 900, 7),
            Line("miniet/raft/c.py", 5, 50, 2),
        ),
    }
    after = replace(
        before,
        lines=lines,
        bytes_by_component={**before.bytes_by_component, Component.RAFT: 950},
    )
    (found,) = compare(capture(traced=before), capture(traced=after)).components
    assert found.lines == (
        Line("miniet/raft/a.py", 10, 600, 4),
        Line("miniet/raft/b.py", 20, -100, -1),
        Line("miniet/raft/c.py", 5, 50, 2),
    )
    assert found.growth_bytes == sum(line.bytes for line in found.lines) == 550


def test_growth_is_measured_from_zero_if_tracing_began_between_captures() -> None:
    after = traced(raft=400)
    for before in (None, replace(traced(raft=300), since_s=1.0)):
        found = compare(capture(traced=before), capture(traced=after))
        assert [each.growth_bytes for each in found.components] == [400]
        assert found.notes == (
            "tracing began after the first capture, so only later growth is shown",
        )


def test_growth_by_component_is_reported_unavailable_without_tracing() -> None:
    found = compare(capture(traced=traced(raft=400)), capture())
    assert found.components == ()
    assert found.notes == (
        "tracing was off in the second capture, so growth by component is "
        "unavailable; start tracing with `miniet memory ENDPOINT --trace on`",
    )


def test_comparison_of_real_etcd_captures_has_no_note_about_tracemalloc() -> None:
    etcd = capture(go=go_memory())
    assert compare(etcd, etcd).notes == ()


def test_comparison_notes_when_captures_come_from_different_server_versions() -> None:
    found = compare(capture(product="etcd 3.4.23"), capture())
    assert (
        "the captures are from different server versions, etcd 3.4.23 and miniet 0.1.0"
        in found.notes
    )


def test_processes_on_other_machines_are_left_out() -> None:
    assert compare(capture(process=None), capture()).process == ()
