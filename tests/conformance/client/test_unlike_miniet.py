"""A trace says that etcd would load more values exactly where a real etcd does."""

import re
from contextlib import ExitStack, contextmanager
from urllib.request import urlopen

import pytest

import miniet
from miniet.client import EtcdClient
from miniet.memory.process import read_process
from miniet.probe.metrics import MetricSample
from miniet.releases import CURRENT
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

VALUES_BYTES = 20_000_000
RANGES = {
    "keys only": {"keys_only": True},
    "ten keys": {"keys_only": True, "limit": 10},
    "count": {"count_only": True},
    "first ten": {"limit": 10},
    "first ten, ascending": {"limit": 10, "sort_order": "ASCEND"},
    "last ten": {"limit": 10, "sort_order": "DESCEND"},
    "newest ten": {"limit": 10, "sort_target": "MOD", "sort_order": "DESCEND"},
    "newest keys": {"keys_only": True, "sort_target": "MOD", "sort_order": "DESCEND"},
    "keys by value": {
        "keys_only": True,
        "sort_target": "VALUE",
        "sort_order": "ASCEND",
    },
    "ten by revision": {"limit": 10, "sort_target": "MOD"},
    "filtered": {"min_mod_revision": 21},
    "filtered keys": {"keys_only": True, "min_mod_revision": 21},
}


def fill(client):
    for batch in range(20):
        keys = (b"/big/%d/%d" % (batch, n) for n in range(10))
        client.put_together((key, bytes(VALUES_BYTES // 200)) for key in keys)


def allocated_bytes(etcd):
    with urlopen(f"{etcd.client_url}/metrics") as page:
        return MetricSample.parse(page.read().decode()).integer(
            "go_memstats_alloc_bytes_total"
        )


@pytest.mark.etcd
@pytest.mark.traced
@pytest.mark.parametrize(
    "release",
    [pytest.param(r, marks=() if r == "3.7" else pytest.mark.slow) for r in CURRENT],
)
def test_trace_warns_about_exactly_those_ranges_for_which_etcd_loads_all_values(
    release, tmp_path
):
    if (binary := find_binary("etcd", release)) is None:
        pytest.skip(f"etcd {release} is not installed")
    loaded, named = set(), set()
    with (
        RealEtcd(tmp_path / "data", "--unsafe-no-fsync", binary=binary) as real,
        EtcdClient(real.client_url) as client,
        miniet.Server(emulate=release) as etcd,
    ):
        fill(client)
        fill(etcd.client())
        for name, options in RANGES.items():
            before = allocated_bytes(real)
            client.range("/big/", prefix=True, **options)
            if allocated_bytes(real) - before > 0.9 * VALUES_BYTES:
                loaded.add(name)
            with etcd.trace_memory() as trace:
                etcd.client().range("/big/", prefix=True, **options)
            if "etcd would load" in " ".join(str(trace).split()):
                named.add(name)
    assert "newest ten" in loaded
    assert named == loaded


@contextmanager
def watching_clients(url):
    with ExitStack() as stack:
        for n in range(200):
            client = stack.enter_context(EtcdClient(url))
            stack.enter_context(client.watch(f"/agents/{n}"))
        yield


@pytest.mark.etcd
@pytest.mark.traced
def test_trace_estimates_etcd_growth_for_disconnected_watch_clients(tmp_path):
    if (binary := find_binary("etcd", "3.6")) is None:
        pytest.skip("etcd 3.6 is not installed")
    with RealEtcd(tmp_path / "data", binary=binary) as real:
        before = read_process(pid=real.pid).resident_bytes
        with watching_clients(real.client_url):
            grown = read_process(pid=real.pid).peak_resident_bytes - before
    with (
        miniet.Server(process=True) as etcd,
        etcd.trace_memory() as trace,
        watching_clients(etcd.url),
    ):
        pass
    noted_mib = float(re.search(r"would grow by about ([\d.]+)\sMiB", str(trace))[1])
    assert grown / 2 < noted_mib * 2**20 < 2 * grown
