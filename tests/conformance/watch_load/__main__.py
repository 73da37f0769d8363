"""Compares miniet with etcd.

It fails if miniet loses more streams, one gets stuck, or the bystander's request fails.
"""

import argparse
import random
import sys
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from tests.conformance.watch_load.loads import draw
from tests.conformance.watch_load.run import Delivery, deliver
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import Served


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.conformance.watch_load",
        description="Compare watch delivery with etcd under generated loads.",
    )
    parser.add_argument(
        "--first-seed",
        type=int,
        default=random.randrange(1 << 30),
        help="seed of the first load (default: random)",
    )
    parser.add_argument(
        "--loads", type=int, default=30, help="number of loads (default: 30)"
    )
    parser.add_argument(
        "--runs", type=int, default=2, help="runs per load (default: 2)"
    )
    arguments = parser.parse_args()
    if find_binary("etcd", "3.6") is None:
        sys.exit("etcd 3.6 is missing; run tests/conformance/api/install_etcd")
    totals, stream_count = {"miniet": Delivery(), "etcd": Delivery()}, 0
    reconnecting = {name: [] for name in totals}
    for seed in range(arguments.first_seed, arguments.first_seed + arguments.loads):
        load = draw(seed)
        _say(f"seed {seed}: {load}")
        if not load.reconnects:
            stream_count += load.stream_count * arguments.runs
        for name in totals:
            seen = sum((_run(name, load) for _ in range(arguments.runs)), Delivery())
            _report(name, seen)
            totals[name] += seen
            if load.reconnects:
                reconnecting[name] += seen.shares
    _say(f"all {stream_count} streams:")
    for name, seen in totals.items():
        _report(name, seen)
    if all(reconnecting.values()):
        _say("beside a watcher that reconnects:")
        for name, shares in reconnecting.items():
            _say(f"  {name:6}  the bystander {_kept(shares)}")
    ours, theirs = totals.values()
    return int(
        ours.lost_count > theirs.lost_count or ours.stuck_count + ours.failed_count > 0
    )


def _run(name, load):
    with TemporaryDirectory() as scratch:
        data = Path(scratch, "data")
        if name == "miniet":
            with Served(data) as server:
                return deliver(server.endpoint, load)
        with RealEtcd(data, binary=find_binary("etcd", "3.6")) as etcd:
            return deliver(etcd.client_url.removeprefix("http://"), load)


def _report(name, seen):
    _say(
        f"  {name:6}  {seen.lost_count:2} lost, {seen.stuck_count} never synced; "
        f"largest response {seen.response_bytes_max:9,} B, lag {seen.lag_max:4} "
        f"writes, {seen.progress_count} progress responses during the writes\n"
        f"          the bystander {_kept(seen.shares)}, waited up to "
        f"{seen.wait_s_max:.2f} s, and had {seen.failed_count} failed requests"
    )


def _kept(shares):
    return (
        f"kept {median(shares):.0%} of its puts "
        f"({min(shares):.0%} to {max(shares):.0%})"
    )


def _say(text):
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
