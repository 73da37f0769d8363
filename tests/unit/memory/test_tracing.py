"""Tracing switched on and off, and read here and in a child."""

import gc
import os
import signal
import threading
import time
import tracemalloc
import warnings
from collections.abc import Iterator
from pathlib import Path
from queue import Queue

import lmdb
import pytest

from miniet.common.protowire import varint
from miniet.memory import tracing
from miniet.memory.components import Component
from miniet.memory.tracing import TracingError, read_traced, read_traced_apart
from miniet.raft import Entry, MemoryStorage
from tests.support.served import wait_until

pytestmark = pytest.mark.traced


@pytest.fixture
def traced() -> Iterator[None]:
    # A collection between two readings would free traced blocks.
    gc.disable()
    tracing.start()
    yield
    tracing.stop()
    gc.enable()


@pytest.fixture
def children(monkeypatch: pytest.MonkeyPatch) -> Queue[int]:
    """The ids of the processes that this test forks; other tests have children too."""
    forked: Queue[int] = Queue()
    fork = os.fork
    # The wrapper takes the warning out of reach of miniet's own filter, and Python 3.15
    # raises it from `fork` if warnings are errors.
    warnings.filterwarnings("ignore", ".*fork", DeprecationWarning, __name__)

    def fork_and_note() -> int:
        if pid := fork():
            forked.put(pid)
        return pid

    monkeypatch.setattr(os, "fork", fork_and_note)
    return forked


@pytest.fixture
def permit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A child reads the traces only when this file exists."""
    path, reading = tmp_path / "permit", tracing.read_sizes

    def wait_and_read() -> object:
        wait_until(path.exists, "the permit")
        return reading()

    monkeypatch.setattr(tracing, "read_sizes", wait_and_read)
    return path


def filled_storage(count: int) -> MemoryStorage:
    """Return a raft log whose array raft itself has made."""
    storage = MemoryStorage()
    entries = [Entry(1, index) for index in range(1, count + 1)]
    for entry in entries:
        storage.append([entry])
    return storage


@pytest.mark.usefixtures("traced")
def test_blocks_are_attributed_to_the_allocating_component_and_line() -> None:
    before = read_traced().bytes_by_component
    storage = filled_storage(1000)
    found = read_traced()
    grown = {c: found.bytes_by_component[c] - before[c] for c in Component}
    assert grown.pop(Component.RAFT) >= 8 * 1000
    assert set(grown.values()) == {0}
    (line,) = [line for line in found.lines[Component.RAFT] if line.bytes >= 8000]
    assert line.file == "miniet/raft/memory_storage.py"
    assert line.blocks == 1
    assert storage.last_index() == 1000


@pytest.mark.usefixtures("traced")
def test_allocations_outside_any_component_are_reported_as_other_bytes() -> None:
    before = read_traced()
    kept = [varint(1000 + number) for number in range(5000)]
    found = read_traced()
    assert found.other_bytes - before.other_bytes > 5000 * 30
    assert found.other_blocks - before.other_blocks >= 5000
    assert len(kept) == 5000


@pytest.mark.usefixtures("traced")
def test_every_traced_byte_is_attributed_exactly_once() -> None:
    kept = [bytearray(1000) for _ in range(100)]
    total = tracemalloc.get_traced_memory()[0]
    found = read_traced()
    # What reading itself has allocated in between is traced too.
    assert found.total_bytes == pytest.approx(total, abs=2000)
    for component, lines in found.lines.items():
        booked = found.bytes_by_component[component]
        assert booked == sum(line.bytes for line in lines)
        assert found.blocks_by_component[component] == sum(x.blocks for x in lines)
        assert list(lines) == sorted(lines, key=lambda line: -line.bytes)
    assert len(kept) == 100


@pytest.mark.usefixtures("traced")
def test_read_traced_reports_tracing_overhead_and_start_time() -> None:
    spike = bytearray(1_000_000)
    del spike
    found = read_traced()
    assert found.frame_count == tracing.FRAME_COUNT
    assert found.peak_bytes > 1_000_000
    assert found.tracer_bytes > 0
    assert time.time() - 60 < found.since_s <= time.time()


@pytest.mark.usefixtures("traced")
def test_traces_read_in_a_child_process_match_those_read_in_process() -> None:
    storage = filled_storage(5000)
    here, apart = read_traced(), read_traced_apart()
    for component in Component:
        assert apart.bytes_by_component[component] == pytest.approx(
            here.bytes_by_component[component], abs=1000
        )
    assert apart.lines[Component.RAFT][0] == here.lines[Component.RAFT][0]
    assert apart.since_s == here.since_s
    assert storage.last_index() == 5000


@pytest.mark.usefixtures("traced")
def test_child_process_closes_inherited_file_descriptors(
    children: Queue[int], permit: Path
) -> None:
    receiver, sender = os.pipe()
    reading = threading.Thread(target=read_traced_apart)
    reading.start()
    child = children.get(timeout=30)
    os.close(sender)
    # This ends when no process has the other side any more.
    assert os.read(receiver, 1) == b""
    ended = os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    assert ended is None, "the child ended before it let go"
    permit.touch()
    reading.join()
    os.close(receiver)


@pytest.mark.usefixtures("traced", "permit")
def test_child_process_that_reads_traces_is_killed_on_timeout(
    children: Queue[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tracing, "_APART_S_MAX", 0)
    with pytest.raises(TracingError, match=f"signal {signal.SIGKILL.value}"):
        read_traced_apart()
    with pytest.raises(ChildProcessError):
        os.waitpid(children.get(timeout=30), os.WNOHANG)


@pytest.mark.usefixtures("traced")
def test_child_process_can_read_traces_when_sigchld_is_ignored(permit: Path) -> None:
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(tracing, "_APART_S_MAX", 0)
            with pytest.raises(TracingError, match="exit code 1"):
                read_traced_apart()
        permit.touch()
        assert read_traced_apart().frame_count == tracing.FRAME_COUNT
    finally:
        signal.signal(signal.SIGCHLD, before)


@pytest.mark.usefixtures("traced")
def test_other_threads_keep_running_while_a_child_process_reads_traces(
    children: Queue[int], permit: Path
) -> None:
    ended = threading.Event()

    def read() -> None:
        read_traced_apart()
        ended.set()

    reading = threading.Thread(target=read)
    reading.start()
    children.get(timeout=30)
    for _ in range(20):
        assert not ended.wait(0.001)
    permit.touch()
    reading.join()
    assert ended.is_set()


def test_read_traced_raises_tracing_error_when_tracing_is_off() -> None:
    assert not tracemalloc.is_tracing()
    for read in (read_traced, read_traced_apart):
        with pytest.raises(TracingError, match="tracing is off"):
            read()


def test_start_and_stop_are_idempotent() -> None:
    tracing.start(3)
    tracing.start(5)
    since_s = read_traced().since_s
    assert tracemalloc.is_tracing()
    assert tracemalloc.get_traceback_limit() == 3
    tracing.start()
    assert read_traced().since_s == since_s
    tracing.stop()
    tracing.stop()
    assert not tracemalloc.is_tracing()


def test_lmdb_statistics_intern_no_new_strings(tmp_path: Path) -> None:
    with lmdb.open(str(tmp_path)) as environment:
        keys = [*environment.stat(), *environment.info()]
    assert {*map(id, keys)} <= {*map(id, tracing._LMDB_KEYS)}
