"""miniet starts on the data directories of real etcds, and goes on with their data."""

import logging
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

import miniet
from miniet.errors import DataError
from tests.support.api_client import ApiClient
from tests.support.binaries import find_binary
from tests.support.fingerprint import fingerprint
from tests.support.real_etcd import RealEtcd

pytestmark = pytest.mark.etcd

RESTORES = {"3.4": "etcdctl", "3.5": "etcdutl", "3.6": "etcdutl"}
"""The program of each release that restores snapshots."""
LATE = ("--backend-batch-interval=1h", "--backend-batch-limit=1000000")
"""Flags with which an etcd has its last writes only in the log when it is killed."""
SOON = ("--heartbeat-interval=10", "--election-timeout=100")
"""Flags with which an etcd starts in less than a second."""


def program(name: str, release: str) -> str:
    found = find_binary(name, release)
    if found is None:
        pytest.skip(f"there is no {name} {release}")
    return found


def run(*command: object) -> None:
    subprocess.run(
        list(map(str, command)),
        env={"ETCDCTL_API": "3"},
        capture_output=True,
        check=True,
    )


def write_history(calls: ApiClient) -> None:
    """Leave live, changed, deleted, leased and large keys, and a compaction."""
    calls.grant(3600, 77)
    calls.grant(5000, 78)
    for i in range(100):
        calls.put(b"/%d/%03d" % (i % 3, i), b"v" * (i * 23 % 900), i % 5 and 77)
    calls.delete(b"/0/", b"/0/050")
    calls.compact(calls.put(b"/1/001", b"new"), physical=True)
    calls.put(b"large", bytes(1_000_000), 78)
    calls.delete(b"/1/", b"/1/010")
    calls.call("LeaseRevoke", ID=78)
    calls.call("UserAdd", name="reader", password="secret")


def told(calls: ApiClient) -> dict[str, Any]:
    """Return what a server says of its data."""
    everything = calls.everything()
    hashed = calls.call("HashKV")
    lease = calls.call("LeaseTimeToLive", ID=77, keys=True)
    return {
        "revision": everything.header.revision,
        "pairs": list(everything.kvs),
        "hash": (hashed.hash, hashed.compact_revision),
        "leases": (calls.leases(), lease.grantedTTL, sorted(lease.keys)),
        "users": list(calls.call("UserList").users),
    }


@pytest.mark.parametrize("release", RESTORES)
def test_miniet_converts_and_serves_an_etcd_data_directory(
    release: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "miniet.server.member.takeover")
    restore = program(RESTORES[release], release)
    etcdctl = program("etcdctl", release)
    flags = ("--snapshot-count=50", *LATE, *SOON)
    etcd = RealEtcd(tmp_path / "stopped", *flags, binary=program("etcd", release))
    endpoint = etcd.client_url.removeprefix("http://")
    with etcd, ApiClient(endpoint) as calls:
        write_history(calls)
        etcd.kill()
    killed, restored = tmp_path / "killed", tmp_path / "restored"
    shutil.copytree(etcd.data_dir, killed, ignore=shutil.ignore_patterns("*.tmp"))
    with etcd, ApiClient(endpoint) as calls:
        expected = told(calls)
        member = calls.call("MemberList").members[0]
        saved = tmp_path / "saved"
        run(etcdctl, f"--endpoints={endpoint}", "snapshot", "save", saved)
    run(restore, "snapshot", "restore", saved, f"--data-dir={restored}")

    for data_dir in (killed, etcd.data_dir, restored):
        original = (data_dir / "member/snap/db").read_bytes()
        with (
            miniet.Server(
                data_dir, emulate=release, convert_etcd_data=data_dir != restored
            ) as server,
            ApiClient(server.endpoint) as calls,
        ):
            assert told(calls) == expected
            (own,) = calls.call("MemberList").members
            assert (own.ID == member.ID) == (data_dir != restored)
            assert calls.put(b"new") == expected["revision"] + 1
        assert (data_dir / "member/snap/db.bbolt").read_bytes() == original
    # The second start finds miniet's own file.
    with (
        miniet.Server(killed, emulate="3.6") as server,
        ApiClient(server.endpoint) as calls,
    ):
        assert calls.get(b"new") == b""
    lines = [each.getMessage() for each in caplog.records if "convert" in each.message]
    assert len(lines) == 3
    assert f"original={killed}/member/snap/db.bbolt" in lines[0]


def test_rejected_data_directory_is_left_unchanged(tmp_path: Path) -> None:
    etcd = RealEtcd(tmp_path / "data", *SOON, binary=program("etcd", "3.6"))
    with etcd:
        pass
    before = fingerprint(etcd.data_dir / "member" / "snap")
    with pytest.raises(DataError, match=r"determined cluster version: 3\.6"):
        miniet.Server(etcd.data_dir, emulate="3.5", convert_etcd_data=True).start()
    assert fingerprint(etcd.data_dir / "member" / "snap") == before


def test_force_new_cluster_turns_a_two_member_cluster_into_a_single_member(
    tmp_path: Path,
) -> None:
    etcd = RealEtcd(tmp_path / "data", *SOON, binary=program("etcd", "3.6"))
    restore = program("etcdutl", "3.6")
    with etcd:
        etcd.post("/v3/kv/put", {"key": "aw==", "value": "dg=="})
    restored = tmp_path / "restored"
    run(
        *(restore, "snapshot", "restore", etcd.data_dir / "member/snap/db"),
        *("--skip-hash-check", f"--data-dir={restored}", "--name=a"),
        "--initial-cluster=a=http://localhost:2380,b=http://localhost:2390",
    )
    config = miniet.Config(
        listen_client_urls=("http://127.0.0.1:0",),
        listen_peer_urls=("http://127.0.0.1:0",),
        force_new_cluster=True,
    )
    with (
        miniet.Server(restored, config=config) as server,
        ApiClient(server.endpoint) as calls,
    ):
        assert calls.get(b"k") == b"v"
        [member] = calls.call("MemberList").members
        assert list(member.peerURLs) == ["http://localhost:2380"]
