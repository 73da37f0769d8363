"""Expensive requests on a large store, and the latency they cause for other clients.

    python benchmarks/large_store.py [--keys N ...] [--rows ROW ...] [--targets T ...]

Each target (a server) starts with default flags on an empty directory and is filled
with 300-byte values. Each row of the output measures one operation. While the operation
runs, a second process sends a small serializable read every 2 ms. The column `wait ms`
is the highest latency of these reads. Large responses are received but not decoded.

The speedup is the time of the faster etcd in the same round, divided by the target's
time. All values are medians over the rounds. The target `miniet` is the installed
build, so `make bench-large` runs this script from the compiled installation.
"""

import argparse
import json
import multiprocessing
import random
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from typing import Any

import grpc
from workloads.servers import ETCD_3_6, ETCD_3_7, first_answer, running

from miniet.common.compiled import build_name, is_compiled
from miniet.pb import rpc_pb2

VALUE_BYTES = 300
KEYS_PER_TXN = 125
PAGES, PAGE_KEYS = 20, 500
PROBE_PAUSE_S = 0.002
TIMEOUT_S = 600
ALL = {"key": b"/registry/pods/", "range_end": b"/registry/pods0"}
ETCDS = {"etcd_3_6": ETCD_3_6, "etcd_3_7": ETCD_3_7}
TARGETS = ("miniet", "miniet_interpreted", *ETCDS)

Sample = dict[str, float]
"""Elapsed `seconds`, the server's `cpu_seconds` and the probe client's `wait_ms`."""
Round = dict[str, dict[str, Sample]]
"""Samples by target and row."""


