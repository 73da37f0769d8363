"""Opening, transactions, commits, refusals."""

import fcntl
import os
import resource
import signal
import stat
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import lmdb
import pytest

from miniet.backend import Backend, BackendBusyError, BackendDamagedError
from miniet.backend.batch_tx import BatchTx
from miniet.backend.errors import (
    BackendClosedError,
    BackendFailedError,
    BackendFullError,
    BackendLockedError,
    KeySizeError,
)
from miniet.backend.read_tx import ReadTx
from miniet.common.schema import (
    ALARM_BUCKET,
    AUTH_USERS_BUCKET,
    BUCKETS,
    CONSISTENT_INDEX_KEY,
    KEY_BUCKET,
    META_BUCKET,
)
from miniet.errors import InvariantError
from miniet.mvcc import ports
from tests.support.invariants import check_invariants
from tests.support.proc import needs_proc
from tests.unit.backend.conftest import Opener


def contents(reader: ports.ReadTx, bucket: bytes = KEY_BUCKET) -> dict[bytes, bytes]:
    return {bytes(key): bytes(value) for key, value in reader.range(bucket, b"")}


def test_backend_satisfies_the_protocols_of_the_store(backend: Backend) -> None:
    port: ports.Backend = backend  # checked by mypy
    batch: ports.BatchTx = port.batch_tx
    batch.put(KEY_BUCKET, b"k", b"v")
    assert contents(batch) == {b"k": b"v"}


def test_new_file_has_ten_empty_buckets_and_mode_0600(
    backend: Backend, path: Path
) -> None:
    assert len(BUCKETS) == 10
    assert list(BUCKETS) == sorted(BUCKETS)
    for bucket in BUCKETS:
        assert contents(backend.batch_tx, bucket) == {}
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_closed_backend_leaves_one_file(open_backend: Opener, path: Path) -> None:
    open_backend().close()
    assert os.listdir(path.parent) == ["db"]


def test_reads_see_uncommitted_writes(backend: Backend) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"a", b"1")
    backend.batch_tx.put(KEY_BUCKET, b"a", b"2")
    assert backend.batch_tx.get(KEY_BUCKET, b"a") == b"2"
    backend.batch_tx.delete(KEY_BUCKET, b"a")
    assert backend.batch_tx.get(KEY_BUCKET, b"a") is None


def test_buckets_are_isolated(backend: Backend) -> None:
    backend.batch_tx.put(ALARM_BUCKET, b"a", b"")
    assert backend.batch_tx.get(META_BUCKET, b"a") is None
    assert backend.batch_tx.get(ALARM_BUCKET, b"a") == b""


@pytest.mark.parametrize(
    ("start", "end", "limit", "expected"),
    [
        (b"", None, 0, b"bdfh"),
        (b"b", b"f", 0, b"bd"),
        (b"a", b"e", 0, b"bd"),
        (b"c", None, 0, b"dfh"),
        (b"c", None, 2, b"df"),
        (b"b", b"f", 1, b"b"),
        (b"b", b"f", 9, b"bd"),
        (b"b", b"b", 0, b""),
        (b"f", b"b", 0, b""),
        (b"i", None, 0, b""),
        (b"", b"", 0, b""),
        (b"z" * 600, None, 0, b""),
    ],
)
def test_range_is_half_open_in_key_order(
    backend: Backend, start: bytes, end: bytes | None, limit: int, expected: bytes
) -> None:
    for key in (b"f", b"b", b"h", b"d"):
        backend.batch_tx.put(KEY_BUCKET, key, key * 2)
    backend.batch_tx.put(META_BUCKET, b"c", b"other bucket")
    found = [
        (bytes(key), bytes(value))
        for key, value in backend.batch_tx.range(KEY_BUCKET, start, end, limit)
    ]
    assert found == [(bytes((k,)), bytes((k, k))) for k in expected]


def test_append_out_of_order_is_rejected_and_writes_nothing(backend: Backend) -> None:
    backend.batch_tx.append(KEY_BUCKET, b"b", b"1")
    for key in (b"a", b"b"):
        with pytest.raises(InvariantError, match="out of order"):
            backend.batch_tx.append(KEY_BUCKET, key, b"2")
    assert contents(backend.batch_tx) == {b"b": b"1"}
    assert backend.statistics().uncommitted_operation_count == 1


