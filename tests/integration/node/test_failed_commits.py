"""After a failed or interrupted commit, a node has every write or rejects all calls."""

import resource
import sys
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from unittest.mock import patch

import pytest

import miniet
from miniet.backend.files import close_replaced
from miniet.common.units import MIB


def memory(node):
    tracemalloc.start()
    try:
        return node.memory()
    finally:
        tracemalloc.stop()


READS = {
    "size_bytes": lambda node: node.backend.size_bytes,
    "size_in_use_bytes": lambda node: node.backend.size_in_use_bytes,
    "path": lambda node: node.backend.path,
    "statistics": lambda node: node.backend.statistics(),
    "read_tx": lambda node: node.backend.read_tx().close(),
    "print": repr,
}
COMMITS = READS | {
    "commit": lambda node: node.backend.commit(),
    "advance": lambda node: node.advance(0),
    "compact": lambda node: node.compact(2),
    "defragment": miniet.ToyNode.defragment,
    "restart": miniet.ToyNode.restart,
}
LATER_CALLS = [
    lambda node: node.get("key"),
    lambda node: node.put("key"),
    lambda node: node.watch("key"),
    lambda node: node.advance(0),
    miniet.ToyNode.restart,
]


@pytest.fixture
def node():
    """A node with 2 MiB of uncommitted writes."""
    with miniet.ToyNode() as node:
        for _ in range(2):
            node.put("key", bytes(MIB))
        yield node


@contextmanager
def full_disk():
    """Limit the size of files. Python ignores SIGXFSZ, so a larger write fails."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (MIB, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


@contextmanager
def at_each_line(action, module="miniet."):
    """Call `action` before each line of `module` that runs, as a debugger can."""

    def trace(frame, event, _):
        if not frame.f_globals.get("__name__", "").startswith(module):
            return None
        if event == "line":
            action()
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(previous)


def is_interrupted(call, node, line_count, module="miniet."):
    """Run `call(node)`, and press Ctrl-C if it needs more than `line_count` lines."""
    lines = count()

    def interrupt():
        if next(lines) == line_count:
            raise KeyboardInterrupt

    with suppress(KeyboardInterrupt), at_each_line(interrupt, module):
        call(node)
        return False
    return True


@pytest.mark.parametrize(
    "commit",
    [*COMMITS.values(), pytest.param(memory, marks=pytest.mark.traced)],
    ids=[*COMMITS, "memory"],
)
def test_node_rejects_every_call_after_a_commit_to_a_full_disk(node, commit):
    with full_disk(), pytest.raises(miniet.DataError, match="free up space") as raised:
        commit(node)
    assert "restart" not in raised.value.remedy
    for call in LATER_CALLS:
        with pytest.raises(RuntimeError, match=r"failed.*create a new toy node$"):
            call(node)
    with pytest.raises(miniet.MinietError, match=r"new toy node$|is not open"):
        len(node.backend)
    assert str(node).startswith("ToyNode at revision 3")
    assert "commit failed" in str(node)


@pytest.mark.traced  # it follows Python's frames
@pytest.mark.parametrize("name", ["size_bytes", "print", "commit", "advance"])
def test_ctrl_c_at_any_line_of_a_commit_keeps_every_write_or_ends_the_node(name):
    outcomes = set()
    for line_count in count(step=1 if name == "size_bytes" else 5):
        with miniet.ToyNode() as node:
            node.put("key", "value")
            if not is_interrupted(COMMITS[name], node, line_count):
                break
            assert str(node).startswith("ToyNode at revision 2")
            with suppress(miniet.DataError):
                assert len(node.backend) == 1
            try:
                assert node.get("key") == b"value"
            except RuntimeError as error:
                outcomes.add(
                    "interrupted" if "was interrupted" in str(error) else error
                )
                continue
            node.put("other")
            node.restart()
            assert (node.get("key"), node.revision()) == (b"value", 3)
            outcomes.add("works")
    assert outcomes == {"works", "interrupted"}


@pytest.mark.traced
@pytest.mark.extended
@pytest.mark.parametrize(
    ("call", "module"),
    [
        (lambda node: node.compact(5), "miniet.mvcc.tree_index"),
        (lambda node: node.compact(5), "miniet.memory.bookkeeping.key_arrays"),
        (miniet.ToyNode.restart, "miniet.mvcc.tree_index"),
    ],
)
def test_memory_works_after_ctrl_c_at_any_line_that_changes_the_key_index(call, module):
    for line_count in count():
        with miniet.ToyNode() as node:
            for _ in range(2):
                node.txn(success={"deleted": "", "live": ""})
            node.delete("deleted")
            node.compact(3)
            node.put("live")
            if not is_interrupted(call, node, line_count, module):
                break
            assert memory(node).etcd["keyIndex"] >= 0
    assert line_count > 10


@pytest.mark.patching
def test_ctrl_c_after_a_defragmentation_closed_the_old_file_stays_ctrl_c(node):
    def close_and_interrupt(fd):
        close_replaced(fd)
        raise KeyboardInterrupt

    with (
        patch("miniet.backend.backend.close_replaced", close_and_interrupt),
        pytest.raises(KeyboardInterrupt),  # not an OSError from closing it again
    ):
        node.defragment()


@pytest.mark.traced  # it follows Python's frames
def test_size_after_an_interrupted_put_includes_the_earlier_writes(node):
    assert is_interrupted(lambda node: node.put("key"), node, line_count=100)
    assert node.backend.size_bytes > 2 * MIB
    with pytest.raises(RuntimeError, match="was interrupted"):
        node.get("key")


@pytest.mark.traced  # it follows Python's frames
def test_debugger_that_prints_the_node_does_not_commit_half_of_a_call(node):
    commit_count = node.backend.statistics().commit_count
    with at_each_line(lambda: repr(node)):
        node.txn(success={"a": "1", "b": "2", "key": None})
    assert node.backend.statistics().commit_count == commit_count + 1
    assert [pair.key for pair in node.range("", prefix=True).kvs] == [b"a", b"b"]


def test_closed_node_shows_the_size_of_every_write(node):
    node.close()
    assert node.backend.size_bytes > node.backend.size_in_use_bytes > 2 * MIB
    assert "<Backend 2.0 MiB" in str(node)
    assert "failed" not in str(node)


def test_close_on_a_full_disk_deletes_the_file_without_an_error():
    with full_disk(), miniet.ToyNode() as node:
        path = node.backend.path
        node.put("key", bytes(MIB))
    assert not path.parent.exists()
    assert "commit failed" in str(node)


@pytest.mark.traced  # it follows Python's frames
def test_ctrl_c_in_the_last_commit_still_deletes_the_file():
    node = miniet.ToyNode()
    path = node.backend.path
    node.put("key")
    assert is_interrupted(miniet.ToyNode.close, node, line_count=30)
    assert not path.parent.exists()


def test_close_on_another_thread_does_not_commit(node):
    with ThreadPoolExecutor() as pool:
        pool.submit(node.close).result()
        assert pool.submit(lambda: node.backend.size_bytes).result() < MIB
