"""Compares the embedded server's cost with etcd's, and tracing's with tracemalloc's.

python benchmarks/uses.py [ETCD_BINARY]
python benchmarks/uses.py --against OTHER_PYTHON

Without ETCD_BINARY, the script measures only tracing. To compare miniet releases, run
this file with the Python of each installation. --against compares this installation's
`miniet trace` with the one installed for OTHER_PYTHON.
"""

import argparse
import re
import resource
import signal
import statistics
import subprocess
import sys
import time
import tracemalloc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree

import miniet
from miniet.client import EtcdClient, SlowClient
from miniet.client.watch import watcher_of

ROUNDS = 5
MANUAL = Path(__file__).parents[1] / "docs/testing.md"


def recipe_seconds(*options: str) -> dict[str, float]:
    """Time each passing example in docs/testing.md, including its fixtures."""
    recipes = re.findall(r"(?ms)^```python\n(.*?)^```", MANUAL.read_text())
    with TemporaryDirectory() as directory:
        for number, recipe in enumerate(recipes):
            Path(directory, f"test_{number:02}.py").write_text(recipe)
        command = [sys.executable, "-m", "pytest", "--junitxml=times.xml", *options]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)
        cases = ElementTree.parse(Path(directory, "times.xml")).iter("testcase")
        return {
            case.attrib["name"]: float(case.attrib["time"])
            for case in cases
            if case.find("skipped") is None
        }


def compare_recipes(binary: str) -> None:
    own, real = recipe_seconds(), recipe_seconds("-o", f"etcd_binary={binary}")
    print("| Recipes that run on both | miniet | etcd |\n|---|---|---|")
    print(f"| All {len(real)} | {sum(own[n] for n in real):.1f} s", end=" ")
    print(f"| {sum(real.values()):.1f} s |")
    medians = (statistics.median(times[n] for n in real) for times in (own, real))
    print("| The median one | {:.3f} s | {:.3f} s |\n".format(*medians))


@contextmanager
def plain_tracemalloc(_: miniet.Server) -> Iterator[None]:
    tracemalloc.start(4)
    try:
        yield
    finally:
        tracemalloc.stop()


@contextmanager
def traced(etcd: miniet.Server) -> Iterator[None]:
    with etcd.trace_memory() as trace:
        yield
    assert trace["raft log"] > 0  # reading the result is part of the cost


def puts(client, count: int, value_bytes: int) -> None:
    for number in range(count):
        client.put(f"/app/{number}", bytes(value_bytes))


def txns(client, key_count: int) -> None:
    for first in range(0, key_count, 100):
        client.put_together((b"/app/%d" % (first + n), b"v") for n in range(100))


def kept_gets(client) -> None:
    txns(client, 5000)
    client.put("document", bytes(100_000))
    cache = [client.get("document") for _ in range(1000)]
    assert len(cache[-1]) == 100_000


def concurrent_lists(client) -> None:
    def list_all(_: int) -> None:
        with client.sibling(client.endpoint.address, timeout_s=60) as own:
            for _ in range(3):
                own.range("/app/", prefix=True)

    puts(client, 200, 20 * 2**20 // 200)
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(list_all, range(16)))


BLOCKS = {
    "One put and a compaction": lambda client: client.compact(client.put("key")),
    "100 puts of 100 kB": lambda client: puts(client, 100, 100_000),
    "1,000 puts of 100 B": lambda client: puts(client, 1000, 100),
    "10,000 keys in txns": lambda client: txns(client, 10_000),
    "100,000 keys in txns": lambda client: txns(client, 100_000),
    "5,000 keys, then 1,000 gets of 100 kB into a cache": kept_gets,
    "16 clients list 20 MiB three times": concurrent_lists,
}


def cpu_seconds(tracing, block) -> float:
    with miniet.Server() as etcd:
        client = etcd.client()
        client.put("warm")
        begun_s = time.process_time()
        with tracing(etcd):
            block(client)
        return time.process_time() - begun_s


def compare_tracing() -> None:
    print("| Block | Untraced | tracemalloc | `trace_memory()` | Trace / tracemalloc |")
    print("|---|---|---|---|---|")
    ways = nullcontext, plain_tracemalloc, traced
    for name, block in BLOCKS.items():
        rounds = [[cpu_seconds(way, block) for way in ways] for _ in range(ROUNDS)]
        cells = [f"{statistics.median(way):.3f} s" for way in zip(*rounds, strict=True)]
        ratio = statistics.median(trace_s / plain_s for _, plain_s, trace_s in rounds)
        print(f"| {name} | {' | '.join(cells)} | {ratio:.2f} |", flush=True)


def connections(client) -> None:
    with ExitStack() as stack:
        for _ in range(500):
            stack.enter_context(EtcdClient(client.endpoint.address)).get("key")


def leases_and_watchers(client) -> None:
    client.grant_all(600, range(1, 6001))
    with client.watch([watcher_of(b"/w/%d" % n, b"") for n in range(4000)]) as stream:
        stream.wait_created()


def slow_watcher_and_list(client) -> None:
    with SlowClient(client.endpoint.address) as slow, slow.watch("/", prefix=True):
        puts(client, 300, 100_000)
        client.range("/app/", prefix=True)


COMMAND_LOADS = {
    "6,000 puts of 1 kB": lambda client: puts(client, 6000, 1000),
    "50,000 keys in txns": lambda client: txns(client, 50_000),
    "6,000 leases and 4,000 watchers": leases_and_watchers,
    "300 puts of 100 kB, a slow watcher and a list": slow_watcher_and_list,
    "500 connections": connections,
}


def run_command(python: str, load) -> tuple[float, dict[str, float]]:
    """Run `miniet trace` under a load.

    Return its CPU time, which excludes the client's, and the maximum in MiB from each
    heap row of its report.
    """
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    words = [python, "-m", "miniet", "trace", "--listen-client-urls=http://127.0.0.1:0"]
    with subprocess.Popen(
        words, cwd="/", stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as command:
        try:
            address = re.search(r"http://(\S+)", command.stdout.readline())[1]
            with EtcdClient(address, timeout_s=60) as client:
                load(client)
        finally:
            command.send_signal(signal.SIGINT)
        heap = command.stdout.read().partition("backend size")[0]
    rows = re.findall(r"(?m)^(.+?)  .*B +~? \+([\d.]+) MiB", heap)
    cpu_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s
    return cpu_s, {name: float(mib) for name, mib in rows}


def compare_command(other: str) -> None:
    print("| Load | Other | This | This / other | Rows above 1 MiB: this / other |")
    print("|---|---|---|---|---|")
    for name, load in COMMAND_LOADS.items():
        old, new = [], []
        for _ in range(ROUNDS):
            old.append(run_command(other, load))
            new.append(run_command(sys.executable, load))
        pairs = [*zip(old, new, strict=True)]
        cells = [
            f"{statistics.median(s for s, _ in runs):.1f} s" for runs in (old, new)
        ]
        ratio = statistics.median(b / a for (a, _), (b, _) in pairs)
        sizes = []
        for row in old[0][1]:
            shares = (b.get(row, 0) / a[row] for (_, a), (_, b) in pairs if row in a)
            sizes.append(f"{row} {statistics.median(shares):.2f}")
        cells += [f"{ratio:.2f}", "; ".join(sizes)]
        print(f"| {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("etcd", nargs="?")
    parser.add_argument("--against", type=lambda path: str(Path(path).absolute()))
    arguments = parser.parse_args()
    if arguments.etcd:
        compare_recipes(arguments.etcd)
    if arguments.against:
        compare_command(arguments.against)
    else:
        compare_tracing()