def test_append_works_after_puts_and_deletes(backend: Backend) -> None:
    backend.batch_tx.append(KEY_BUCKET, b"b", b"")
    backend.batch_tx.put(KEY_BUCKET, b"d", b"")
    backend.batch_tx.append(KEY_BUCKET, b"e", b"")
    backend.batch_tx.delete(KEY_BUCKET, b"e")
    backend.batch_tx.append(KEY_BUCKET, b"e", b"")
    backend.commit()
    backend.batch_tx.append(KEY_BUCKET, b"f", b"")
    assert sorted(contents(backend.batch_tx)) == [b"b", b"d", b"e", b"f"]


def test_read_tx_sees_the_last_commit_until_closed(backend: Backend) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"a", b"1")
    backend.commit()
    backend.batch_tx.put(KEY_BUCKET, b"a", b"2")
    with backend.read_tx() as tx:
        backend.commit()
        for i in range(200):
            backend.batch_tx.put(KEY_BUCKET, b"%d" % i, bytes(3000))
            backend.commit()
        assert contents(tx) == {b"a": b"1"}
        assert tx.get(KEY_BUCKET, b"a") == b"1"
        assert backend.statistics().open_read_tx_count == 1
    assert backend.statistics().open_read_tx_count == 0
    with backend.read_tx() as tx:
        assert tx.get(KEY_BUCKET, b"a") == b"2"


def test_read_tx_can_be_used_and_closed_by_another_thread(backend: Backend) -> None:
    for i in range(2000):
        backend.batch_tx.append(KEY_BUCKET, b"%06d" % i, bytes(100))
    backend.commit()
    tx = backend.read_tx()
    found: list[int] = []

    def walk() -> None:
        found.append(sum(1 for _ in tx.range(KEY_BUCKET, b"")))
        tx.close()

    thread = threading.Thread(target=walk)
    thread.start()
    for i in range(50):
        backend.batch_tx.put(KEY_BUCKET, b"%06d" % i, b"new")
        backend.commit()
    thread.join()
    assert found == [2000]
    assert backend.statistics().open_read_tx_count == 0


def test_closing_a_read_tx_is_idempotent(backend: Backend) -> None:
    first, second = backend.read_tx(), backend.read_tx()
    first.close()
    first.close()
    assert backend.statistics().open_read_tx_count == 1
    with pytest.raises(BackendClosedError):
        first.get(KEY_BUCKET, b"k")
    second.close()


def test_too_many_read_txs_are_rejected(backend: Backend) -> None:
    opened: list[ReadTx] = []
    with pytest.raises(BackendBusyError) as caught:
        opened.extend(backend.read_tx() for _ in range(1000))
    assert caught.value.open_read_tx_count == len(opened) > 100
    for tx in opened:
        tx.close()
    backend.read_tx().close()


def test_close_commits_pending_writes(open_backend: Opener) -> None:
    first = open_backend()
    first.batch_tx.put(META_BUCKET, b"k", b"v")
    first.close()
    first.close()
    assert contents(open_backend().batch_tx, META_BUCKET) == {b"k": b"v"}


def test_close_fails_while_a_read_tx_is_open(backend: Backend) -> None:
    tx = backend.read_tx()
    with pytest.raises(BackendBusyError):
        backend.close()
    tx.close()
    backend.close()


def test_operations_raise_before_open_and_after_close(path: Path) -> None:
    backend = Backend(path, quota_bytes=0, durable=False)
    for _ in range(2):
        for call in (
            lambda: backend.batch_tx.put(KEY_BUCKET, b"k", b"v"),
            lambda: backend.batch_tx.append(KEY_BUCKET, b"k", b"v"),
            lambda: backend.batch_tx.delete(KEY_BUCKET, b"k"),
            lambda: backend.batch_tx.get(KEY_BUCKET, b"k"),
            lambda: backend.batch_tx.get_all(KEY_BUCKET, [b"k"]),
            lambda: list(backend.batch_tx.range(KEY_BUCKET, b"")),
            backend.commit,
            backend.read_tx,
            backend.defragment,
            backend.reset,
        ):
            with pytest.raises(BackendClosedError):
                call()
        backend.open()
        backend.close()


def test_opening_twice_raises_invariant_error(backend: Backend) -> None:
    with pytest.raises(InvariantError, match="already open"):
        backend.open()


# Commits


def test_commit_with_nothing_written_does_nothing(open_backend: Opener) -> None:
    calls: list[float] = []
    backend = open_backend(on_commit=calls.append)
    backend.before_commit = lambda: calls.append(-1.0)
    backend.commit()
    assert calls == []
    assert backend.statistics().commit_count == 0


