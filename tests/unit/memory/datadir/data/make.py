"""Makes the snapshots of real etcds that lie here, and notes what their etcds said.

    python -m tests.unit.memory.datadir.data.make

Only needed for other data: the tests read the files, and need no etcd for that.
"""

import gzip
import json
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.api_client import ApiClient
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

DATA = Path(__file__).parent
RELEASES = ("3.4", "3.6")


def write_history(calls: ApiClient) -> None:
    lease = calls.grant(3600, 7)
    calls.grant(3600, 8)
    for i in range(60):
        key = b"/registry/pods/ns%d/pod-%d" % (i % 2, i)
        calls.put(key, b"v" * 60, lease if i >= 50 else 0)
    deleted = calls.delete(b"/registry/pods/ns0/pod-0", b"/registry/pods/ns0/pod-3")
    calls.compact(deleted.header.revision, physical=True)
    for i in range(20):
        calls.put(b"/registry/pods/ns%d/pod-%d" % (i % 2, i), b"w" * 60)
    calls.delete(b"/registry/pods/ns1/pod-1")
    calls.put(b"large", b"x" * 9000)


def make(release: str, directory: Path) -> None:
    binary, etcdctl = find_binary("etcd", release), find_binary("etcdctl", release)
    if binary is None or etcdctl is None:
        raise SystemExit(f"there is no etcd {release}")
    etcd = RealEtcd(directory / "data", binary=binary)
    path = directory / "snapshot.db"
    with etcd, ApiClient(etcd.client_url.removeprefix("http://")) as calls:
        write_history(calls)
        keys = calls.everything()
        subprocess.run(
            [etcdctl, f"--endpoints={etcd.client_url}", "snapshot", "save", path],
            env={"ETCDCTL_API": "3"},
            capture_output=True,
            check=True,
        )
    compressed = gzip.compress(path.read_bytes(), mtime=0)
    (DATA / f"etcd-{release}.db.gz").write_bytes(compressed)
    said = {
        "revision": keys.header.revision,
        "key_count": len(keys.kvs),
        "value_bytes": sum(len(kv.value) for kv in keys.kvs),
        "leased_key_count": sum(kv.lease != 0 for kv in keys.kvs),
    }
    (DATA / f"etcd-{release}.json").write_text(json.dumps(said, indent=1) + "\n")


if __name__ == "__main__":
    for release in RELEASES:
        with TemporaryDirectory() as directory:
            make(release, Path(directory))
