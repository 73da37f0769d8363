"""Plays histories of edge values on correct servers, and counts the false alarms.

    python -m tests.conformance.edge_histories --seeds 0-99 node server 3.4 3.7

`histories()` draws only sensible requests. These histories are what people write by
hand: every field takes its edge values, some have a mistake, some have thousands of
keys or leases, and `after` moves the clock or changes leases. Each history must pass,
be rejected with a clear error, or show a known bug of etcd.
"""

import argparse
import re
import sys
import time
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import fields, replace
from random import Random
from typing import get_args

from rich.console import Console

import miniet
from miniet.client import CompactedError
from miniet.embedded.cluster.real_etcd import RealEtcd
from miniet.releases import CURRENT
from miniet.testing import Model, check_history
from miniet.testing.api import (
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    Defragment,
    DeleteRange,
    Grant,
    HashKV,
    MeasureSpace,
    OpenWatcher,
    Put,
    Range,
    ReadEvents,
    Restart,
    Revoke,
    SortOrder,
    SortTarget,
    StreamRequest,
    Txn,
    Watch,
)
from miniet.testing.generator import operations_of, writes_a_key_twice
from miniet.testing.validation import normalized
from tests.support.binaries import find_binary

LARGEST = 2**63 - 1
KEYS = ["a", "a", "a", b"b", "b", "ab", "-", "ü", b"\0", b"\xff\xff", "k" * 5000]
ENDS = ["", "", None, b"\0", b"\0", "b", "z", b"\xff\xff\xff"]
VALUES = ["", None, "1", "1", b"2", b"\0", "ü", "v" * 2100, b"w" * 70_000]
LEASES = [1, 1, 1, 2, 2, -1, LARGEST, -LARGEST - 1]
TTLS = [3600, 3600, 3600, None, 10, 1, 0, -1, 9_000_000_000, LARGEST, -LARGEST]
NUMBERS = [0, 1, 2, -1, -2, LARGEST, -LARGEST - 1, None]
MISTAKES = [
    *(None, 0, -1, 9, 2**31, 2**63, -(2**64), 1.5, True),
    *("", "1", "descend", "VALUE", b"", b"MOD", bytearray(b"a"), bytes(2 << 20)),
    *((), [], {"a": "1"}, ("a",), (None,), Put, Put("a"), (Put("a"),), (Compare("a"),)),
    (Compact(1),),
]
"""Values for any field; most are wrong there."""
ENUMS = {
    "sort_order": SortOrder,
    "sort_target": SortTarget,
    "result": CompareResult,
    "target": CompareTarget,
}
KINDS = [Put] * 9 + [Txn] * 5 + [Range] * 5 + [Compact, Grant, HashKV, Watch] * 3
KINDS += [DeleteRange, DeleteRange, Revoke, Defragment, MeasureSpace, Restart]


