"""A member restored with `--bump-revision` has an empty record, which is not damage."""

import shutil
import subprocess
import sys

import pytest

import miniet
from miniet.client import EtcdClient
from miniet.memory.datadir import read
from miniet.pb import rpc_pb2
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

ETCD, ETCDUTL = (find_binary(name, "3.6") for name in ("etcd", "etcdutl"))
pytestmark = [pytest.mark.etcd, pytest.mark.skipif(not ETCDUTL, reason="no etcd 3.6")]


def save(client, path):
    path.write_bytes(b"".join(part.blob for part in client.snapshot()))


def write_and_hash(client):
    client.compact(client.put(b"a", b"new"))
    client.put(b"c")
    request = rpc_pb2.HashKVRequest()
    hashed = client.call("Maintenance/HashKV", request, rpc_pb2.HashKVResponse)
    return hashed.header.revision, hashed.hash, list(client.range(b"\0", b"\0").kvs)


def test_miniet_serves_a_bumped_restore_as_etcd_does(tmp_path):
    backup = tmp_path / "backup.db"
    with miniet.Server() as server, EtcdClient(server.endpoint) as client:
        client.put_together([(b"a", b"1"), (b"b", b"2")])
        save(client, backup)
    for count in (1, 2):  # the second restore finds the record of the first
        timing = "--heartbeat-interval=10", "--election-timeout=100"
        etcd = RealEtcd(tmp_path / f"etcd{count}", *timing, binary=ETCD)
        flags = (
            f"--data-dir={etcd.data_dir}",
            "--bump-revision=1000",
            "--mark-compacted",
        )
        command = [ETCDUTL, "snapshot", "restore", backup, *flags]
        subprocess.run(command, check=True, capture_output=True)
        copy = shutil.copytree(etcd.data_dir, tmp_path / f"miniet{count}")
        assert read(copy).counts.current_revision > 1000 * count
        with etcd, EtcdClient(etcd.client_url) as client:
            expected = write_and_hash(client)
            assert read(etcd.data_dir).files.is_in_use or sys.platform != "linux"
            save(client, backup)
        with miniet.Server(copy) as server, EtcdClient(server.endpoint) as client:
            assert write_and_hash(client) == expected
        for path in (etcd.data_dir, backup, copy):
            capture = read(path)
            assert not capture.files.is_in_use
            assert (capture.files.damages, capture.counts.key_count) == ((), 3)