def key(number: int) -> bytes:
    """Return a key as Kubernetes would name it; keys sort by their numbers."""
    return b"/registry/pods/ns-%04d/pod-%07d" % (number // 1000, number)


class Client:
    """A gRPC client that returns encoded responses."""

    def __init__(self, endpoint: str) -> None:
        options = [("grpc.max_receive_message_length", -1)]
        self.channel = grpc.insecure_channel(endpoint, options)

    def call(self, method: str, message: str = "", **fields: Any) -> bytes:
        """Call `method`, such as `KV/Range`.

        Pass the request type as `message` if it is not named after the method.
        """
        request = getattr(rpc_pb2, message or f"{method.partition('/')[2]}Request")
        send = self.channel.unary_unary(f"/etcdserverpb.{method}")
        return send(request(**fields).SerializeToString(), timeout=TIMEOUT_S)

    def range(self, **fields: Any) -> rpc_pb2.RangeResponse:
        """Read all keys with these options, and decode the response."""
        return rpc_pb2.RangeResponse.FromString(self.call("KV/Range", **ALL | fields))


def fill(client: Client, keys: int, *, shuffle: bool) -> None:
    """Create the keys, in key order or in random order."""
    rng, numbers = random.Random(1), list(range(keys))
    if shuffle:
        rng.shuffle(numbers)
    for first in range(0, keys, KEYS_PER_TXN):
        value = rng.randbytes(VALUE_BYTES)
        batch = numbers[first : first + KEYS_PER_TXN]
        puts = [{"request_put": {"key": key(each), "value": value}} for each in batch]
        client.call("KV/Txn", success=puts)


def _pages(client: Client, revision: int = 0) -> None:
    page = client.range(limit=PAGE_KEYS, revision=revision)
    for _ in range(PAGES - 1):
        left, start = page.count - PAGE_KEYS, page.kvs[-1].key + b"\0"
        page = client.range(key=start, limit=PAGE_KEYS, revision=revision)
        assert (len(page.kvs), page.count) == (PAGE_KEYS, left)


def _compact(client: Client, revision: int) -> None:
    client.call("KV/Compact", "CompactionRequest", revision=revision, physical=True)


ROWS: dict[str, Callable[[Client, int], object] | None] = {
    "pages": lambda client, _: _pages(client),
    "count": lambda client, _: client.range(count_only=True),
    "list": lambda client, _: client.call("KV/Range", **ALL),
    "keys_only": lambda client, _: client.call("KV/Range", keys_only=True, **ALL),
    "sorted": lambda client, _: client.range(
        limit=10, sort_target="MOD", sort_order="DESCEND"
    ),
    "hash_kv": lambda client, _: client.call("Maintenance/HashKV"),
    "pages_with_writes": _pages,
    "count_with_writes": lambda client, at: client.range(count_only=True, revision=at),
    "defragment": lambda client, _: client.call("Maintenance/Defragment"),
    "restart": None,
    "delete": lambda client, _: client.call("KV/DeleteRange", **ALL),
    "compact": _compact,
}
"""The operations, in running order. Each takes a client and the current revision."""


@contextmanager
def _writes(client: Client, keys: int) -> Iterator[None]:
    """Create, update and delete random keys while the `with` block runs.

    The writes begin one second before the block.
    """
    done, rng = threading.Event(), random.Random(2)

    def write() -> None:
        while not done.is_set():
            old = key(rng.randrange(keys))
            for each in (old, old + b"-new"):
                client.call("KV/Put", key=each, value=bytes(VALUE_BYTES))
            client.call("KV/DeleteRange", key=old)

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            time.sleep(1)
            yield
        finally:
            done.set()
        writing.result()


def _probe(endpoint: str, pipe: Connection) -> None:
    """Read one key repeatedly; on request, report and reset the highest latency."""
    client = Client(endpoint)
    while True:
        longest_s = 0.0
        while True:
            begun_s = time.perf_counter()
            client.call("KV/Range", key=b"probe", serializable=True)
            longest_s = max(longest_s, time.perf_counter() - begun_s)
            if pipe.poll(PROBE_PAUSE_S):
                break
        pipe.recv()
        pipe.send(longest_s)


class Session:
    """A server and its client. Both run until `stack` is closed."""

    def __init__(self, stack: ExitStack, target: str, directory: Path) -> None:
        begun_s = time.perf_counter()
        self._server = stack.enter_context(running(target, directory))
        first_answer(self._server.endpoint, "KV/Range", rpc_pb2.RangeRequest(key=b"k"))
        seconds = time.perf_counter() - begun_s
        self.startup = {"seconds": seconds, "cpu_seconds": self._server.cpu_s()}
        self.endpoint = self._server.endpoint
        self.client = Client(self.endpoint)
        stack.enter_context(self.client.channel)
        self._stack = stack

    def start_probe(self) -> None:
        """Start the probe client, which measures read latency from another process."""
        self.client.call("KV/Put", key=b"probe", value=b"value")
        context = multiprocessing.get_context("spawn")
        self._pipe, pipe = context.Pipe()
        process = context.Process(target=_probe, args=(self._server.endpoint, pipe))
        process.start()
        self._stack.callback(process.join)
        self._stack.callback(process.kill)

    def _longest_wait_s(self) -> float:
        self._pipe.send(None)
        return self._pipe.recv()

    def measure(self, operation: Callable[[], object]) -> Sample:
        """Time one operation. `wait_ms` also covers the backend commit that follows."""
        self._longest_wait_s()
        cpu_s, begun_s = self._server.cpu_s(), time.perf_counter()
        operation()
        seconds, cpu_s = time.perf_counter() - begun_s, self._server.cpu_s() - cpu_s
        time.sleep(0.3)
        wait_ms = self._longest_wait_s() * 1000
        return {"seconds": seconds, "cpu_seconds": cpu_s, "wait_ms": wait_ms}


def run_target(
    target: str,
    directory: Path,
    keys: int,
    rows: Sequence[str],
    *,
    shuffle: bool,
    on_row: Callable[[str], None] = lambda _: None,
) -> dict[str, Sample]:
    """Run one round of the rows on a new server."""
    samples = {}
    with ExitStack() as stack:
        session = Session(stack, target, directory)
        fill(session.client, keys, shuffle=shuffle)
        session.start_probe()
        for row in rows:
            on_row(row)
            client, operation = session.client, ROWS[row]
            if operation is None:
                stack.close()
                session = Session(stack, target, directory)
                session.start_probe()
                samples[row] = session.startup
                continue
            revision = client.range(range_end=b"").header.revision
            with _writes(client, keys) if "writes" in row else nullcontext():
                samples[row] = session.measure(partial(operation, client, revision))
    return samples


def _show_progress(row: str) -> None:
    print(f" {row}", end="", file=sys.stderr, flush=True)


def show(keys: int, rows: Sequence[str], rounds: list[Round]) -> None:
    """Print the medians as a table."""
    print(f"\n{f'{keys:,} keys':38}  seconds  CPU seconds  wait ms  speedup")
    etcds = [target for target in rounds[0] if target in ETCDS]
    for row in rows:
        for target in sorted(rounds[0], key=TARGETS.index):
            samples = [each[target][row] for each in rounds]
            mid = {name: median(each[name] for each in samples) for name in samples[0]}
            line = f"{row:19}{target:19}{mid['seconds']:9.3f}{mid['cpu_seconds']:13.2f}"
            line += f"{mid['wait_ms']:9.0f}" if "wait_ms" in mid else " " * 9
            if etcds and target not in ETCDS:
                speedups = [
                    min(each[etcd][row]["seconds"] for etcd in etcds)
                    / each[target][row]["seconds"]
                    for each in rounds
                ]
                line += f"{median(speedups):9.2f}"
            print(line.rstrip(), flush=True)


def main() -> None:
    """Run the operations on the targets that the command line selects."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", nargs="+", type=int, default=[50_000, 500_000])
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS))
    parser.add_argument("--targets", nargs="+", choices=TARGETS, default=TARGETS)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--shuffle", action="store_true", help="fill in random order")
    parser.add_argument("--output", type=Path, help="write all samples as JSON")
    options = parser.parse_args()
    if min(options.keys) < PAGES * PAGE_KEYS or options.rounds < 1:
        parser.error(f"use at least {PAGES * PAGE_KEYS} keys and one round")
    if "compact" in options.rows and "delete" not in options.rows:
        parser.error("the row compact removes what the row delete leaves; select both")
    rows, targets = [row for row in ROWS if row in options.rows], []
    for target in options.targets:
        if target in ETCDS and not ETCDS[target].exists():
            print(f"{target} is missing; run tests/conformance/api/install_etcd")
        elif target != "miniet_interpreted" or is_compiled() or "miniet" not in targets:
            targets.append(target)
    print(f"the target miniet is {build_name()}")
    results: dict[int, list[Round]] = {keys: [] for keys in options.keys}
    for keys, rounds in results.items():
        for number in range(options.rounds):
            rounds.append({})
            for target in targets[::-1] if number % 2 else targets:
                print(f"{keys:,} keys, {target}:", end="", file=sys.stderr, flush=True)
                with tempfile.TemporaryDirectory(prefix="miniet-") as parent:
                    rounds[-1][target] = run_target(
                        target,
                        Path(parent, "data"),
                        keys,
                        rows,
                        shuffle=options.shuffle,
                        on_row=_show_progress,
                    )
                print(file=sys.stderr)
        show(keys, rows, rounds)
    if options.output:
        document = {"miniet": build_name(), "shuffle": options.shuffle, "keys": results}
        options.output.write_text(json.dumps(document, indent=1) + "\n")


if __name__ == "__main__":
    main()
