"""The snapshot that `miniet keys` downloads harms neither the member nor its disk."""

import os
import signal
import subprocess
import sys
import threading
from contextlib import closing, contextmanager, suppress
from itertools import cycle
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import NO_CREDENTIALS, ClientError, EtcdClient
from miniet.client.endpoint import Endpoint
from miniet.client.slow import SlowClient
from miniet.common.units import MIB
from miniet.diagnosis.evidence.endpoint import backend_watch, download
from miniet.diagnosis.evidence.endpoint.download import DownloadError, SnapshotCopy
from miniet.memory import datadir
from miniet.pb import rpc_pb2
from miniet.probe.capture import read_capture
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.pages import Pages
from tests.support.binaries import find_binary
from tests.support.cgroup import can_create_cgroups, new_cgroup
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until
from tests.support.small_disk import SmallDisk
from tests.support.tcp_proxy import tcp_proxy

pytestmark = pytest.mark.etcd

FAST = ("--heartbeat-interval=10", "--election-timeout=100", "--unsafe-no-fsync")
KEYS = [b"/app/%02d" % n for n in range(40)]
VALUE = bytes(100_000)
QUOTA = 12 * MIB
RELEASES = [
    *("3.4", "3.6"),
    *(pytest.param(each, marks=pytest.mark.slow) for each in ("3.5", "3.7")),
]


@pytest.fixture(autouse=True)
def _short_measurement(monkeypatch):
    monkeypatch.setattr(backend_watch, "MEASURE_S", 0.01)


@contextmanager
def member(folder, *flags, release="3.6"):
    """Run an etcd with 4 MB of values; yield it and a client."""
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    with (
        RealEtcd(folder / "data", *FAST, *flags, binary=binary) as etcd,
        EtcdClient(etcd.client_url) as client,
    ):
        client.put_all((key, VALUE) for key in KEYS)
        client.defragment()  # commits the backend
        yield etcd, client


class StalledClient(SlowClient):
    """A download through it keeps the member's snapshot open until it is closed."""

    def __init__(self, endpoint):
        super().__init__(endpoint)
        self.closed = threading.Event()

    def close(self):
        super().close()
        self.closed.set()


def download_during(endpoint, action, capture=None):
    """Stall a download at its first part, and call `action` with a `threading.Event`.

    The event is set if the download is cancelled. It continues after the action.
    """
    with StalledClient(endpoint) as client:
        actions = [action]
        server = EtcdServer.open(client, None)
        with closing(SnapshotCopy(server, capture or read_capture(endpoint))) as copy:
            copy.download(lambda *_: actions and actions.pop()(client.closed))
            return os.path.getsize(copy.path)


def rewriting(client):
    """Return an action that rewrites keys. Without a snapshot, it needs no space."""

    def rewrite(cancelled):
        for key in cycle(KEYS):
            client.compact(client.put(key, VALUE))
            if cancelled.wait(0.05):  # 2 MB/s at most
                return

    return rewrite


def wait_for_snapshots(etcd, count=1):
    """Wait until the member has ended `count` snapshots' read transactions."""
    name = "etcd_disk_backend_snapshot_duration_seconds_count"
    wait_until(lambda: metrics(etcd).integer(name) == count, "the snapshot ends")


def metrics(etcd):
    return Pages(Endpoint.parse(etcd.client_url), NO_CREDENTIALS).scrape()


def keys(*words, **environment):
    return CliRunner(env=environment).invoke(main, ["keys", *words])


@pytest.mark.parametrize("release", RELEASES)
def test_download_is_cancelled_at_half_of_the_remaining_quota(tmp_path, release):
    flag = f"--quota-backend-bytes={QUOTA}"
    with member(tmp_path, flag, release=release) as (etcd, client):
        half = (client.status().dbSize + QUOTA) // 2
        with pytest.raises(
            DownloadError, match=r"half of .* grew .* nothing was changed"
        ):
            download_during(etcd.client_url, rewriting(client))
        wait_for_snapshots(etcd)
        status = client.status()
        assert half < status.dbSize < QUOTA
        assert not status.errors


