"""The snapshot in bbolt's format, given to a real etcd; and its hash, held to ours."""

import base64
import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from crc32c import crc32c

import miniet
from miniet.backend import Backend, BoltSnapshot
from miniet.backend.hash import hash_buckets_steps
from miniet.common.protowire import varint
from miniet.common.schema import (
    AUTH_BUCKET,
    AUTH_REVISION_KEY,
    CONSISTENT_INDEX_KEY,
    KEY_BUCKET,
    META_BUCKET,
)
from miniet.common.steps import finish
from tests.support.api_client import ApiClient
from tests.support.bolt_reader import BoltFile
from tests.support.invariants import check_invariants
from tests.support.real_etcd import RealEtcd

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(
        shutil.which("etcd") is None or shutil.which("etcdctl") is None,
        reason="etcd and etcdctl are not on PATH",
    ),
]


def etcdctl(*arguments: str) -> str:
    run = subprocess.run(
        ["etcdctl", *arguments],
        env={**os.environ, "ETCDCTL_API": "3"},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert run.returncode == 0, run.stderr
    return run.stdout


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[RealEtcd]:
    with RealEtcd(tmp_path / "fresh.etcd") as member:
        yield member


def call(etcd: RealEtcd, path: str, **request: Any) -> dict[str, Any]:
    return etcd.post(f"/v3/{path}", request)


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def key_value(key: bytes, value: bytes, revision: int) -> bytes:
    """Encode the first version of a key, as etcd stores it."""
    return b"".join(
        (
            b"\x0a" + varint(len(key)) + key,
            b"\x10" + varint(revision),
            b"\x18" + varint(revision),
            b"\x20\x01",
            b"\x2a" + varint(len(value)) + value if value else b"",
        )
    )


def revision_key(main: int) -> bytes:
    return main.to_bytes(8, "big") + b"_" + bytes(8)


def fill(backend: Backend) -> dict[bytes, bytes]:
    """Write a history: thousands of keys, large values, one deleted key."""
    live: dict[bytes, bytes] = {}
    sizes = [0, 1, 300, 3000, 4063, 4064, 9000, 200_000, 1_500_000]
    for revision in range(2, 6002):
        key = b"key/%06d" % revision
        value = b"v" * (sizes[revision % 9] if revision < 40 else 250)
        pair = key_value(key, value, revision)
        backend.batch_tx.append(KEY_BUCKET, revision_key(revision), pair)
        live[key] = value
    tombstone = b"\x0a" + varint(10) + b"key/000002"
    backend.batch_tx.append(KEY_BUCKET, revision_key(6002) + b"t", tombstone)
    del live[b"key/000002"]
    index = (7000).to_bytes(8, "big")
    backend.batch_tx.put(META_BUCKET, CONSISTENT_INDEX_KEY, index)
    backend.batch_tx.put(AUTH_BUCKET, AUTH_REVISION_KEY, (1).to_bytes(8, "big"))
    backend.commit()
    return live


@pytest.fixture
def backend(tmp_path: Path) -> Iterator[Backend]:
    backend = Backend(tmp_path / "db", quota_bytes=0, durable=False)
    backend.open()
    yield backend
    check_invariants(backend)
    backend.close()


@pytest.mark.parametrize("hashed", [False, True], ids=["bare", "with hash"])
def test_real_etcd_serves_a_restored_snapshot(
    backend: Backend, tmp_path: Path, hashed: bool
) -> None:
    live = fill(backend)
    with backend.read_tx() as tx:
        content = b"".join(BoltSnapshot(tx))
    file = tmp_path / "snapshot.db"
    # What a client saves from the snapshot stream ends with its SHA-256.
    file.write_bytes(content + (hashlib.sha256(content).digest() if hashed else b""))

    status = json.loads(etcdctl("snapshot", "status", str(file), "-w", "json"))
    assert status["revision"] == 6002
    assert status["totalSize"] >= len(content)

    data_dir = tmp_path / "restored.etcd"
    check = [] if hashed else ["--skip-hash-check"]
    etcdctl("snapshot", "restore", str(file), "--data-dir", str(data_dir), *check)
    for round_number in (1, 2):
        with RealEtcd(data_dir) as etcd:
            assert everything(etcd) == live
            use(etcd, live, b"new/%d" % round_number)


def everything(etcd: RealEtcd) -> dict[bytes, bytes]:
    answer = call(etcd, "kv/range", key=b64(b"\x00"), range_end=b64(b"\x00"))
    return {
        base64.b64decode(kv["key"]): base64.b64decode(kv.get("value", ""))
        for kv in answer["kvs"]
    }


def use(etcd: RealEtcd, live: dict[bytes, bytes], key: bytes) -> None:
    """Write, delete, compact and defragment: the pages must bear all of it."""
    revision = 0
    for i in range(50):
        new, old = key + b"/%d" % i, min(live)
        answer = call(etcd, "kv/put", key=b64(new), value=b64(b"v"))
        revision = int(answer["header"]["revision"])
        call(etcd, "kv/deleterange", key=b64(old))
        live[new] = b"v"
        del live[old]
    call(etcd, "kv/compaction", revision=revision, physical=True)
    assert everything(etcd) == live
    call(etcd, "maintenance/defragment")
    assert everything(etcd) == live


def test_hash_of_the_key_bucket_equals_hash_kv_of_etcd(
    backend: Backend, tmp_path: Path
) -> None:
    fill(backend)
    checksum = crc32c(KEY_BUCKET)
    for key, value in backend.batch_tx.range(KEY_BUCKET, b""):
        checksum = crc32c(value, crc32c(key, checksum))
    file = tmp_path / "snapshot.db"
    with backend.read_tx() as tx, file.open("wb") as out:
        out.writelines(BoltSnapshot(tx))
    data_dir = tmp_path / "restored.etcd"
    etcdctl(
        "snapshot",
        "restore",
        str(file),
        *("--data-dir", str(data_dir), "--skip-hash-check"),
    )
    with RealEtcd(data_dir) as etcd:
        answer = json.loads(
            etcdctl("endpoint", "hashkv", "-w", "json", "--endpoints", etcd.client_url)
        )
    assert answer[0]["HashKV"]["hash"] == checksum


def test_snapshot_has_the_same_key_count_per_bucket_as_etcd(
    etcd: RealEtcd, tmp_path: Path
) -> None:
    call(etcd, "kv/put", key=b64(b"k"))
    saved = tmp_path / "saved.db"
    etcdctl("snapshot", "save", str(saved), "--endpoints", etcd.client_url)
    theirs = saved.read_bytes()
    with (
        miniet.Server(emulate="3.4") as server,
        ApiClient(server.endpoint) as client,
    ):
        client.put(b"k")
        ours = b"".join(blob.blob for blob in client.snapshot())
    theirs_count, ours_count = (
        {
            bucket: len(list(pairs))
            for bucket, pairs in BoltFile(file[:-32], exact=False).buckets.items()
        }
        for file in (theirs, ours)
    )
    assert ours_count == theirs_count


def test_miniet_and_etcd_compute_the_same_backend_hash_for_the_same_data(
    etcd: RealEtcd, backend: Backend, tmp_path: Path
) -> None:
    version = subprocess.run(["etcd", "--version"], capture_output=True, check=True)
    if b"etcd Version: 3.4." not in version.stdout:
        pytest.skip("later versions leave more keys out of the hash")
    for i in range(300):
        call(etcd, "kv/put", key=b64(b"key/%d" % i), value=b64(bytes(300)))
    call(etcd, "lease/grant", TTL=1000, ID=7)
    expected = call(etcd, "maintenance/hash")["hash"]
    saved = tmp_path / "saved.db"
    etcdctl("snapshot", "save", str(saved), "--endpoints", etcd.client_url)

    file = BoltFile(saved.read_bytes()[:-32], exact=False)
    for bucket, pairs in file.buckets.items():
        for key, value in pairs:
            backend.batch_tx.put(bucket, key, value)
    backend.commit()
    with backend.read_tx() as tx:
        assert finish(hash_buckets_steps(tx)) == expected
