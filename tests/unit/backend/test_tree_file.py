"""Files read from outside, in both formats, whole and while they are written."""

import random
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from miniet.backend import Backend, BackendDamagedError, BoltSnapshot, open_tree_file
from miniet.common.schema import (
    AUTH_USERS_BUCKET,
    BUCKETS,
    KEY_BUCKET,
    LEASE_BUCKET,
    META_BUCKET,
)

Pairs = dict[bytes, bytes]

CONTENTS: dict[str, dict[bytes, Pairs]] = {
    "empty": {},
    "one page": {META_BUCKET: {b"a": b"1", b"b": b""}},
    "some levels": {KEY_BUCKET: {b"%017d" % i: b"%d" % i * 30 for i in range(9_000)}},
    "large values": {
        KEY_BUCKET: {b"%d" % i: bytes([i]) * (i * 3_000) for i in range(30)},
        LEASE_BUCKET: {b"last": bytes(200_000)},
    },
    "long keys": {AUTH_USERS_BUCKET: {b"%0511d" % i: b"" for i in range(300)}},
}


@pytest.fixture(params=["LMDB", "bbolt"])
def write(request: pytest.FixtureRequest, path: Path) -> Callable[..., Path]:
    """Write buckets into a file of either format."""

    def write_file(contents: dict[bytes, Pairs]) -> Path:
        backend = Backend(path, quota_bytes=0, durable=False)
        backend.open()
        for bucket, pairs in contents.items():
            for key, value in pairs.items():
                backend.batch_tx.put(bucket, key, value)
        backend.commit()
        with backend.read_tx() as tx:
            bolt = b"".join(BoltSnapshot(tx))
        backend.close()
        if request.param == "bbolt":
            path.write_bytes(bolt)
        return path

    return write_file


@pytest.mark.parametrize("contents", CONTENTS.values(), ids=CONTENTS)
def test_iteration_yields_each_record_once_in_reverse_key_order(
    write: Callable[..., Path], contents: dict[bytes, Pairs]
) -> None:
    with closing(open_tree_file(write(contents))) as file:
        assert file.buckets == {*BUCKETS}
        for bucket in BUCKETS:
            expected = sorted(contents.get(bucket, {}).items(), reverse=True)
            assert list(file.pairs(bucket)) == expected
        assert list(file.pairs(b"none of them")) == []
        assert not file.damages
        pages = file.page_count
        assert pages <= file.state.page_count
        # What is read again is not counted again.
        assert len(list(file.pairs(KEY_BUCKET))) == len(contents.get(KEY_BUCKET, {}))
        assert file.page_count == pages


def test_non_database_files_are_rejected(path: Path) -> None:
    for content in (b"", b"text", bytes(10_000), b"\xff" * 10_000):
        path.write_bytes(content)
        with pytest.raises(BackendDamagedError, match="both meta pages"):
            open_tree_file(path)


@pytest.fixture
def busy(path: Path) -> Iterator[Backend]:
    backend = Backend(path, quota_bytes=0, durable=False)
    backend.open()
    for i in range(20_000):
        backend.batch_tx.append(KEY_BUCKET, b"%08d" % i, b"%08d" % i * 10)
    backend.commit()
    yield backend
    backend.close()


def test_scan_yields_all_unchanged_records_during_concurrent_writes(
    busy: Backend, path: Path
) -> None:
    source = random.Random(3)
    with closing(open_tree_file(path)) as file:
        met = []
        for key, value in file.pairs(KEY_BUCKET):
            assert value == key * 10
            met.append(int(key))
            if len(met) % 500 == 0:  # a compaction, and new writes
                for _ in range(300):
                    busy.batch_tx.delete(
                        KEY_BUCKET, b"%08d" % source.randrange(0, 20_000, 2)
                    )
                new = 20_000 + len(met)
                for i in range(new, new + 500):
                    busy.batch_tx.append(KEY_BUCKET, b"%08d" % i, b"%08d" % i * 10)
                busy.commit()
        assert file.restart_count > 10
        assert not file.damages
    assert met == sorted(set(met), reverse=True)
    assert {*range(1, 20_000, 2)} <= {*met} <= {*range(20_000)}


def test_reader_switches_to_the_newest_commit_before_pages_are_reused(
    busy: Backend, path: Path
) -> None:
    """The root of the bucket may be a leaf by now, and would pass for all of it."""
    with closing(open_tree_file(path)) as file:
        for i in range(20_000, 21_000):
            busy.batch_tx.append(KEY_BUCKET, b"%08d" % i, b"%08d" % i * 10)
            busy.commit()
        assert len(list(file.pairs(KEY_BUCKET))) == 21_000


@pytest.mark.parametrize("write", ["bbolt"], indirect=True)  # LMDB has no checksum
def test_torn_meta_page_falls_back_to_the_previous_commit(
    write: Callable[..., Path], path: Path
) -> None:
    contents = {KEY_BUCKET: {b"%017d" % i: b"v" for i in range(1000)}}
    write(contents)
    with closing(open_tree_file(path)) as file:
        newest = file.state.transaction_id
    with open(path, "r+b") as content:
        content.seek(72)  # the checksum of page 0
        content.write(b"torn")
    with closing(open_tree_file(path)) as file:
        assert file.state.transaction_id == newest - 1
        assert len(list(file.pairs(KEY_BUCKET))) == 1000
        assert file.restart_count == 0