def test_writes_of_the_before_commit_hook_join_the_same_commit(
    open_backend: Opener,
) -> None:
    took_s: list[float] = []
    backend = open_backend(on_commit=took_s.append)
    index = iter(range(1, 100))

    def save_index() -> None:
        value = next(index).to_bytes(8, "big")
        backend.batch_tx.put(META_BUCKET, CONSISTENT_INDEX_KEY, value)

    backend.before_commit = save_index
    for i in (1, 2):
        backend.batch_tx.put(KEY_BUCKET, b"%d" % i, b"v")
        backend.commit()
        with backend.read_tx() as tx:
            assert len(contents(tx)) == i
            assert tx.get(META_BUCKET, CONSISTENT_INDEX_KEY) == i.to_bytes(8, "big")
    assert len(took_s) == 2
    assert all(seconds >= 0 for seconds in took_s)
    assert backend.statistics().uncommitted_operation_count == 0


def test_periodic_commit_happens_only_at_the_batch_interval_or_the_batch_limit(
    open_backend: Opener,
) -> None:
    backend = open_backend(batch_limit=3, batch_interval_s=0.1)
    put = backend.batch_tx.put

    assert not backend.step_commit(10.0)  # nothing written; the next is due at 10.1
    put(KEY_BUCKET, b"a", b"")
    put(KEY_BUCKET, b"a", b"")
    assert not backend.step_commit(10.05)
    put(KEY_BUCKET, b"a", b"")
    assert backend.step_commit(10.06)  # by operations
    put(KEY_BUCKET, b"a", b"")
    assert not backend.step_commit(10.09)
    assert backend.step_commit(10.1)  # by time
    assert not backend.step_commit(10.3)
    assert backend.statistics().commit_count == 2


READS: dict[str, Callable[[BatchTx], object]] = {
    "get": lambda tx: tx.get(KEY_BUCKET, b"a"),
    "get_all": lambda tx: tx.get_all(KEY_BUCKET, [b"a"])[0],
    "range": lambda tx: next(tx.range(KEY_BUCKET, b""))[1],
    "keys": lambda tx: tx.get(KEY_BUCKET, bytes(next(tx.keys(KEY_BUCKET, b"")))),
}
WRITES: dict[str, Callable[[BatchTx], None]] = {
    "put": lambda tx: tx.put(KEY_BUCKET, b"b", b""),
    "append": lambda tx: tx.append(KEY_BUCKET, b"b", b""),
    "delete": lambda tx: tx.delete(KEY_BUCKET, b"b"),
}


@pytest.mark.parametrize("name", [*READS, *WRITES])
def test_calls_wait_for_a_commit_in_the_background(
    open_backend: Opener, name: str
) -> None:
    backend = open_backend(in_background=True)
    value = bytes(8 << 20)  # takes the disk a while
    backend.batch_tx.put(KEY_BUCKET, b"a", value)
    assert backend.step_commit(1.0)
    assert backend.statistics().uncommitted_operation_count == 0
    if name in READS:
        assert READS[name](backend.batch_tx) == value
    else:
        WRITES[name](backend.batch_tx)
        assert backend.statistics().uncommitted_operation_count == 1
    with backend.read_tx() as tx:
        assert tx.get(KEY_BUCKET, b"a") == value


@pytest.mark.parametrize(("kept_bytes", "waits"), [(1 << 20, False), (16 << 20, True)])
def test_appends_during_a_background_commit_are_buffered_up_to_a_limit(
    open_backend: Opener, kept_bytes: int, waits: bool
) -> None:
    backend = open_backend(in_background=True)
    backend.batch_tx.append(KEY_BUCKET, b"a", b"1")
    # The commit begins only after this.
    before_commit = backend._committer._executor.submit(threading.Event().wait, 0.1)
    assert backend.step_commit(1.0)
    backend.batch_tx.append(KEY_BUCKET, b"b", bytes(kept_bytes))
    backend.batch_tx.append(KEY_BUCKET, b"c", b"3")
    assert before_commit.done() == waits
    assert backend.statistics().uncommitted_operation_count == 2
    assert [*contents(backend.batch_tx)] == [b"a", b"b", b"c"]