def test_download_is_cancelled_before_a_mostly_free_file_at_its_quota_grows(tmp_path):
    with member(tmp_path, f"--quota-backend-bytes={QUOTA}") as (etcd, client):
        while client.status().dbSize < QUOTA - MIB // 2:
            client.compact(client.put(f"/burst/{client.revision()}", VALUE))
        client.delete("/burst/", prefix=True)
        for _ in range(3):  # pages become free two commits after their compaction
            client.compact(client.put("/small"))
        before = client.status().dbSize
        with pytest.raises(DownloadError, match="half of"):
            download_during(etcd.client_url, rewriting(client))
        assert (client.status().dbSize, client.status().errors) == (before, [])


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize(("value_bytes", "exit_code"), [(10, 0), (MIB, 2)])
def test_little_room_is_refused_only_beside_heavy_writes(
    tmp_path, monkeypatch, release, value_bytes, exit_code
):
    def write(seconds):
        client.put("/app/written", bytes(value_bytes))
        now.append(now[-1] + 1)

    now = [0]
    clock = SimpleNamespace(sleep=write, monotonic=lambda: now[-1])
    monkeypatch.setattr(backend_watch, "time", clock)
    flag = f"--quota-backend-bytes={8 * MIB}"
    with member(tmp_path, flag, release=release) as (etcd, client):
        result = keys(etcd.client_url)
        wait_for_snapshots(etcd, 0 if exit_code else 1)
    assert result.exit_code == exit_code
    assert ("could raise NOSPACE; nothing was" in result.stderr) == bool(exit_code)


def test_alarm_that_is_raised_during_a_download_is_reported(tmp_path):
    alarm = rpc_pb2.AlarmRequest(action="ACTIVATE", alarm="NOSPACE", memberID=1)
    with member(tmp_path) as (_, client):
        watch = backend_watch.BackendWatch(client, QUOTA, has_no_space=False)
        assert "NOSPACE" not in watch.aftermath()
        client.call("Maintenance/Alarm", alarm, rpc_pb2.AlarmResponse)
        assert "NOSPACE is now raised, and `miniet doctor 127." in watch.aftermath()


def test_download_continues_beside_writes_that_fit(tmp_path):
    def write(cancelled):
        for key in KEYS[:3]:
            client.compact(client.put(key, VALUE))
        assert not cancelled.wait(4 * download.POLL_S)

    with member(tmp_path, f"--quota-backend-bytes={QUOTA}") as (etcd, client):
        assert download_during(etcd.client_url, write) > len(KEYS) * len(VALUE)


@pytest.mark.parametrize("release", RELEASES)
def test_member_with_a_nospace_alarm_is_read_until_it_would_block(tmp_path, release):
    def deleting(keys):
        def delete(cancelled):
            for key in keys:
                client.delete(key)
                client.compact(client.revision())
                if cancelled.wait(2 * download.POLL_S):
                    return

        return delete

    flag = f"--quota-backend-bytes={9 * MIB // 2}"
    with member(tmp_path, flag, release=release) as (etcd, client):
        with suppress(ClientError):
            while True:
                client.compact(client.put(f"/jobs/{client.revision()}", VALUE))
        wait_until(lambda: client.status().errors, "NOSPACE is raised")
        assert download_during(etcd.client_url, deleting(KEYS[:2]))
        # At 8 MiB, etcd would enlarge its memory map, and wait for the snapshot.
        with pytest.raises(DownloadError, match="of new space"):
            download_during(etcd.client_url, deleting(KEYS[2:]))
        assert client.status().dbSize < 8 * MIB


def test_growth_is_limited_without_a_quota(tmp_path, monkeypatch):
    monkeypatch.setattr(backend_watch, "GROWTH_BYTES", MIB)
    with member(tmp_path, "--quota-backend-bytes=-1") as (etcd, client):
        assert keys(etcd.client_url).exit_code == 0
        with pytest.raises(DownloadError, match=r"used 1\.0 MiB of new space"):
            download_during(etcd.client_url, rewriting(client))


