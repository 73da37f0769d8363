"""Times `inspect` on a large store, and the latency that it causes for other clients.

    python benchmarks/inspection.py [--keys N] [--rounds N] [--shuffle]

The store and the client that measures latency come from large_store.py. The table shows
the slowest round of each row. The row `first` is the server's first inspection, which
includes the time to import the inspection code.
"""

import argparse
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from large_store import ALL, Session, fill, key

from miniet.client import EtcdClient
from miniet.common.compiled import build_name
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.selection import LIMIT, LIMIT_MAX, Selection

ROWS = {
    "first": Selection(None, False, LIMIT),
    "no key": Selection(None, False, LIMIT),
    "no key, highest limit": Selection(None, False, LIMIT_MAX),
    "one key": Selection(key(7), False, LIMIT),
    "prefix of 1,000 keys": Selection(b"/registry/pods/ns-0001/", True, LIMIT),
    "prefix of all keys": Selection(ALL["key"], True, LIMIT),
}


def main() -> None:
    """Fill a server, time each row, and then time reading its data directory."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=500_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--shuffle", action="store_true", help="fill in random order")
    options = parser.parse_args()
    print(f"{options.keys:,} keys, {build_name()}\n{'':24}seconds  CPU s  wait ms")
    with tempfile.TemporaryDirectory(prefix="miniet-") as parent, ExitStack() as stack:
        directory = Path(parent, "data")
        session = Session(stack, "miniet", directory)
        fill(session.client, options.keys, shuffle=options.shuffle)
        session.start_probe()
        client = stack.enter_context(EtcdClient(session.endpoint))
        for row, each in ROWS.items():
            inspect = partial(
                client.inspect, each.key, each.is_prefix, limit=each.limit
            )
            rounds = 1 if row == "first" else options.rounds
            samples = [session.measure(inspect) for _ in range(rounds)]
            seconds, cpu_s, wait_ms = (
                max(sample[name] for sample in samples)
                for name in ("seconds", "cpu_seconds", "wait_ms")
            )
            print(f"{row:24}{seconds:7.3f}{cpu_s:7.2f}{wait_ms:9.0f}", flush=True)
        text = str(client.inspect())
        stack.close()
        begun_s = time.perf_counter()
        inspect_files(directory, ROWS["no key"])
        print(f"{'data directory':24}{time.perf_counter() - begun_s:7.3f}\n\n{text}")


if __name__ == "__main__":
    main()
