"""Directories and snapshots of real etcds, held against what the etcd says itself."""

import subprocess
import threading
from pathlib import Path

import pytest

from miniet.memory.capture import Source
from miniet.memory.datadir import read
from miniet.memory.prefixes import PrefixTally
from tests.support.api_client import ApiClient
from tests.support.binaries import find_binary
from tests.support.fingerprint import fingerprint
from tests.support.real_etcd import RealEtcd

pytestmark = pytest.mark.etcd

PAGE = 4096


OTHERS = [pytest.param(release, marks=pytest.mark.slow) for release in ("3.5", "3.7")]


@pytest.fixture(params=["3.4", "3.6", *OTHERS])
def release(request: pytest.FixtureRequest) -> str:
    release: str = request.param
    if find_binary("etcd", release) is None:
        pytest.skip(f"there is no etcd {release}")
    return release


@pytest.fixture
def etcd(release: str, tmp_path: Path) -> RealEtcd:
    binary = find_binary("etcd", release)
    return RealEtcd(tmp_path / "data", "--snapshot-count=100", binary=binary)


def calls_to(etcd: RealEtcd) -> ApiClient:
    return ApiClient(etcd.client_url.removeprefix("http://"))


def write_history(calls: ApiClient) -> None:
    """Leave live, changed, deleted, leased and large keys behind."""
    lease = calls.grant(3600)
    for i in range(150):
        calls.put(b"/%d/%03d" % (i % 3, i), b"v" * (i * 7 % 900), i % 5 and lease)
    calls.delete(b"/0/", b"/0/050")
    calls.compact(calls.put(b"/1/001", b"new"), physical=True)
    for i in range(30):
        calls.put(b"/%d/%03d" % (i % 2, i), b"again")
    calls.delete(b"/1/", b"/1/010")
    calls.put(b"large", bytes(1_000_000))


def test_data_directory_counts_match_the_live_etcd(
    etcd: RealEtcd, release: str
) -> None:
    with etcd, calls_to(etcd) as calls:
        write_history(calls)
        keys = calls.everything()
    before = fingerprint(etcd.data_dir)
    tally = PrefixTally()
    capture = read(etcd.data_dir, tally=tally)
    assert fingerprint(etcd.data_dir) == before
    counts, files = capture.counts, capture.files
    assert (capture.product, capture.profile) == (f"etcd {release}", release)
    assert not capture.estimated
    assert files is not None
    assert (files.store, files.damages) == ("bbolt", ())
    assert counts.key_count == len(keys.kvs) == tally.root.total().key_count
    assert counts.current_revision == keys.header.revision
    assert tally.root.total().value_bytes == sum(len(kv.value) for kv in keys.kvs)
    leased = [len(kv.key) for kv in keys.kvs if kv.lease]
    assert counts.attached_key_count == len(leased)
    assert counts.attached_key_bytes == sum(leased)
    assert (counts.lease_count, counts.keyed_lease_count) == (1, 1)
    with etcd, calls_to(etcd) as calls:
        status = calls.status()
    assert status.dbSize == counts.backend_size_bytes
    # A start writes to a few pages, and an election, a name and a version to the log.
    assert abs(status.dbSizeInUse - counts.backend_in_use_bytes) <= 10 * PAGE
    assert 0 < status.raftIndex - counts.raft_last_index < 10


def test_data_directory_can_be_read_while_etcd_is_writing_to_it(etcd: RealEtcd) -> None:
    with etcd, calls_to(etcd) as calls:
        write_history(calls)
        before = calls.everything()
        stopping = threading.Event()

        def write() -> None:
            while not stopping.is_set():
                revision = calls.put(b"/busy", bytes(10_000))
                if revision % 50 == 0:
                    calls.compact(revision)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            # A backend is committed every 100 ms.
            while read(etcd.data_dir).counts.current_revision < before.header.revision:
                pass
            captures = [read(etcd.data_dir) for _ in range(8)]
            first = captures[0].counts.current_revision
            while captures[-1].counts.current_revision == first:  # no commit yet
                captures.append(read(etcd.data_dir))
        finally:
            stopping.set()
            writer.join()
    for capture in captures:
        assert capture.files is not None
        assert not capture.files.damages
        assert capture.counts.key_count in (len(before.kvs), len(before.kvs) + 1)
    revisions = [capture.counts.current_revision for capture in captures]
    assert before.header.revision <= revisions[0] < revisions[-1]
    assert revisions == sorted(revisions)


def test_snapshot_file_counts_match_etcdctl_snapshot_status(
    etcd: RealEtcd, release: str, tmp_path: Path
) -> None:
    etcdctl = find_binary("etcdctl", release)
    if etcdctl is None:
        pytest.skip(f"there is no etcdctl {release}")
    path = tmp_path / "backup.db"
    with etcd, calls_to(etcd) as calls:
        write_history(calls)
        subprocess.run(
            [etcdctl, f"--endpoints={etcd.client_url}", "snapshot", "save", path],
            env={"ETCDCTL_API": "3"},
            capture_output=True,
            check=True,
        )
        of_directory = read(etcd.data_dir)
    capture = read(path)
    assert capture.source == Source.SNAPSHOT
    assert capture.files is not None
    assert capture.files.damages == ()
    assert capture.files.disk_bytes % 512 == 32  # with its checksum
    assert capture.counts.key_count == of_directory.counts.key_count
    assert capture.counts.index_revision_count == (
        of_directory.counts.index_revision_count
    )