def test_large_batch_triggers_an_early_background_commit(
    open_backend: Opener,
) -> None:
    backend = open_backend(in_background=True)
    assert not backend.step_commit(10.0)  # the next is due at 10.1
    for number in range(32):
        assert not backend.step_commit(10.01)
        backend.batch_tx.put(KEY_BUCKET, b"%d" % number, bytes(256 << 10))
    assert backend.step_commit(10.02)


@pytest.mark.parametrize("in_background", [False, True])
def test_large_value_is_committed_immediately_only_in_background_mode(
    open_backend: Opener, in_background: bool
) -> None:
    backend = open_backend(in_background=in_background)
    assert not backend.step_commit(10.0)
    backend.batch_tx.put(KEY_BUCKET, b"a", bytes(512 << 10))
    assert backend.step_commit(10.01) == in_background


def test_closing_waits_for_a_commit_in_the_background(open_backend: Opener) -> None:
    backend = open_backend(in_background=True)
    backend.batch_tx.put(KEY_BUCKET, b"a", bytes(8 << 20))
    backend.step_commit(1.0)
    backend.batch_tx.put(KEY_BUCKET, b"b", b"")
    backend.step_commit(2.0)
    backend.close(commit=False)
    assert [*contents(open_backend().batch_tx)] == [b"a", b"b"]


def test_statistics_count_uncommitted_operations_and_bytes(backend: Backend) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"key", b"value")
    backend.batch_tx.append(KEY_BUCKET, b"key2", b"")
    backend.batch_tx.delete(KEY_BUCKET, b"key")
    backend.batch_tx.delete(KEY_BUCKET, b"missing")
    statistics = backend.statistics()
    assert statistics.uncommitted_operation_count == 4
    assert statistics.uncommitted_bytes == 8 + 4
    backend.commit()
    statistics = backend.statistics()
    assert statistics.uncommitted_operation_count == 0
    assert statistics.uncommitted_bytes == 0


def test_stored_bytes_count_a_put_once_before_during_and_after_its_commit(open_backend):
    backend = open_backend(in_background=True)
    empty_bytes = backend.size_in_use_bytes
    backend.batch_tx.append(KEY_BUCKET, b"a", bytes(99_999))
    assert backend.stored_bytes == empty_bytes + 100_000

    assert backend.step_commit(0.0)
    backend.batch_tx.append(KEY_BUCKET, b"b", bytes(99))
    assert backend.stored_bytes == empty_bytes + 100_100

    backend.wait_committed()
    assert backend.size_in_use_bytes > empty_bytes + 100_000
    assert backend.stored_bytes == backend.size_in_use_bytes + 100


# Keys that cannot be


@pytest.mark.parametrize("key", [b"", b"k" * 512])
def test_invalid_key_size_is_rejected_and_the_backend_stays_usable(
    backend: Backend, key: bytes
) -> None:
    for write in (backend.batch_tx.put, backend.batch_tx.append):
        with pytest.raises(KeySizeError) as caught:
            write(AUTH_USERS_BUCKET, key, b"v")
        assert caught.value.key_bytes == len(key)
        assert "authUsers" in str(caught.value)
    assert backend.batch_tx.get(AUTH_USERS_BUCKET, key) is None
    assert backend.statistics().uncommitted_operation_count == 0
    backend.batch_tx.delete(AUTH_USERS_BUCKET, key)
    backend.batch_tx.put(AUTH_USERS_BUCKET, b"k" * 511, b"v")
    backend.commit()
    assert backend.batch_tx.get(AUTH_USERS_BUCKET, b"k" * 511) == b"v"


# Exclusive use


def test_second_backend_on_the_same_file_is_rejected(
    backend: Backend, open_backend: Opener
) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"k", b"v")
    with pytest.raises(BackendLockedError, match="in use"):
        open_backend()
    backend.commit()
    backend.close()
    assert contents(open_backend().batch_tx) == {b"k": b"v"}


@pytest.mark.extended
def test_file_lock_excludes_other_processes_before_and_after_defragment(
    backend: Backend, path: Path
) -> None:
    program = (
        "import sys\n"
        "from miniet.backend import Backend\n"
        "from miniet.backend.errors import BackendLockedError\n"
        "try:\n"
        "    Backend(sys.argv[1], quota_bytes=0).open()\n"
        "except BackendLockedError:\n"
        "    sys.exit(7)\n"
    )
    for _ in range(2):
        command = [sys.executable, "-c", program, str(path)]
        assert subprocess.run(command, check=False).returncode == 7
        backend.defragment()