class EdgeHistory:
    """A history, and the actions of its `after`, drawn from a seed."""

    def __init__(self, seed, *, has_streams):
        self.random = random = Random(seed)
        self.requests = self.bulk() if random.random() < 0.04 else []
        # With fewer keys and leases, requests affect each other more often.
        self.is_narrow = random.random() < 0.3
        self.model, first = Model(), len(self.requests)
        for request in self.requests:
            self.model.apply(request)
        kinds = [*KINDS]
        if has_streams and random.random() < 0.3:
            kinds += [OpenWatcher, OpenWatcher, ReadEvents, *get_args(StreamRequest)]
        for _ in range(random.choice([2, 5, 12, 25, 40])):
            self.requests.append(self.request(random.choice(kinds)))
            with suppress(ValueError):
                self.model.apply(*normalized(self.requests[-1:]))
        if first:
            self.requests += [Range("\0", "\0", sort_target="VERSION"), MeasureSpace()]
        if OpenWatcher in kinds:
            self.requests.append(ReadEvents())
        self.mistake_at = None
        if random.random() < 0.25:
            self.mistake_at = at = random.randrange(first, len(self.requests))
            self.requests[at] = self.with_mistake(self.requests[at])
        self.actions = {}
        if random.random() < 0.3:
            names = ["advance"] * 4 + ["grant", "grant_many", "revoke", "other"]
            for _ in range(random.choice([1, 2, 6])):
                position = random.randrange(max(first - 1, 0), len(self.requests))
                self.actions[position] = random.choice(names), random.random()

    def bulk(self):
        """Return requests that create thousands of keys or leases."""
        pick = self.random.choice
        count, size = pick([1100, 3000]), pick([0, 1, 900, 2100])
        if pick([False, True]):
            return [Grant(100 + number) for number in range(count)]
        lease = pick([0, 1])
        puts = [Put(f"m{n % 1500}", "v" * size, lease) for n in range(count)]
        step = pick([1, 100, 100])
        batches = (puts[first : first + step] for first in range(0, count, step))
        return [Grant(1), *(Txn(success=batch) for batch in batches)]

    def request(self, kind, depth=0):
        if kind is Txn:
            return self.txn(depth)
        required = "key", "lease_id", "watcher_id", *["revision"] * (kind is Compact)
        share = self.random.choice([0.1, 0.25, 0.6])
        values = {
            each.name: self.value(kind, each.name)
            for each in fields(kind)
            if each.name in required
            or self.random.random() < (0.6 if each.name in ENUMS else share)
            or each.name in ("value", "range_end", "operand")
        }
        # Contradicting fields are left to `with_mistake`.
        if values.get("ignore_value"):
            values["value"] = self.random.choice([None, ""])
        if values.get("ignore_lease"):
            values["lease"] = self.random.choice([None, 0])
        if kind in (Watch, OpenWatcher) and values["range_end"] in ("b", "z"):
            values["key"] = self.random.choice(["", "a"])
        if values.get("target") in ("VALUE", CompareTarget.VALUE):
            values["operand"] = self.random.choice(["", "1", b"2"])
        return kind(**values)

    def txn(self, depth):
        pick = self.random.choice
        kinds = [Put, Put, Put, DeleteRange, Range, Range, *[Txn] * (depth < 3)]

        def several(kinds, counts):
            drawn = [self.request(pick(kinds), depth + 1) for _ in range(pick(counts))]
            return pick([tuple, tuple, list])(drawn)

        compare = several([Compare], [0, 0, 1, 2])
        txn = Txn(compare, several(kinds, [0, 1, 2, 2, 3]), several(kinds, [0, 0, 1]))
        # etcd rejects most double writes, but not one with a delete from a key onward.
        deletes = [each for each in operations_of(txn) if isinstance(each, DeleteRange)]
        may_pass = any(each.range_end == b"\0" for each in deletes)
        if writes_a_key_twice(txn) and not may_pass and self.random.random() < 0.9:
            return self.txn(depth)
        return txn

    def value(self, kind, name):
        """Draw a value that the field accepts."""
        pick = self.random.choice
        if name in ENUMS:
            member = pick([*ENUMS[name]])
            return pick([member, member.name, member.value])
        now, oldest = self.model.revision, max(self.model.compact_revision, 1)
        near = [now - 1, now, now, now, now + 1, oldest - 1, oldest, oldest]
        numbers = [*NUMBERS, *near, *near]
        if name == "start_revision":
            numbers = [each for each in numbers if each is None or each >= 0]
        elif kind is Compact:
            numbers.remove(None)
        options = {
            "key": KEYS,
            "range_end": ENDS,
            "value": VALUES,
            "lease": [*LEASES, 0, None],
            "lease_id": LEASES + [0] * (kind is Revoke),
            "ttl_s": TTLS,
            "watcher_id": [0, 1, -1, LARGEST],
            "count": [1, 2, 200, None],
            "limit": [*NUMBERS, 1, 2, 3],
            "operand": numbers,
        }
        if self.is_narrow:
            options |= {"key": "aab", "range_end": ["", b"\0"], "lease": [0, 0, 0, 1]}
        default = numbers if name.endswith("revision") else [True, True, 1, 0, None]
        return pick(options.get(name, default))

    def with_mistake(self, request):
        pick = self.random.choice
        if not fields(request) or self.random.random() < 0.05:
            return pick([Compare("a"), Put, None, "put a 1", [Put("a")]])
        name = pick(fields(request)).name
        if isinstance(request, Txn) and (inner := [*getattr(request, name)]):
            inner[-1] = self.with_mistake(inner[-1])
            return replace(request, **{name: tuple(inner)})
        return replace(request, **{name: pick(MISTAKES)})

    def act(self, server, position):
        """Run the action that follows a request; pass this as `after`."""
        name, seed = self.actions.get(position, (None, 0))
        pick = Random(seed).choice
        client = server if isinstance(server, miniet.ToyNode) else server.client()
        lease = pick([1, 1, 2, -1])
        if name == "advance" and isinstance(server, RealEtcd):
            time.sleep(pick([0, 0, 1.6]))
        elif name == "advance":
            server.advance(pick([0.1, 1.99, 6, 9.99, 3599.99, 4000]))
        elif name == "grant" and client.ttl(lease) == -1:
            client.grant(60, lease=lease)
        elif name == "grant_many":
            for _ in range(pick([1] * 7 + [4000])):
                client.lease(3600)
        elif name == "revoke" and client.ttl(lease) > 1:
            client.revoke(lease)
        elif name == "other":
            pick([lambda: client.put("other"), lambda: compact_all(client)])()

    def may_lose_a_lease(self):
        """Return whether a lease is short enough to expire on a real clock."""
        grants = [each for each in self.requests if isinstance(each, Grant)]
        return any(each.ttl_s in (10, 1, 0, -1, -LARGEST) for each in grants)


