"""Records a release: the data that the installed miniet stores, and its manual.

    cd tests/repository && RELEASE_VENV/bin/python -m compatibility.record COMMIT

It writes `releases/COMMIT/data.tar.xz`, and replaces `manual.tar.xz`.
It needs GNU tar and cp, to store the 64 MB WAL segments as sparse files.

Three steps remain afterwards:

- Create `check.json` with the release's `miniet check compaction --replay
  PREVIOUS/check.json --json -- miniet serve --emulate=3.4`.
- Add the release to `test_results_saved_by_earlier_releases_can_be_replayed`.
- Set `LAST_RELEASE` in `tests/tiers.py`, so that `make test` opens its data.
"""

import json
import lzma
import subprocess
import sys
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory

import miniet
from miniet.pb import rpc_pb2

from . import outputs
from .member import connect, serve


def _write_directories():
    with serve("--data-dir=killed", "--memory-trace", kill=True) as client:
        client.fill()
        assert (
            outputs.run(f"memory capture {client.endpoint} capture.json").exit_code == 0
        )
        parts = client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"")
        blobs = [rpc_pb2.SnapshotResponse.FromString(each).blob for each in parts]
        Path("snapshot.db").write_bytes(b"".join(blobs))
        yield "killed", client.state()
    with serve("--data-dir=snapshotted", "--snapshot-count=25") as client:
        client.fill()
        client.call("Maintenance/Defragment")
        member_id = client.state()["ids"][1]
        client.call("Maintenance/Alarm", action=1, alarm=1, memberID=member_id)
        yield "snapshotted", client.state()


def _write_evidence():
    from miniet import evidence

    with serve() as client:
        client.fill()
        document = evidence.collect(client.endpoint).to_json()
        if cgroup := document["process"]["cgroup"]:
            cgroup["path"] = "/"  # the real one would name this machine
        Path("evidence.json").write_text(json.dumps(document) + "\n")
        line = f"record {client.endpoint} -o recording.rec --interval=1s --for=4s"
        assert outputs.run(line).exit_code == 0


def _write_cluster():
    from miniet.embedded.cluster.layout import Address

    # Below the range of `free_ports`, so that no other test takes these ports.
    addresses = [Address(f"m{n}", 9730 + n, 9740 + n) for n in (1, 2, 3)]
    cluster = miniet.Cluster(
        3, "cluster", addresses=addresses, flags=["--bcrypt-cost=4"]
    )
    with cluster, connect(cluster.endpoints[0]) as client:
        client.fill()
        client.call("Auth/UserAdd", name="root", password="secret")
        client.call("Auth/UserGrantRole", user="root", role="root")
        client.call("Auth/AuthEnable")
        client.log_in()
        return client.state()


def _write_manual(commit):
    here = Path(__file__).absolute().parent
    command = ["git", "archive", commit, "README.md", "docs/*.md"]
    pages = subprocess.check_output(command, cwd=here.parents[2])
    (here / "manual.tar.xz").write_bytes(lzma.compress(pages))


def main(name):
    _write_manual(name)
    target = Path(__file__).absolute().with_name("releases") / name
    target.mkdir(exist_ok=True)
    with TemporaryDirectory() as scratch, chdir(scratch):
        states = dict(_write_directories())
        states["cluster"] = _write_cluster()
        _write_evidence()
        Path("states.json").write_text(json.dumps(states))
        assert outputs.run("lab run write-path --scale=0.01 --out=lab").exit_code == 0
        Path("lab/run.json").rename("run.json")
        for segment in list(Path().rglob("*.wal")):
            subprocess.run(["cp", "--sparse=always", segment, "sparse"], check=True)
            Path("sparse").replace(segment)
        excluded = [f"--exclude={each}" for each in ("lab", "*.log", "*.etcd")]
        options = ["--sparse", "--numeric-owner", *excluded]
        subprocess.run(
            ["tar", *options, "-cJf", target / "data.tar.xz", "."], check=True
        )


if __name__ == "__main__":
    main(sys.argv[1])
