"""Compares the estimate in a trace's summary with the peak RSS of a real etcd.

python benchmarks/trace_estimate.py ETCD_BINARY [SEED [LOAD...]]

The seed determines the load sizes. Each load runs on a new miniet and a new etcd.
"""

import json
import random
import re
import subprocess
import sys
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import islice
from tempfile import TemporaryDirectory
from threading import Barrier
from urllib.request import urlopen

import miniet
from miniet.client import ClientError, EtcdClient, SlowClient
from miniet.common.units import MIB, parse_size
from miniet.embedded.cluster.ports import free_ports
from miniet.memory.process import read_process
from miniet.pb.rpc_pb2 import WatchCreateRequest

TIMEOUT_S = 300


def write(client, rng, prefix, mib, key_count=10**6):
    value = bytes(rng.choice([30_000, 100_000, 400_000]))
    count = rng.randint(mib, 2 * mib) * MIB // len(value)
    for number in range(count):
        client.put(f"{prefix}{number % key_count}", value)
    return count


def hot_key(client, rng):
    write(client, rng, "/state/", 50, key_count=1)


def compacted_queue(client, rng):
    for _ in range(4):
        write(client, rng, "/queue/", 12)
        client.delete("/queue/", prefix=True)
        client.compact(client.put("tick"))


def concurrent_puts(client, rng):
    pairs = ((b"/blobs/%d" % n, bytes(MIB)) for n in range(rng.randint(50, 120)))
    client.put_all(pairs, in_flight=rng.choice([8, 32]))


def long_keys(client, rng):
    for batch in range(rng.randint(100, 200)):
        keys = (b"/events/%d/%01000d" % (batch, n) for n in range(100))
        client.put_together((key, b"") for key in keys)


def lists(client, rng, **options):
    write(client, rng, "/pods/", 10)
    together = Barrier(rng.randint(4, 16))

    def list_all(_):
        with EtcdClient(client.endpoint.address, timeout_s=TIMEOUT_S) as own:
            for _ in range(3):
                together.wait()
                own.range("/pods/", prefix=True, **options)

    with ThreadPoolExecutor(together.parties) as pool:
        list(pool.map(list_all, range(together.parties)))


def lists_of_keys(client, rng):
    lists(client, rng, keys_only=True)


def newest_keys(client, rng):
    lists(client, rng, limit=5, sort_target="MOD", sort_order="DESCEND")


def slow_watcher(client, rng):
    with SlowClient(client.endpoint.address) as slow, slow.watch("/feed/", prefix=True):
        write(client, rng, "/feed/", 30, key_count=20)


def old_revision(client, rng):
    count = write(client, rng, "/audit/", 25)
    with client.watch("/audit/", prefix=True, start_revision=1) as events:
        assert sum(1 for _ in islice(events, count)) == count


def leaked_watches(client, rng):
    with ExitStack() as stack:
        for number in range(rng.randint(1200, 2000)):
            stack.enter_context(client.watch(f"/sessions/{number}"))


def many_gets(client, rng):
    client.put("/flags", bytes(rng.choice([40_000, 100_000])))
    for call in [client.begin_range(b"/flags") for _ in range(rng.randint(600, 1500))]:
        call.result()


def watches(stack, client, count, **options):
    """Open watches on /config/, each on its own connection."""
    create = WatchCreateRequest(key=b"/config/", range_end=b"/config0", **options)
    for _ in range(count):
        own = EtcdClient(client.endpoint.address, timeout_s=TIMEOUT_S)
        watch = stack.enter_context(stack.enter_context(own).watch([create]))
        watch.wait_created()
        yield watch


def fan_out(client, rng):
    with ExitStack() as stack:
        opened = [*watches(stack, client, rng.randint(80, 200))]
        value = bytes(rng.randint(300_000, 900_000))
        for _ in range(rng.choice([1, 3, 10])):
            client.put("/config/routes", value)
            for watch in opened:
                next(watch)


def previous_values(client, rng):
    write(client, rng, "/config/", 12)
    with ExitStack() as stack:
        opened = [*watches(stack, client, rng.randint(5, 15), prev_kv=True)]
        client.delete("/config/", prefix=True)
        for watch in opened:
            next(watch)


def post(client, path, **fields):
    body = json.dumps({name: b64encode(v).decode() for name, v in fields.items()})
    with urlopen(f"http://{client.endpoint.address}/v3/{path}", body.encode()) as page:
        page.read()


def gateway_lists(client, rng):
    write(client, rng, "/pods/", 10)
    count = rng.choice([1, 3, 6])

    def list_all(_):
        post(client, "kv/range", key=b"/pods/", range_end=b"/pods0")

    with ThreadPoolExecutor(count) as pool:
        list(pool.map(list_all, range(count * rng.choice([1, 4]))))


def gateway_puts(client, rng):
    value = bytes(rng.choice([100_000, 900_000]))
    for _ in range(rng.randint(20, 50) * MIB // len(value)):
        post(client, "kv/put", key=b"/state", value=value)


LOADS = (
    *(many_gets, fan_out, previous_values, gateway_lists, gateway_puts),
    *(hot_key, compacted_queue, concurrent_puts, long_keys, lists),
    *(lists_of_keys, newest_keys, slow_watcher, old_revision, leaked_watches),
)


def send(url, load, seed):
    with EtcdClient(url, timeout_s=TIMEOUT_S) as client:
        load(client, random.Random(f"{seed} {load.__name__}"))


def wait_for_version(url):
    for _ in range(100):
        with suppress(ClientError), EtcdClient(url) as client:
            client.get("ready")
            return client.status().version
        time.sleep(0.1)
    sys.exit("etcd did not start")


def measure_etcd(binary, load, seed):
    """Return etcd's version, and its peak RSS minus its RSS before the load."""
    url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    flags = [f"--{name}-client-urls={url}" for name in ("listen", "advertise")]
    command = [binary, *flags, f"--listen-peer-urls={peer_url}"]
    with (
        TemporaryDirectory() as directory,
        subprocess.Popen(
            [*command, f"--data-dir={directory}"], stderr=subprocess.DEVNULL
        ) as etcd,
    ):
        try:
            version = wait_for_version(url)
            before = read_process(pid=etcd.pid).resident_bytes
            send(url, load, seed)
            return version, read_process(pid=etcd.pid).peak_resident_bytes - before
        finally:
            etcd.kill()


def main(binary, seed="0", *names):
    for load in (each for each in LOADS if not names or each.__name__ in names):
        version, grown_bytes = measure_etcd(binary, load, seed)
        with (
            miniet.Server(process=True, emulate=version) as etcd,
            etcd.trace_memory() as trace,
        ):
            send(etcd.url, load, seed)
        summary = str(trace).rpartition("\n\n")[2]
        estimate = parse_size(re.search(r"grow by about (\S+ \w+)", summary)[1])
        print(
            f"{load.__name__}: etcd grew by {grown_bytes / MIB:.0f} MiB; "
            f"the estimate is {estimate / grown_bytes:.2f} times that\n{summary}\n",
            flush=True,
        )


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(*sys.argv[1:])