def test_nothing_is_downloaded_without_a_known_quota(tmp_path, monkeypatch):
    # Like another host: no process, and only gRPC at the client URL.
    monkeypatch.setattr("miniet.probe.etcd_server.find_process", lambda *_: None)
    with member(tmp_path, release="3.5") as (etcd, _):
        monkeypatch.setattr(Pages, "read", lambda *_: None)
        result = keys(etcd.client_url)
        monkeypatch.undo()
        started = metrics(etcd).by_label("grpc_server_started_total", "grpc_method")
    assert result.exit_code == 2
    assert "is unknown, because its /metrics cannot be read; nothing" in result.stderr
    assert not started["Snapshot"]


@pytest.mark.parametrize("release", RELEASES)
def test_download_is_cancelled_if_it_blocks_a_defragmentation(
    tmp_path, monkeypatch, release
):
    monkeypatch.setattr(download, "SILENCE_S", 2)
    with (
        member(tmp_path, release=release) as (etcd, client),
        pytest.raises(DownloadError, match="did not respond"),
    ):
        download_during(etcd.client_url, lambda _: client.defragment())


def test_download_is_cancelled_if_the_member_freezes(tmp_path, monkeypatch):
    def freeze(cancelled):
        etcd.signal(signal.SIGSTOP)
        cancelled.wait()

    monkeypatch.setattr(download, "SILENCE_S", 2)
    with (
        member(tmp_path) as (etcd, _),
        pytest.raises(DownloadError, match=r"did not respond .* nothing was changed"),
    ):
        download_during(etcd.client_url, freeze)


def test_clients_snapshot_gives_up_on_a_frozen_member(tmp_path):
    with (
        member(tmp_path) as (etcd, _),
        SlowClient(etcd.client_url, timeout_s=1) as client,
    ):
        parts = client.snapshot()
        next(parts)
        etcd.signal(signal.SIGSTOP)
        with pytest.raises(ClientError, match="sent no part of the snapshot for 1 s"):
            list(parts)


def test_load_balancer_does_not_make_the_download_watch_another_member(tmp_path):
    flag = f"--quota-backend-bytes={QUOTA}"
    with (
        member(tmp_path / "a", flag) as (first, client),
        member(tmp_path / "b", flag) as (second, _),
    ):
        ports = [Endpoint.parse(each.client_url).port for each in (first, second)]
        capture = read_capture(first.client_url)
        with (
            tcp_proxy(*ports) as port,
            pytest.raises(DownloadError, match="half of"),
        ):
            download_during(f"127.0.0.1:{port}", rewriting(client), capture)


def test_disk_needs_room_for_the_snapshot_and_the_reserve(tmp_path):
    with (
        SmallDisk(tmp_path / "disk", download.RESERVE_BYTES + 2 * MIB) as disk,
        member(tmp_path) as (etcd, _),
    ):
        refused = keys(etcd.client_url, TMPDIR=str(disk.path))
        wait_for_snapshots(etcd)
        disk.grow(download.RESERVE_BYTES + 5 * MIB)
        assert keys(etcd.client_url, TMPDIR=str(disk.path)).exit_code == 0
    assert refused.exit_code == 2
    assert "has room for 130.0 MiB" in refused.stderr
    assert "nothing was changed; set TMPDIR" in refused.stderr


def test_missing_temporary_directory_is_not_replaced_by_another(etcd, tmp_path):
    result = keys(etcd.endpoint, TMPDIR=str(tmp_path / "typo"))
    assert result.exit_code == 2
    assert "typo: No such file or directory; nothing was changed" in result.stderr
    assert "set TMPDIR to a writable directory" in result.stderr
    assert "an existing backup" in result.stderr


def test_download_stops_and_frees_the_disk_if_the_reserve_shrinks(
    tmp_path, monkeypatch
):
    def use_the_disk(cancelled):
        (disk.path / "wal").write_bytes(bytes(2 * MIB))
        cancelled.wait()

    with (
        SmallDisk(tmp_path / "disk", download.RESERVE_BYTES + 5 * MIB) as disk,
        member(tmp_path) as (etcd, _),
    ):
        monkeypatch.setenv("TMPDIR", str(disk.path))
        with pytest.raises(DownloadError, match=r"cancelled the download: .* has room"):
            download_during(etcd.client_url, use_the_disk)
        assert disk.free_bytes == download.RESERVE_BYTES + 3 * MIB


