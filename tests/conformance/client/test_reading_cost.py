"""What a reading from another host costs a real etcd, on generated stores."""

import random
import re
import signal
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import ClientError, EtcdClient
from miniet.client.probing import ProbeClient
from miniet.common.units import MIB
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.evidence import collect
from miniet.pb import rpc_pb2
from miniet.probe.pages import Pages
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

pytestmark = pytest.mark.etcd

FAST = ("--heartbeat-interval=10", "--election-timeout=100", "--unsafe-no-fsync")
LAYOUTS = ("first", "last", "adjacent", "rare", "small", "many", "deleted")
RELEASES = ("3.4", "3.5", "3.6", "3.7")
IN_CI = {("3.4", "many"), ("3.5", "last"), ("3.6", "first"), ("3.7", "small")}


def value_sizes(layout, rng):
    if layout in ("many", "deleted"):
        return [1] * 100_000
    if layout == "few":
        return [100] * 100
    if layout == "small":  # just small enough to be read whole
        return [rng.randint(1, 1000) for _ in range(9000)]
    count = rng.choice((20, 60, 300, 3000))
    sizes = [int(rng.lognormvariate(6, 1)) for _ in range(count)]
    at = {"first": 0, "last": count}.get(layout, rng.randrange(count))
    for _ in range(8 if layout == "rare" else 80):
        place = rng.randrange(count) if layout == "rare" else at
        sizes.insert(place, rng.randint(900_000, 1_570_000))
    return sizes


@contextmanager
def filled(folder, release, layout, seed=0):
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    sizes = value_sizes(layout, random.Random(f"{release} {layout} {seed}"))
    pairs = [(b"/app/%06d" % n, bytes(size)) for n, size in enumerate(sizes)]
    step = 100 if max(sizes) < 10_000 else 1
    with RealEtcd(folder / "data", *FAST, binary=binary) as etcd:
        with EtcdClient(etcd.client_url, timeout_s=60) as client:
            for at in range(0, len(pairs), step):
                client.put_together(pairs[at : at + step])
            if layout == "deleted":
                client.delete(pairs[200][0], b"\0")
            client.defragment()  # commits the backend, and unmaps its pages
        yield etcd


def used_bytes(etcd):
    """Return all allocations so far, even if collected, plus the mapped pages."""
    status = Path(f"/proc/{etcd.pid}/status").read_text()
    mapped_kib = sum(map(int, re.findall(r"Rss(?:File|Shmem):\s+(\d+)", status)))
    return metric(etcd, "go_memstats_alloc_bytes_total") + mapped_kib * 1024


def metric(etcd, name):
    with urlopen(f"{etcd.client_url}/metrics") as page:
        return float(re.search(rf"(?m)^{name} (\S+)", page.read().decode())[1])


@pytest.mark.parametrize(
    ("release", "layout"),
    [
        pytest.param(*case, marks=() if case in IN_CI else pytest.mark.slow)
        for case in product(RELEASES, LAYOUTS)
    ],
)
def test_collecting_evidence_remotely_adds_at_most_32_mib_to_etcds_memory(
    release, layout, tmp_path
):
    with filled(tmp_path, release, layout) as etcd:
        used_bytes(etcd)  # the first scrape maps more of the program
        before = used_bytes(etcd)
        evidence = collect(etcd.client_url, remote=True, interval_s=0.01)
        added = used_bytes(etcd) - before
    assert added <= (32 if evidence.keys else 8) * MIB
    is_complete = bool(evidence.keys and evidence.keys.is_complete)
    assert is_complete == (layout == "small")
    assert is_complete != any("`miniet keys`" in note for note in evidence.notes)
    assert is_complete != ("48 bytes" in evidence.capture.estimated["index_key_bytes"])


def test_hot_key_is_reported_despite_a_large_history(tmp_path):
    with filled(tmp_path, "3.6", "few") as etcd:
        with EtcdClient(etcd.client_url) as client:
            for _ in range(20):
                client.put("/a/hot", bytes(MIB))
            client.defragment()
        keys = collect(etcd.client_url, remote=True, interval_s=0).keys
    assert keys.is_complete
    assert (keys.hottest[0].key, keys.hottest[0].old_revision_count) == ("/a/hot", 19)