def test_replacing_the_database_with_a_missing_file_fails_and_keeps_the_data(
    backend: Backend, path: Path
) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"k", b"v")
    with pytest.raises(FileNotFoundError):
        backend.replace(path.with_name("missing"))
    assert contents(backend.batch_tx) == {b"k": b"v"}


def test_open_fails_if_the_file_is_replaced_during_locking(
    backend: Backend, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The holder defragments between the other's opening of the file and its lock on
    # it, which then succeeds: on a file without a name.
    flock = fcntl.flock

    def defragment_first(fd: int, operation: int) -> None:
        monkeypatch.undo()
        backend.defragment()
        flock(fd, operation)

    monkeypatch.setattr(fcntl, "flock", defragment_first)
    with pytest.raises(BackendLockedError):
        Backend(path, quota_bytes=0).open()


# Damage


def test_file_with_missing_buckets_is_rejected(path: Path) -> None:
    lmdb.open(str(path), subdir=False, max_dbs=2, lib_version=0).close()
    env = lmdb.open(str(path), subdir=False, max_dbs=2, lib_version=0)
    env.open_db(KEY_BUCKET)
    env.close()
    with pytest.raises(BackendDamagedError, match="buckets: alarm, auth,"):
        Backend(path, quota_bytes=0).open()


def test_rejected_file_is_left_unchanged_and_unlocked(
    open_backend: Opener, path: Path
) -> None:
    path.write_bytes(b"no database " * 1000)
    for _ in range(2):
        with pytest.raises(BackendDamagedError) as caught:
            open_backend()
    assert caught.value.path == str(path)
    assert caught.value.remedy is not None
    assert path.read_bytes() == b"no database " * 1000


# Failures while running


def test_full_lmdb_map_fails_all_operations_until_reopen(open_backend: Opener) -> None:
    backend = open_backend(quota_bytes=1 << 16, map_spare_bytes=1 << 20)
    backend.batch_tx.put(KEY_BUCKET, b"kept", b"v")
    backend.commit()
    with pytest.raises(BackendFullError) as caught:
        backend.batch_tx.put(KEY_BUCKET, b"lost", bytes(1 << 21))
    assert caught.value.map_size_bytes == (1 << 20) + (1 << 17)
    for call in (
        lambda: backend.batch_tx.put(KEY_BUCKET, b"k", b"v"),
        lambda: backend.batch_tx.get(KEY_BUCKET, b"kept"),
        lambda: list(backend.batch_tx.range(KEY_BUCKET, b"")),
        backend.commit,
        backend.read_tx,
        backend.defragment,
        lambda: backend.step_commit(1e9),
    ):
        with pytest.raises(BackendFailedError):
            call()
    backend.close()
    reopened = open_backend(quota_bytes=1 << 16, map_spare_bytes=1 << 20)
    assert contents(reopened.batch_tx) == {b"kept": b"v"}


@pytest.mark.parametrize("in_background", [False, True])
def test_failed_commit_makes_the_backend_unusable_until_reopen(
    open_backend: Opener, in_background: bool
) -> None:
    backend = open_backend(in_background=in_background)
    backend.batch_tx.put(KEY_BUCKET, b"kept", b"v")
    backend.commit()
    backend.batch_tx.put(KEY_BUCKET, b"lost", bytes(1 << 20))
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    before = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 17, hard))
        with pytest.raises(BackendFailedError):
            _commit_in_a_step(backend)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        signal.signal(signal.SIGXFSZ, before)
    with pytest.raises(BackendFailedError):
        backend.commit()
    backend.close()
    assert contents(open_backend().batch_tx) == {b"kept": b"v"}


def _commit_in_a_step(backend: Backend) -> None:
    backend.step_commit(1.0)
    backend.batch_tx.get(KEY_BUCKET, b"lost")  # waits for the commit


def test_lmdb_map_has_spare_space_when_the_file_exceeds_the_quota(
    open_backend: Opener, path: Path
) -> None:
    backend = open_backend(quota_bytes=1 << 26, map_spare_bytes=0)
    backend.batch_tx.put(KEY_BUCKET, b"k", bytes(1 << 20))
    backend.close()
    backend = open_backend(quota_bytes=4096, map_spare_bytes=0)
    assert backend.statistics().map_size_bytes >= 2 * path.stat().st_size
    backend.batch_tx.delete(KEY_BUCKET, b"k")
    backend.commit()


# Sizes