def test_counting_stops_if_the_reserve_shrinks(tmp_path, monkeypatch):
    def read_on_a_full_disk(*arguments, read=datadir.read, **options):
        (disk.path / "wal").write_bytes(bytes(2 * MIB))
        return read(*arguments, **options)

    monkeypatch.setattr(datadir, "read", read_on_a_full_disk)
    with (
        SmallDisk(tmp_path / "disk", download.RESERVE_BYTES + 5 * MIB) as disk,
        member(tmp_path) as (etcd, _),
    ):
        result = keys(etcd.client_url, TMPDIR=str(disk.path))
    assert result.exit_code == 2
    assert "deleted the snapshot before all keys were counted" in result.stderr


@pytest.mark.skipif(not can_create_cgroups(), reason="needs root, for a cgroup")
@pytest.mark.parametrize("release", RELEASES)
def test_download_needs_room_for_its_garbage_below_the_memory_limit(
    tmp_path, monkeypatch, release
):
    def used_bytes():
        return group.stat("rss" if group.is_v1 else "anon")

    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    monkeypatch.setenv("GOGC", "off")  # like a large heap, far from its next collection
    with (
        new_cgroup() as group,
        RealEtcd(
            tmp_path / "data", *FAST, binary=group.wrap(binary, tmp_path / "etcd")
        ) as etcd,
        EtcdClient(etcd.client_url) as client,
    ):
        for number in range(40):
            client.put(f"/app/{number}", bytes(MIB))
        client.defragment()
        group.set_limit(used_bytes() + 30 * MIB)
        refused = keys(etcd.client_url)
        assert not group.is_oom_killed()
        group.set_limit(used_bytes() + 150 * MIB)
        assert keys(etcd.client_url).exit_code == 0
        assert not group.is_oom_killed()
    assert "exceed its memory limit; nothing was changed" in refused.stderr


STALLED_KEYS = """
import sys
from miniet.cli import keys, run
from miniet.client.slow import SlowClient
from miniet.diagnosis.evidence.endpoint import download

def stall(notes):
    print("downloading", flush=True)
    input()

download.DEADLINE_S, download.DEADLINE_S_PER_MIB = float(sys.argv.pop()), 0
keys.ProbeClient, keys.print_notes = SlowClient, stall
run()
"""


@contextmanager
def stalled_command(etcd, directory, deadline_s=100):
    """Run `miniet keys` until its first part has arrived; input resumes it."""
    words = ["-c", STALLED_KEYS, "keys", etcd.client_url, str(deadline_s)]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    environment = os.environ | {"TMPDIR": str(directory)}
    with subprocess.Popen(
        [sys.executable, *words], env=environment, text=True, **pipes
    ) as process:
        try:
            assert process.stdout.readline() == "downloading\n"
            yield process
        finally:
            process.kill()


def test_copy_of_the_values_never_has_a_name(tmp_path):
    (directory := tmp_path / "tmp").mkdir()
    with member(tmp_path) as (etcd, _), stalled_command(etcd, directory) as process:
        opened = [
            os.readlink(each) for each in Path(f"/proc/{process.pid}/fd").iterdir()
        ]
        assert [each for each in opened if each.startswith(str(directory))]
        assert not list(directory.iterdir())


def test_ctrl_z_cancels_the_download(tmp_path):
    with member(tmp_path) as (etcd, _), stalled_command(etcd, tmp_path) as process:
        process.send_signal(signal.SIGTSTP)
        _, errors = process.communicate("\n", timeout=60)
    assert process.returncode == 2
    assert "cancelled the download at Ctrl-Z" in errors


@pytest.mark.parametrize("release", RELEASES)
def test_member_itself_ends_the_snapshot_of_a_frozen_command(tmp_path, release):
    with (
        member(tmp_path, release=release) as (etcd, _),
        stalled_command(etcd, tmp_path, deadline_s=2) as process,
    ):
        process.send_signal(signal.SIGSTOP)
        wait_for_snapshots(etcd)
