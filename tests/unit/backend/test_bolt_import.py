"""The file of an etcd becomes the file of a backend, or stays as it is."""

from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random

import pytest

from miniet.auth.records import Role
from miniet.backend import (
    Backend,
    BackendDamagedError,
    BoltSnapshot,
    import_bolt_file,
    is_bolt_file,
    open_tree_file,
)
from miniet.backend.bolt import PAGE, PAGE_SIZE_BYTES
from miniet.common.schema import (
    AUTH_ROLES_BUCKET,
    BUCKETS,
    KEY_BUCKET,
    LEASE_BUCKET,
    MEMBERS_BUCKET,
    name_key,
)
from tests.support.crash_files import Disk, PowerFailure
from tests.support.invariants import check_invariants

Contents = dict[bytes, dict[bytes, bytes]]

SMALL: Contents = {
    KEY_BUCKET: {b"%04d" % i: b"%d" % i * 9 for i in range(300)},
    LEASE_BUCKET: {b"large": bytes(20_000), b"small": b""},
}
LARGE: Contents = {
    KEY_BUCKET: {b"%017d" % i: b"%d" % i * 30 for i in range(12_000)},
    LEASE_BUCKET: {b"%d" % i: bytes(3_000_000) for i in range(9)},
}


def write_bolt(path: Path, contents: Contents) -> bytes:
    backend = Backend(path, quota_bytes=0, durable=False)
    backend.open()
    for bucket, pairs in contents.items():
        for key, value in pairs.items():
            backend.batch_tx.put(bucket, key, value)
    backend.commit()
    with backend.read_tx() as tx:
        file = b"".join(BoltSnapshot(tx))
    backend.close()
    path.write_bytes(file)
    return file


def read(path: Path) -> Contents:
    backend = Backend(path, quota_bytes=0, durable=False)
    backend.open()
    check_invariants(backend)
    found = {
        bucket: {bytes(k): bytes(v) for k, v in backend.batch_tx.range(bucket, b"")}
        for bucket in BUCKETS
    }
    backend.close()
    return {bucket: pairs for bucket, pairs in found.items() if pairs}


@pytest.mark.extended
@pytest.mark.parametrize(
    "contents", [{}, SMALL, LARGE], ids=["empty", "small", "large"]
)
def test_import_copies_every_record_and_keeps_the_original_file(
    path: Path, contents: Contents
) -> None:
    file = write_bolt(path, contents)
    assert is_bolt_file(path)
    kept = import_bolt_file(path, {}, sync=False)
    assert not is_bolt_file(path)
    assert read(path) == contents
    assert kept == path.with_name("db.bbolt")
    assert kept.read_bytes() == file


def test_import_replaces_the_contents_of_a_bucket_with_the_supplied_records(
    path: Path,
) -> None:
    write_bolt(path, {MEMBERS_BUCKET: {b"old": b"1"}, KEY_BUCKET: {b"a": b"1"}})
    import_bolt_file(path, {MEMBERS_BUCKET: {b"b": b"2", b"a": b"1"}}, sync=False)
    assert read(path) == {
        MEMBERS_BUCKET: {b"a": b"1", b"b": b"2"},
        KEY_BUCKET: {b"a": b"1"},
    }


def test_import_does_not_overwrite_earlier_backups(path: Path) -> None:
    files = [write_bolt(path, {})]
    first = import_bolt_file(path, {}, sync=False)
    files.append(write_bolt(path, SMALL))
    second = import_bolt_file(path, {}, sync=False)
    assert [first.read_bytes(), second.read_bytes()] == files
    assert second == path.with_name("db.bbolt.2")


def test_original_file_survives_a_power_loss_at_any_point_of_import(
    tmp_path: Path,
) -> None:
    for calls in count():
        root = tmp_path / f"{calls}"
        root.mkdir()
        file = write_bolt(root / "db", SMALL)
        (root / "db-lock").unlink(missing_ok=True)
        disk = Disk(root)
        disk.calls_left = calls
        is_done = False
        with disk.watched():
            try:
                import_bolt_file(root / "db", {}, sync=True)
                is_done = True
            except PowerFailure:
                pass
        left = disk.left(tmp_path / f"{calls} left", Random(calls))
        disk.close()
        assert is_bolt_file(left / "db") or (left / "db.bbolt").read_bytes() == file
        if is_bolt_file(left / "db"):
            assert not is_done
            import_bolt_file(left / "db", {}, sync=False)
        assert read(left / "db") == SMALL
        assert (left / "db.bbolt").read_bytes() == file
        assert {path.name for path in left.iterdir()} == {"db", "db.bbolt"}
        if is_done:
            break
    assert calls >= 5


@pytest.mark.parametrize("damage", ["torn page", "circle", "keys out of order"])
def test_corrupt_file_is_rejected_and_left_unchanged(path: Path, damage: str) -> None:
    file = bytearray(write_bolt(path, SMALL))
    if damage == "torn page":
        at = 4 * PAGE_SIZE_BYTES
        file[at : at + PAGE_SIZE_BYTES] = bytes(PAGE_SIZE_BYTES)
    elif damage == "keys out of order":
        at = file.index(b"0007" + b"7" * 9)
        file[at : at + 4] = b"0005"
    else:
        at = next(
            at
            for at in range(2 * PAGE_SIZE_BYTES, len(file), PAGE_SIZE_BYTES)
            if PAGE.unpack_from(file, at)[1] == 1
        )
        # The first child of the branch is the branch itself.
        child = at + PAGE.size + 8
        file[child : child + 8] = (at // PAGE_SIZE_BYTES).to_bytes(8, "little")
    path.write_bytes(file)
    with pytest.raises(BackendDamagedError):
        import_bolt_file(path, {}, sync=False)
    assert path.read_bytes() == file
    assert not [*path.parent.glob("db.*")]


def test_long_role_names_survive_export_to_and_import_from_bbolt(path: Path) -> None:
    names = [b"r" * size + b"%d" % n for size in (510, 511, 9000) for n in range(9)]
    roles = {name: Role(name.decode()).encode() for name in sorted(names)}
    stored = {name_key(name): role for name, role in roles.items()}
    write_bolt(path, {AUTH_ROLES_BUCKET: stored})
    with closing(open_tree_file(path)) as exported:
        assert dict(exported.pairs(AUTH_ROLES_BUCKET)) == roles
    import_bolt_file(path, {}, sync=False)
    with closing(open_tree_file(path)) as imported:
        assert dict(imported.pairs(AUTH_ROLES_BUCKET)) == stored