def compact_all(client):
    with suppress(CompactedError):
        client.compact(client.revision())


def verdict(seed, server):
    """Play the history of a seed, and classify the result; see `is_fault`."""
    history = EdgeHistory(seed, has_streams=not isinstance(server, miniet.ToyNode))
    played = []

    def after(position):
        played.append(position)
        history.act(server, position)

    has_after = bool(history.actions) or history.mistake_at is not None
    try:
        check_history(history.requests, server, after=after if has_after else None)
    except (TypeError, ValueError) as error:
        return rejection(history, str(error), has_started=bool(played))
    except Exception as error:
        issue = re.search(r"/issues/(\d+)$", str(error))
        if issue and isinstance(server, RealEtcd):
            return f"known bug {issue[1]}"
        if isinstance(error, AssertionError):
            return f"FALSE VIOLATION: {error}"
        return f"UNCLEAR ERROR: {error!r}"
    return "passed"


def rejection(history, text, *, has_started):
    """Classify a `TypeError` or `ValueError`. It must have a cause, and name it."""
    position = re.search(r"history\[(\d+)\]", text)
    if re.search(r"`after`|expired", text):
        has_cause = history.actions or history.may_lose_a_lease()
        if has_cause or history.mistake_at is not None:
            return "rejected: interference"
    elif position and re.search(r"too large|larger than max", text):
        return "rejected: too large"  # only the server knows its limit
    elif position and not has_started:
        if int(position[1]) == history.mistake_at:
            return "rejected: mistake"
        if "twice" in text:
            return "rejected: key written twice"
    return f"UNCLEAR ERROR: {text}"


def is_fault(verdict):
    return verdict.startswith(("FALSE", "UNCLEAR"))


@contextmanager
def new_server(name, seed):
    """Start `node`, `server`, or a real etcd of a release such as `3.6`."""
    release = [*CURRENT][seed % len(CURRENT)]
    if name == "node":
        server = miniet.ToyNode(emulate=release)
    elif name == "server":
        clock = "frozen" if seed // len(CURRENT) % 2 else "real"
        server = miniet.Server(emulate=release, clock=clock)
    else:
        binary = find_binary("etcd", name) or sys.exit(f"etcd {name} is not installed")
        server = RealEtcd(binary, heartbeat_interval_ms=2, election_timeout_ms=10)
    with server:
        yield server


def verdicts(name, seeds):
    """Yield each seed with its verdict."""
    for seed in seeds:
        with new_server(name, seed) as server:
            yield seed, verdict(seed, server)


def score(description, servers, verdicts):
    """Run a generator's command line, and return its exit code."""
    parser = argparse.ArgumentParser(description=description.partition("\n")[0])
    parser.add_argument("servers", nargs="+", choices=servers)
    parser.add_argument("--seeds", default="0-99", metavar="FIRST-LAST")
    options = parser.parse_args()
    first, last = map(int, options.seeds.split("-"))
    console, fault_count = Console(highlight=False), 0
    for name in options.servers:
        counts = Counter()
        for seed, found in verdicts(name, range(first, last + 1)):
            if is_fault(found):
                fault_count += 1
                console.out(f"{name}, seed {seed}: {found}")
            counts[found.partition(":")[0] if is_fault(found) else found] += 1
        console.out(f"{name}: {dict(counts.most_common())}")
    return int(fault_count > 0)


if __name__ == "__main__":
    sys.exit(score(__doc__, ["node", "server", *CURRENT], verdicts))
