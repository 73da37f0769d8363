"""The collector's script on real members, compared with a live diagnosis."""

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from contextlib import ExitStack
from gzip import decompress
from pathlib import Path

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.common.units import MIB
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.evidence import collect, collect_members
from miniet.diagnosis.evidence.logfiles.digest import _EVENTS
from tests.support.binaries import find_binary
from tests.support.cgroup import can_create_cgroups, new_cgroup
from tests.support.real_etcd import ETCD, RealEtcd
from tests.support.tls_files import Files
from tests.unit.diagnosis.doctor.test_group_kills import GROUP, NEXT, killed
from tests.unit.diagnosis.evidence.bundles import pack
from tests.unit.diagnosis.evidence.texts import LOG, TEXT_LOG, line

BINARY = find_binary("etcd", "3.6") or ETCD
GIB = 1024 * MIB
TOOLS = (
    "awk cat cut date grep gzip head ls mkdir mktemp readlink rm sed sleep sort tail"
)
TOOLS += " tar tr uname xargs"
pytestmark = pytest.mark.skipif(
    not (BINARY and shutil.which("curl") and sys.platform == "linux"),
    reason="needs Linux, etcd and curl",
)


@pytest.fixture(scope="module")
def script(tmp_path_factory):
    path = tmp_path_factory.mktemp("script") / "collect.sh"
    path.write_text(CliRunner().invoke(main, ["doctor", "--collector-script"]).stdout)
    return path


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three members with mutual TLS and a large raft log, set up in different ways."""
    folder = tmp_path_factory.mktemp("cluster")
    tls = Files(folder / "tls")
    credentials = Credentials(cacert=tls.ca, cert=tls.client_cert, key=tls.client_key)
    with ExitStack() as stack:
        members = []
        for n in range(3):
            binary = BINARY
            if can_create_cgroups():
                group = stack.enter_context(new_cgroup())
                group.set_limit((n + 2) * GIB)
                binary = group.wrap(BINARY, folder / f"etcd{n}")
            members.append(RealEtcd(folder / f"data {n}", binary=binary))
            members[n].client_url = members[n].client_url.replace("http:", "https:")
        peers = ",".join(f"m{n}={each.peer_url}" for n, each in enumerate(members))
        for n, member in enumerate(members):
            _configure(member, f"m{n}", peers, tls, in_file=n == 2)
            member.spawn()
            stack.callback(member.kill)
        with EtcdClient(members[0].client_url, credentials=credentials) as client:
            _wait_for_leader(client)
            for _ in range(80):
                client.put(b"/hot", b"SECRET" * 170_000)
        for member in members:  # a linearizable read waits until all writes are applied
            with EtcdClient(member.client_url, credentials=credentials) as client:
                _wait_for_leader(client)
        yield members, credentials


def _configure(member, name, peers, tls, *, in_file):
    values = {
        "name": name,
        "initial-cluster": peers,
        "initial-cluster-token": "SECRET",
        "snapshot-count": 77777,
        "enable-pprof": True,
        "unsafe-no-fsync": True,  # a slow disk must not cause an election
    }
    security = {
        "cert-file": tls.cert,
        "key-file": tls.key,
        "trusted-ca-file": tls.ca,
        "client-cert-auth": True,
    }
    member.environment = {"GOGC": "90", "ETCD_ROOT_PASSWORD": "x\nETCD_NAME=SECRET"}
    member.flags = [f"--{k}={v}" for k, v in (values | security).items()]
    member.flags += ["-initial-cluster-token", "SECRET", "--max-wals", "4"]
    if in_file:
        values |= {
            "data-dir": str(member.data_dir),
            "listen-client-urls": member.client_url,
            "advertise-client-urls": member.client_url,
            "listen-peer-urls": member.peer_url,
            "initial-advertise-peer-urls": member.peer_url,
            "max-wals": 4,
        }
        rows = [f"{k}: {json.dumps(v)}" for k, v in values.items()]
        rows += ["client-transport-security:"]
        rows += [f"  {k}: {json.dumps(v)}" for k, v in security.items()]
        path = member.data_dir.with_name("etcd.yaml")
        path.write_text("\n".join(rows))
        member.flags = ["--config-file", str(path)]


def _wait_for_leader(client):
    deadline = time.monotonic() + 60
    while True:
        try:
            return client.range(b"/")
        except ClientError:
            assert time.monotonic() < deadline
            time.sleep(0.1)


def run(script, pid, folder, shell="sh", *, stubs=None, wrapper=(), **variables):
    """Run the script; with BusyBox, only its own tools and curl are available."""
    if not shutil.which(shell):
        pytest.skip(f"{shell} is not installed")
    tools = Path(tempfile.mkdtemp(dir=folder))
    path, command = f"{tools}:{os.environ['PATH']}", [shutil.which(shell)]
    for tool, body in ({"journalctl": "", "dmesg": ""} | (stubs or {})).items():
        (tools / tool).write_text(f"#!/bin/sh\n{body}\n")
        (tools / tool).chmod(0o755)
    if shell == "busybox":
        path = str(tools)
        for tool in TOOLS.split():
            (tools / tool).symlink_to(command[0])
        (tools / "curl").symlink_to(shutil.which("curl"))
        command.append("sh")
    archive = folder / f"{pid}.tar.gz"
    done = subprocess.run(
        [*wrapper, *command, script, str(pid)],
        env={"PATH": path, "INTERVAL": "0", "OUTPUT": str(archive), **variables},
        capture_output=True,
        text=True,
        check=False,
    )
    return archive, done


def contents(archive):
    with tarfile.open(archive) as tar:
        files = {
            Path(e.name).name: tar.extractfile(e).read() for e in tar if e.isfile()
        }
    return {k: decompress(v) if k.endswith(".gz") else v for k, v in files.items()}


@pytest.mark.parametrize(("number", "shell"), [(0, "dash"), (1, "busybox"), (2, "sh")])
def test_evidence_in_the_collectors_archive_matches_evidence_collected_live(
    cluster, script, tmp_path, number, shell
):
    members, credentials = cluster
    archive, done = run(script, members[number].pid, tmp_path, shell)
    assert (done.returncode, len(done.stderr.splitlines())) == (0, 2), done.stderr
    live = collect(members[number].client_url, credentials=credentials, interval_s=0)
    saved = collect(archive)

    for evidence in (saved, live):
        assert "raft-log" in [each.kind for each in diagnose(evidence).findings]
    assert saved.identity.member_id == live.identity.member_id
    assert (
        saved.capture.flags.items() >= {"snapshot-count": "77777", "GOGC": "90"}.items()
    )
    assert saved.configuration.settings["max-wals"].value == "4"
    assert saved.configuration.form == live.configuration.form
    assert saved.rate("etcd_mvcc_put_total") == 0
    assert saved.heap
    assert saved.log.event_counts["start"] == 1
    assert [each.value for each in saved.log.events if each.kind == "start"] == [0]
    # The third member has a config file, beside the flags that every test etcd gets.
    assert ["have no effect" in note for note in saved.notes] == [True] * (number == 2)
    assert saved.process.started_s == pytest.approx(live.process.started_s, abs=1.1)
    assert (saved.process.tmpfs_bytes is None) == (live.process.tmpfs_bytes is None)
    # Usage moves, so it is compared with the kernel's text in the same archive.
    host = contents(archive)["host.txt"].decode()
    rollup = re.search(r"(?s)/smaps_rollup\n.*?\|Anonymous:\s+(\d+)", host)
    assert saved.capture.process.anonymous_bytes == int(rollup[1]) << 10
    assert saved.capture.process.mapped_bytes is not None
    if can_create_cgroups():
        ours, theirs = saved.process.cgroup, live.process.cgroup
        assert ours.limit_bytes == (number + 2) * GIB
        for name in ours.__slots__:
            value, expected = getattr(ours, name), getattr(theirs, name)
            if name.endswith("_bytes") and name not in ("limit_bytes", "high_bytes"):
                assert (value is None) == (expected is None), name
            else:
                assert value == expected, name
        charged = re.search(r"(?m)^\|(?:total_rss|anon) (\d+)", host)
        assert ours.anonymous_bytes == int(charged[1])

    for name, data in contents(archive).items():
        assert b"SECRET" not in data, name
        assert b"PRIVATE KEY" not in data, name


def test_collect_members_finds_one_member_per_archive(cluster, script, tmp_path):
    for member in cluster[0]:
        run(script, member.pid, tmp_path)
    found = collect_members(tmp_path)
    assert sorted((m.identity.name, m.process.pid) for m in found) == [
        (f"m{n}", member.pid) for n, member in enumerate(cluster[0])
    ]


@pytest.mark.parametrize("shell", ["dash", "busybox"])
def test_collected_log_drops_secrets_and_keeps_events(cluster, script, tmp_path, shell):
    start = {"etcd-version": "3.5.14", "initial-cluster-token": 'a"SECRET'}
    lines = [
        line("starting an etcd server", **start, **{"discovery-url": "http://SECRET"}),
        line("deleted a simple token", token="SECRET.1"),
        "2026-01-01 00:00:00 I | auth: deleting token SECRET.2 for user root\n",
        line("Running: ", args=["etcd", "--other=SECRET"]),
        line("unrecognized environment variable", **{"variable": "ETCD_X=SECRET"}),
        line(
            "apply request took too long",
            request='authenticate:<simple_token:"SECRET">',
        ),
        line("apply request took too long", request='Method:"PUT" Val:"SECRET"'),
        line("apply request took too long", request='put:<key:"k" value:"SECRET" >'),
        line("request stats", **{"request content": r'value:"\" key:\"SECRET\""'}),
        line("handling HTTP request", url="/v2/keys/db?prevValue=SECRET"),
        line("saved snapshot", error="SECRET", added="SECRET"),
        "2026-01-01 00:00:00 D | etcdserver/api/v2http: [PUT] /v2/keys?value=SECRET\n",
        '2026-01-01 00:00:00 W | etcdserver: request "Val:\\"SECRET\\" " with result '
        '"SECRET" took too long (1s) to execute\n',
        '2026-01-01T00:00:00+0000 node k3s[7]: I0101 00:00:00 a.go:1] "SECRET"\n',
    ]
    lines += [json.dumps({"log": each}) + "\n" for each in lines]
    (log := tmp_path / "log").write_text("".join(lines))
    archive, _ = run(script, cluster[0][0].pid, tmp_path, shell, LOG=str(log))
    log.write_bytes(contents(archive)["etcd.log"])
    assert "SECRET" not in log.read_text()
    assert collect(log).log.event_counts == {
        "start": 2,
        "token_deleted": 4,
        "snapshot": 2,
    }


@pytest.mark.parametrize("shell", ["dash", "busybox"])
def test_collected_log_keeps_everything_the_doctor_reads(
    cluster, script, tmp_path, shell
):
    sorted_list = r'key:"/a\"b/" range_end:"/a\"b0" limit:5 sort_order:DESCEND '
    text = "2026-01-01 00:00:20.000000 W | etcdserver: {}\n".format
    logs = [
        LOG
        + "".join(line(m, **{f or "other": 7}) for m, (_, f) in _EVENTS.items())
        + line("failed to apply request", error="etcdserver: corrupt cluster")
        + line("alarm raised", alarm="NOSPACE", **{"from": "a1"})
        + line("serving /health false due to an alarm", alarm="alarm:NOSPACE")
        + line("recovered v2 store from snapshot", **{"snapshot-size": "50 MB"})
        + line("kvstore restored", **{"current-rev": 7})
        + line("raft.node: a1 elected leader a1 at term 2")
        + line("request stats", **{"request content": sorted_list})
        + "2026-01-01T00:00:40Z\tinfo\tetcdserver/a.go:1\tsaved snapshot\t"
        '{"snapshot-index": 9}\n'
        + "2026-01-01T00:00:50+0000 n systemd[1]: etcd.service: Failed with result "
        "'oom-kill'.\n",
        TEXT_LOG
        + text("compacted raft log at 5")
        + text("failed to apply request with response x, err is etcdserver: no space")
        + text(f"start time = x, response size = 9, request content = {sorted_list}")
        + text("/health error due to memberID:5 alarm:CORRUPT")
        + "fatal error: runtime: out of memory\n",
    ]
    for log in logs:
        (file := tmp_path / "log").write_text(log)
        whole = collect(file)
        archive, _ = run(script, cluster[0][0].pid, tmp_path, shell, LOG=str(file))
        file.write_bytes(contents(archive)["etcd.log"])
        archive.unlink()
        kept = collect(file)
        assert kept.log.events == whole.log.events
        assert kept.log.requests == whole.log.requests
        assert kept.configuration == whole.configuration
        assert kept.identity.member_id == whole.identity.member_id


@pytest.mark.skipif(not can_create_cgroups(), reason="needs root")
@pytest.mark.parametrize(
    ("scope", "runtime"), [("docker", "docker"), ("libpod", "podman")]
)
def test_collector_warns_and_continues_when_a_command_fails(
    cluster, script, tmp_path, scope, runtime
):
    pid, cgroup = cluster[0][0].pid, tmp_path / "cgroup"
    cgroup.write_text(f"0::/system.slice/{scope}-{'ab' * 32}.scope\n")
    # In a private mount namespace, the member looks like a container.
    mounts = f"mount -B {cgroup} /proc/{pid}/cgroup && mount -t tmpfs - /proc/{pid}/fd"
    wrapper = ["unshare", "-m", "sh", "-c", f'{mounts} && exec "$@"', "-"]
    logs = f"echo '{line('saved snapshot')}'"
    archive, _ = run(script, pid, tmp_path, stubs={runtime: logs}, wrapper=wrapper)
    assert "etcd.log" in contents(archive)

    archive.unlink()
    partial = 'while [ "$1" != -o ]; do shift; done; echo part >"$2"; exit 28'
    stubs = {runtime: f"{logs}; exit 1", "dmesg": "exit 1", "curl": partial}
    archive, done = run(script, pid, tmp_path, stubs=stubs, wrapper=wrapper)
    assert list(contents(archive)) == ["host.txt"]
    for warning in ("etcd's log", "kernel log", "metrics", "heap profile", "status"):
        assert warning in done.stderr


@pytest.mark.skipif(not can_create_cgroups(), reason="needs root")
def test_collector_keeps_what_identifies_a_group_kill(cluster, script, tmp_path):
    pid, root = cluster[0][0].pid, tmp_path / "sys"
    files = {
        "cgroup": "0::/etcd\n",
        "sys/etcd/cgroup.procs": f"{pid}\n",
        "sys/etcd/memory.events": "oom_kill 2\n",
        "sys/etcd/memory.oom.group": "1\n",
        "dmesg": "\n".join([NEXT, killed(7, 90), GROUP, killed(8, 40), ""]),
    }
    pack(files, tmp_path)
    # The files cover a mount of cgroup v2. Outside a new cgroup namespace, that mount
    # would reset the host's mount options.
    mounts = (
        f"mount -B {tmp_path}/cgroup /proc/{pid}/cgroup && "
        f"mount -t cgroup2 - /sys/fs/cgroup && mount -B {root} /sys/fs/cgroup"
    )
    wrapper = ["unshare", "-mC", "sh", "-c", f'{mounts} && exec "$@"', "-"]
    stubs = {"dmesg": f"cat {tmp_path}/dmesg"}
    saved = contents(run(script, pid, tmp_path, stubs=stubs, wrapper=wrapper)[0])
    assert saved["kernel.log"].decode() == files["dmesg"]
    assert b"/etcd/memory.oom.group\n|1\n" in saved["host.txt"]


def test_archive_of_a_member_without_a_name_flag_is_read_without_warnings(
    cluster, script, tmp_path
):
    files = contents(run(script, cluster[0][0].pid, tmp_path)[0])
    files["host.txt"] = re.sub(
        rb"\|--(name|advertise-client-urls)=.*\n", b"", files["host.txt"]
    )
    assert not collect(pack(files, tmp_path / "unpacked")).notes


def test_collector_saves_host_files_even_if_etcd_rejects_its_requests(
    cluster, script, tmp_path
):
    members, credentials = cluster
    archive, done = run(script, members[0].pid, tmp_path, ETCDCTL_KEY=credentials.key)
    assert "cannot read the metrics" in done.stderr
    assert collect(archive).capture.process.resident_bytes > 80 * MIB


def test_script_can_run_from_stdin_and_write_to_stdout(cluster, script, tmp_path):
    pid, archive = cluster[0][0].pid, tmp_path / "archive"
    variables = {"PATH": os.environ["PATH"], "INTERVAL": "0", "OUTPUT": "-"}
    archive.write_bytes(
        subprocess.check_output(
            ["sh", "-s", str(pid)], input=script.read_bytes(), env=variables
        )
    )
    assert collect(archive).process.pid == pid


def test_script_rejects_an_existing_output_file_and_a_non_etcd_pid(
    cluster, script, tmp_path
):
    pid = cluster[0][0].pid
    (tmp_path / f"{pid}.tar.gz").write_text("mine")
    archive, done = run(script, pid, tmp_path)
    assert (done.returncode, archive.read_text()) == (2, "mine")
    _, done = run(script, os.getpid(), tmp_path)
    assert (done.returncode, "is not etcd" in done.stderr) == (2, True)


@pytest.mark.skipif(not shutil.which("shellcheck"), reason="needs shellcheck")
def test_script_passes_shellcheck(script):
    subprocess.run(["shellcheck", "--shell=sh", script], check=True)