def test_doctor_names_no_largest_prefix_if_deleted_keys_may_be_larger(tmp_path):
    with filled(tmp_path, "3.6", "few") as etcd, EtcdClient(etcd.client_url) as client:

        def largest():
            client.defragment()
            evidence = collect(etcd.client_url, remote=True, interval_s=0)
            return diagnose(evidence).largest_prefix

        assert "/app/" in largest()
        client.put_all((b"/jobs/%d" % n, bytes(MIB)) for n in range(10))
        client.delete("/jobs/", prefix=True)
        assert largest() == ""


def handled(etcd, method):
    """Return how many requests of a gRPC method etcd has received."""
    return metric(etcd, f'grpc_server_started_total{{grpc_method="{method}".*}}')


def test_only_the_doctor_makes_a_corrupt_member_hash_its_backend(tmp_path):
    with filled(tmp_path, "3.6", "few") as etcd, EtcdClient(etcd.client_url) as client:
        alarm = rpc_pb2.AlarmRequest(action="ACTIVATE", alarm="CORRUPT", memberID=1)
        client.call("Maintenance/Alarm", alarm, rpc_pb2.AlarmResponse)
        for words in ["keys"], ["memory"], ["predict", "--server"]:
            assert CliRunner().invoke(main, [*words, etcd.client_url]).exit_code == 0
        assert handled(etcd, "HashKV") == 0
        CliRunner().invoke(main, ["doctor", etcd.client_url])
        assert handled(etcd, "HashKV") == 1


def test_requests_after_a_timeout_wait_only_briefly(tmp_path, monkeypatch):
    for module in "probe.pages", "client.probing":
        monkeypatch.setattr(f"miniet.{module}.AFTER_SILENCE_S", 0.5)
    forever = 1e6  # the test's own timeout comes first
    with (
        filled(tmp_path, "3.6", "few") as etcd,
        ProbeClient(etcd.client_url, timeout_s=forever) as client,
    ):
        pages = Pages(client.endpoint, client.credentials)
        status = "Maintenance/Status", rpc_pb2.StatusRequest(), rpc_pb2.StatusResponse
        etcd.signal(signal.SIGSTOP)
        for timeout_s in 0.1, forever:
            assert pages.read("/version", timeout_s) is None
            with pytest.raises(ClientError, match="did not respond"):
                client.call(*status, timeout_s=timeout_s)
        monkeypatch.undo()
        etcd.signal(signal.SIGCONT)
        assert pages.read("/version")
        assert client.status().version


def test_lab_refuses_a_large_store_without_counting_its_keys(tmp_path):
    with filled(tmp_path, "3.4", "many") as etcd:
        words = ["lab", "run", "backend", f"--target={etcd.client_url}", "--yes"]
        before = handled(etcd, "Range")
        result = CliRunner().invoke(main, [*words, f"--out={tmp_path}/lab"])
        assert handled(etcd, "Range") - before == 1  # for the lab's own prefix
    assert "holds 100,000 keys outside miniet-lab/" in result.stderr


@pytest.mark.parametrize("release", ["3.4", "3.6"])
def test_keys_command_maps_no_values_and_adds_only_garbage_to_etcds_rss(
    release, tmp_path
):
    def resident_kib(name):
        status = Path(f"/proc/{etcd.pid}/status").read_text()
        return int(re.search(rf"{name}:\s+(\d+)", status)[1])

    with filled(tmp_path, release, "first") as etcd:
        before, mapped = resident_kib("VmRSS"), resident_kib("RssFile")
        room_bytes = metric(etcd, "go_memstats_next_gc_bytes")
        room_bytes -= metric(etcd, "go_memstats_heap_alloc_bytes")
        Path(f"/proc/{etcd.pid}/clear_refs").write_text("5")  # resets the peak
        result = CliRunner().invoke(main, ["keys", etcd.client_url])
        added_kib = resident_kib("VmHWM") - before
        assert resident_kib("RssFile") - mapped < 8 * 1024  # of about 95 MiB
    assert "/app/ holds 100 %" in result.stdout
    assert added_kib * 1024 <= max(room_bytes, 0) + 16 * MIB
