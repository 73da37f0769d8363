"""The retired `accounts`: its rows add up to what is resident, whatever is known."""

from dataclasses import replace

import pytest

from miniet.memory import tracing
from miniet.memory.capture import Capture
from miniet.memory.process import ProcessMemory, read_process
from miniet.retired import Account, accounts
from miniet.server.member.allocator import trim
from tests.support.proc import needs_proc
from tests.unit.memory.captures import capture, go_memory, traced

CAPTURES = {
    "tracing off": capture(),
    "tracing on": capture(traced=traced(raft=400, mvcc=40, server=100, other=7)),
    "no baseline": capture(baseline=None, traced=traced(wal=8)),
    "no map": capture(process=ProcessMemory(resident_bytes=9_000)),
    "shrunk": capture(process=ProcessMemory(resident_bytes=3_000, mapped_bytes=9)),
    "real etcd": capture(baseline=None, go=go_memory()),
    "real etcd, lazily freed": capture(
        baseline=None,
        go=go_memory(),
        process=ProcessMemory(resident_bytes=9_000, lazy_free_bytes=70),
    ),
}


def by_name(made: Capture) -> dict[str, Account]:
    rows = {row.name: row for row in accounts(made)}
    assert len(rows) == len(accounts(made))
    return rows


@pytest.mark.parametrize("made", CAPTURES.values(), ids=CAPTURES)
def test_memory_breakdown_adds_up_to_rss(made: Capture) -> None:
    assert made.process is not None
    rows = accounts(made)
    assert sum(row.bytes for row in rows) == made.process.resident_bytes
    assert rows[-1].name == "unexplained"
    assert all(row.note for row in rows)


def test_breakdown_lists_every_component_while_tracing_is_on() -> None:
    rows = by_name(capture(traced=traced(raft=400, server=100, other=7)))
    assert {name: row.bytes for name, row in rows.items()} == {
        "baseline": 3_900,
        "raft log": 400,
        "key index": 0,
        "backend": 0,
        "leases": 0,
        "watchers": 0,
        "WAL buffers": 0,
        "engine": 0,
        "connections, requests": 100,
        "other Python objects": 7,
        "tracemalloc": 60,
        "mapped database file": 500,
        "unexplained": 10_000 - 3_900 - 400 - 100 - 7 - 60 - 500,
    }


def test_unexplained_memory_has_a_note_when_tracing_is_off() -> None:
    rows = by_name(capture())
    assert list(rows) == ["baseline", "mapped database file", "unexplained"]
    assert rows["unexplained"].bytes == 10_000 - 3_900 - 500
    assert "tracing is off" in rows["unexplained"].note


def test_mapped_file_pages_are_not_double_counted_in_the_baseline() -> None:
    made = capture(
        process=ProcessMemory(resident_bytes=4_000, mapped_bytes=100),
        baseline=ProcessMemory(resident_bytes=4_000, mapped_bytes=100),
    )
    assert by_name(made)["unexplained"].bytes == 0


def test_breakdown_explains_why_its_remainder_is_negative_if_it_exceeds_rss() -> None:
    made = capture(process=ProcessMemory(resident_bytes=3_000))
    remainder = by_name(made)["unexplained"]
    assert remainder.bytes == -900
    assert "also counted in the baseline" in remainder.note


def test_breakdown_of_a_real_etcd_itemizes_the_go_heap() -> None:
    rows = by_name(CAPTURES["real etcd, lazily freed"])
    assert [rows[name].bytes for name in list(rows)[:-1]] == [6, 1, 70, 2]


def test_breakdown_is_empty_for_a_process_on_another_machine() -> None:
    assert accounts(capture(process=None)) == ()


@pytest.mark.traced
@needs_proc
def test_allocation_in_this_process_is_reported_under_other_python_objects() -> None:
    tracing.start()
    try:
        trim()  # otherwise, `kept` can reuse resident memory that earlier tests freed
        baseline = read_process()
        kept = bytearray(b"x") * (32 << 20)
        made = replace(
            capture(),
            process=read_process(),
            baseline=baseline,
            traced=tracing.read_traced(),
        )
    finally:
        tracing.stop()
    rows = by_name(made)
    assert rows["other Python objects"].bytes >= len(kept)
    assert abs(rows["unexplained"].bytes) < 8 << 20