def test_deleting_frees_pages_but_does_not_shrink_the_file(
    backend: Backend, path: Path
) -> None:
    for i in range(5000):
        backend.batch_tx.append(KEY_BUCKET, b"%06d" % i, bytes(200))
    backend.commit()
    full = backend.statistics()
    assert full.size_bytes == path.stat().st_size
    assert full.size_in_use_bytes > 5000 * 200
    for i in range(4999):
        backend.batch_tx.delete(KEY_BUCKET, b"%06d" % i)
        if i % 500 == 0:
            backend.commit()
    backend.commit()
    emptied = backend.statistics()
    assert emptied.size_bytes >= full.size_bytes
    assert emptied.size_in_use_bytes < 100_000
    check_invariants(backend)


def test_freed_pages_are_reused(backend: Backend) -> None:
    sizes = []
    for _ in range(12):
        for i in range(1000):
            backend.batch_tx.put(KEY_BUCKET, b"%06d" % i, bytes(200))
        backend.commit()
        sizes.append(backend.statistics().size_bytes)
    assert len(set(sizes[4:])) == 1


def test_size_in_use_includes_the_pages_of_large_values(backend: Backend) -> None:
    before = backend.statistics().size_in_use_bytes
    backend.batch_tx.put(KEY_BUCKET, b"k", bytes(1_000_000))
    backend.commit()
    grown = backend.statistics().size_in_use_bytes - before
    assert 1_000_000 < grown < 1_000_000 + 5 * 4096


# Reset


def test_reset_restores_an_empty_backend(backend: Backend, path: Path) -> None:
    fresh = backend.statistics()
    for i in range(1000):
        backend.batch_tx.append(KEY_BUCKET, b"%06d" % i, bytes(200))
    backend.commit()
    backend.batch_tx.put(META_BUCKET, b"uncommitted", b"")
    backend.reset()
    statistics = backend.statistics()
    assert statistics.size_bytes == fresh.size_bytes == path.stat().st_size
    assert statistics.uncommitted_operation_count == 0
    assert all(contents(backend.batch_tx, bucket) == {} for bucket in BUCKETS)
    backend.batch_tx.append(KEY_BUCKET, b"1", b"v")
    backend.commit()
    assert contents(backend.batch_tx) == {b"1": b"v"}


@needs_proc
def test_replaced_file_stays_mapped_until_its_last_reader_closes(backend):
    def is_old_file_mapped():
        return f"{backend.path} (deleted)" in Path("/proc/self/maps").read_text()

    other = Backend(backend.path.with_name("other"), quota_bytes=0)
    other.open()
    for each, value in ((backend, b"old"), (other, b"new")):
        each.batch_tx.put(KEY_BUCKET, b"k", value)
        each.commit()
    other.close()
    first, second = backend.read_tx(), backend.read_tx()
    backend.replace(other.path)
    first.close()
    assert (contents(second), contents(backend.batch_tx)) == (
        {b"k": b"old"},
        {b"k": b"new"},
    )
    assert is_old_file_mapped()
    second.close()
    assert not is_old_file_mapped()


def test_reset_fails_while_a_read_tx_is_open(backend: Backend) -> None:
    with backend.read_tx(), pytest.raises(BackendBusyError):
        backend.reset()


def test_repr_shows_sizes(backend: Backend) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"k", b"secret")
    assert "1 operations uncommitted" in repr(backend)
    assert "secret" not in repr(backend)


def test_last_commit_statistics_exclude_earlier_commits(backend: Backend) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"first", b"123")
    backend.batch_tx.put(KEY_BUCKET, b"second", b"")
    backend.commit()
    backend.batch_tx.put(KEY_BUCKET, b"third", b"12")
    backend.commit()
    statistics = backend.statistics()
    assert statistics.last_commit_operation_count == 1
    assert statistics.last_commit_bytes == len(b"third12")


def test_bytes_read_statistic_includes_get_and_range_calls_but_not_key_scans(
    backend: Backend,
) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"a", b"123")
    backend.batch_tx.put(KEY_BUCKET, b"b", b"4567")
    backend.forget_reads()
    assert list(backend.batch_tx.keys(KEY_BUCKET, b""))
    assert backend.statistics().read_bytes_total == 0
    assert backend.batch_tx.get(KEY_BUCKET, b"a") == b"123"
    assert backend.statistics().read_bytes_total == 3
    assert len(list(backend.batch_tx.range(KEY_BUCKET, b""))) == 2
    assert backend.statistics().read_bytes_total == 10
