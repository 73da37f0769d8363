"""Hide causes, or none, in ordinary traffic, and check the trace's keys and summary.

    python -m tests.integration.memory.hidden_causes FIRST_SEED LAST_SEED

The seed draws the cause, its sizes and the shape of the keys. Each cause returns the
rows and the sentences that the trace must have. `{}` stands for a number or a size.
"""

import json
import re
import sys
from base64 import b64encode
from contextlib import ExitStack, suppress
from itertools import islice
from urllib.request import urlopen
from uuid import UUID

import pytest

import miniet
from miniet.client import ClientError
from miniet.client.watch import watcher_of
from miniet.common.units import MIB, parse_size
from miniet.pb.rpc_pb2 import RangeRequest, TxnRequest, WatchCreateRequest
from tests.integration.memory.key_loads import (
    COLUMNS,
    KeyLoad,
    page_notes_of,
    table_of,
    value_of,
)
from tests.integration.memory.loads import TIMEOUT_S, Loads

LAYOUTS = ("/%s/", "/registry/apps/%s/", "shop:prod:%s:", "s3.gateway.%s.", "app_%s-")
ACCUSATIONS = (
    *("returned up to", "received up to", "fell behind", "an old rev"),
    *("were open", "server held up to"),
    *("not stored", "compared", "had no key", "tombstones"),
    *("free pages", "NOSPACE", "A request is freed"),
)
"""A summary may have one of these only if an expected sentence does."""
PAGE_ONLY = ("a mean length of {}.", "{} requests, ")
"""The further counts that the guide leaves to the page. All else must be printed."""
FIGURE = r"(?:at least |about |up to |~ )?([\d,.]*\d(?: (?:[KMG]i)?B)?)"


def about(amount, share=0.06):
    return pytest.approx(amount, rel=share)


def row(name, keys=0, older=0, **cells):
    """Return a row of the table of keys. A cell that is left out must be 0."""
    counts = {"Live keys": keys, "New keys": keys - older}
    return {name: dict.fromkeys(COLUMNS, 0) | cells | counts}


class HiddenCauses(Loads):
    """Each cause yields rows and `(sentence, *figures)`; `start` follows its setup."""

    def __init__(self, etcd, seed, stack):
        own = etcd.client().sibling(etcd.endpoint, timeout_s=TIMEOUT_S)
        super().__init__(stack.enter_context(own), seed)
        self.etcd, self.stack, self.layout = etcd, stack, self.rng.choice(LAYOUTS)
        self.prefix = self.layout % self.rng.choice(["invoices", "pods", "uploads"])
        self.interval = {"key": self.prefix.encode()}
        self.interval["range_end"] = (
            self.prefix[:-1] + chr(ord(self.prefix[-1]) + 1)
        ).encode()
        self.noise_count = self.rng.randint(3, 10)
        self.also_true = ""
        self.key_load = None
        self.has_uuids = self.rng.random() < 0.5
        self.count = self.rng.randint(25, 45)
        self.size = self.rng.randint(120_000, 200_000)

    def key(self, prefix=None):
        number = self.rng.getrandbits(128)
        name = UUID(int=number) if self.has_uuids else number
        return f"{prefix or self.prefix}{name}".encode()

    def start(self):
        self.trace = self.stack.enter_context(self.etcd.trace_memory())
        self.stack.enter_context(self.client.watch(self.layout % "noise", prefix=True))
        self.stack.callback(self.noise)
        self.noise()

    def noise(self):
        for _ in range(self.noise_count):
            key = self.key(self.layout % "noise")
            with suppress(ClientError):  # after NOSPACE
                self.client.put(key, bytes(self.rng.randrange(3000)))
            self.client.get(key)

    def write(self, key=None, **cells):
        for _ in range(self.count):
            self.client.put(key or self.key(), bytes(self.size))
        total = self.count * self.size
        live = self.size if key else total
        cells = {"Written": total, "Live": live, "History": total - live} | cells
        return row(
            key or f"{self.prefix}*",
            1 if key else self.count,
            Writes=self.count,
            **cells,
        )

    def two_causes(self, shape="paths"):
        """Without noise, so that the truth of every cell is known."""
        self.also_true = "free pages returned up to tombstones"
        self.trace = self.stack.enter_context(self.etcd.trace_memory())
        self.put_together, self.delete = self.client.put_together, self.client.delete
        self.compact_all = self.etcd.compact
        self.key_load = KeyLoad(self.rng, shape, self)
        self.key_load.run(4 * self.count)
        return ()

    def two_causes_without_separators(self):
        return self.two_causes("unseparated")

    def two_causes_with_binary_keys(self):
        return self.two_causes("binary")

    def list_bytes(self, prefix):
        return sum(kv.ByteSize() for kv in self.client.range(prefix, prefix=True).kvs)

    def watches(self, count, **options):
        create = WatchCreateRequest(**self.interval, **options)
        for _ in range(count):
            watch = self.stack.enter_context(self.client.watch([create]))
            watch.wait_created()
            yield watch

    def healthy(self):
        self.client.put(key := self.key(), bytes(self.size))
        self.start()
        for _ in range(self.count):
            self.client.get(key)
            self.client.revoke(self.client.lease(60))
        yield ("would grow by about 10 MiB or less",)
        yield row(key.decode(), Sent=self.count * self.size)

    def hot_key(self):
        self.start()
        yield self.write(f"{self.prefix}state")
        writer, total = f"mostly from {self.prefix}state.", self.count * self.size
        yield f"The raft log grew by {{}}, {writer} Compaction does not", about(total)
        yield (
            f"History takes {{}}, {writer} {{}} old revisions remained without",
            about(total - self.size),
            self.count - 1,
        )

    def live_keys(self):
        self.start()
        yield self.write()
        total = self.count + 2 * self.noise_count
        yield (
            f"{{}} new keys remained, including {{}} in {self.prefix}*",
            total,
            self.count,
        )

    def live_keys_and_history(self):
        self.start()
        for _ in range(self.count * 5):
            self.client.put(self.key(), bytes(10_000))
            self.client.put("/state", bytes(22_000))
        count, total = 5 * self.count, 5 * self.count * 22_000
        yield row("/state", 1, Writes=count, Written=total, Live=22_000, History=total)
        yield "History takes {}, mostly from /state.", about(total)
        yield "grew by {}, mostly from /state.", about(count * 32_000)
        total = count * 10_000
        yield row(f"{self.prefix}*", count, Writes=count, Written=total, Live=total)

    def rewritten_old_keys(self):
        pairs = [(self.key(), bytes(self.size)) for _ in range(self.count)]
        self.client.put_all(pairs)
        self.start()
        self.client.put_all(pairs, in_flight=1)
        total = self.count * self.size
        yield row(
            f"{self.prefix}*",
            self.count,
            older=self.count,
            Writes=self.count,
            Written=total,
            Live=total,
            History=total,
        )

    def free_pages(self):
        self.start()
        yield self.write(f"{self.prefix}state", History=0)
        self.client.compact(self.client.put("tick"))
        yield "{} of free pages", about(self.count * self.size, 0.1)

    def full_backend(self):
        self.start()
        with suppress(ClientError):
            while True:
                self.write()
        yield ("After NOSPACE, puts fail",)
        count = self.client.range(self.prefix, prefix=True, count_only=True).count
        total = count * self.size
        yield row(f"{self.prefix}*", count, Writes=count, Written=total, Live=total)

    def failed_txns(self):
        self.start()
        put = {"request_put": {"key": b"/state", "value": bytes(self.size)}}
        for _ in range(self.count):
            self.client.txn(
                TxnRequest(compare=[{"key": b"-", "version": 7}], success=[put])
            )
            self.client.put("/state")
            self.client.put(self.key(), bytes(self.size * 3 // 2))
        count, total = self.count, self.count * self.size
        yield row(
            f"{self.prefix}*",
            count,
            Writes=count,
            Written=1.5 * total,
            Live=1.5 * total,
        )
        yield row(
            "/state", 1, Writes=2 * count, Written=total, Live=6, History=6 * count - 6
        )

    def compared_values(self):
        self.client.put(key := f"{self.prefix}state", bytes(self.size))
        self.start()
        for _ in range(self.count):
            self.client.txn(compare={key: bytes(self.size)}, success={"/done": ""})
        yield row(key, Written=self.count * self.size)
        text = "The raft log got {} of values that txns compared."
        yield text, about(self.count * self.size)

    def late_large_values(self):
        """The log has dropped the earlier writes, although they had more bytes."""
        self.also_true = "free pages"
        self.start()
        for _ in range(10):
            self.client.put_all([(b"/early", bytes(30_000))] * 40, in_flight=1)
            self.client.compact(self.client.put("tick"))
        yield self.write()
        yield row("/early", 1, Writes=400, Written=400 * 30_000, Live=30_000)
        yield (f"mostly from {self.prefix}*. Compaction does not",)

    def periodic_keys(self):
        """A sample of every tenth or eleventh key would see only the noise."""
        self.start()
        period, padding = self.rng.choice([10, 11]), b"x" * 1200
        for _ in range(self.count):
            prefixes = [
                None if (self.noise_count + n) % period else self.layout % "noise"
                for n in range(110)
            ]
            self.client.put_together((self.key(p) + padding, b"") for p in prefixes)
        yield "entries, +{} keys", about(110 * self.count, 0.01)
        yield "a mean length of {}.", about(len(self.key() + padding))
        count = self.count * prefixes.count(None)
        total = count * len(self.key() + padding)
        yield row(f"{self.prefix}*", count, Writes=count, Written=total, Live=total)

    def many_gets(self):
        """The gets wait for a held write, so they overlap at any pace of the client."""
        self.client.put(key := f"{self.prefix}flags", bytes(size := self.size // 4))
        self.start()
        with self.slow_client() as slow:
            with self.etcd.hold("apply") as held:
                held.put("tick", "")
                reads = [
                    slow.send_range(RangeRequest(key=key.encode()))
                    for _ in range(4 * self.count)
                ]
                slow.status()  # arrives after the gets, on the same connection
            self.noise()
        text = f"{{}} concurrent ranges of {key} returned up to {{}} each."
        yield text, pytest.approx(len(reads), abs=8), about(size)
        yield "{} requests, ", pytest.approx(len(reads), abs=8)

    def gets_beside_a_list(self):
        self.write()
        self.client.put("/noise", bytes(MIB // 2))
        self.start()
        with self.slow_client() as slow:
            read = slow.send_range(RangeRequest(**self.interval))
            slow.wait_for_range()
            for _ in range(self.count):
                self.client.get("/noise")
            read()
        yield (
            f"A range of {self.prefix}* returned up to {{}}.",
            about(self.count * self.size),
        )

    def sorted_by_value(self):
        self.write()
        self.start()
        order = {"sort_target": "VALUE", "sort_order": "ASCEND"}
        self.client.range(self.prefix, prefix=True, limit=1, **order)
        text = f"range of {self.prefix}* returned up to {{}}, but etcd would load about"
        yield text + " {}", about(self.size), about(self.count * self.size)

    def deleted_values(self):
        self.write()
        self.start()
        delete = {"request_delete_range": self.interval | {"prev_kv": True}}
        self.client.txn(TxnRequest(success=[delete]))
        text = f"A prev_kv delete of {self.prefix}* returned up to {{}}. Delete without"
        yield text, about(self.count * self.size)

    def deleted_prefix(self):
        count = 700 * self.count
        self.etcd.load({self.key(): "" for _ in range(count)})
        self.start()
        self.client.delete(self.prefix, prefix=True)
        yield "({} deleted keys not yet compacted)", count
        yield "{} old revisions remained without compaction.", 2 * count

    def gateway_lists(self):
        self.write()
        self.start()
        body = json.dumps({k: b64encode(v).decode() for k, v in self.interval.items()})
        for _ in range(3):
            with urlopen(f"{self.etcd.url}/v3/kv/range", body.encode()) as response:
                response.read()
        yield row(f"{self.prefix}*", Sent=3 * self.count * self.size)
        text = f"A range of {self.prefix}* over HTTP returned up to {{}}."
        yield text, about(self.count * self.size)
        yield (
            "grow by about {}, mostly for ranges",
            about(8 * self.count * self.size, 0.3),
        )

    def fan_out(self):
        self.start()
        watches = [*self.watches(self.count)]
        for _ in range(2):
            self.client.put(key := self.key(), bytes(size := 3 * self.size))
            yield row(key.decode(), 1, Writes=1, Written=size, Live=size)
            for watch in watches:
                next(watch)
        text = f"{{}} watchers of {self.prefix}* received up to {{}} each"
        yield text, self.count, about(3 * self.size)
        yield row(f"{self.prefix}* (watch)", Sent=2 * self.count * size)
        yield "At most: {} watchers", self.count + 1

    def previous_values(self):
        self.write()
        self.start()
        watches = [*self.watches(self.rng.randint(3, 6), prev_kv=True)]
        self.client.delete(self.prefix, prefix=True)
        for watch in watches:
            next(watch)
        text = f"{{}} prev_kv watchers of {self.prefix}* received up to {{}} each"
        yield text, len(watches), about(total := self.count * self.size)
        yield (
            "about {}, mostly for watch events",
            about(2.2 * len(watches) * total, 0.3),
        )

    def old_revision(self):
        self.write()
        self.start()
        create = WatchCreateRequest(**self.interval, start_revision=1)
        with self.client.watch([create]) as events:
            assert len([*islice(events, self.count)]) == self.count
        text = f"1 watcher of {self.prefix}* started at an old revision, so etcd would"
        yield text + " load about {}", about(self.count * self.size, 0.2)

    def slow_watcher(self):
        self.start()
        with self.slow_client() as slow, slow.watch(self.prefix, prefix=True):
            yield self.write(Sent=None)  # as much as the buffers take
        text = f"Watchers of {self.prefix}* fell behind: the server queued up to {{}}"
        yield text + " of events. Watch events", about(self.count * self.size, 0.15)

    def leaked_watchers(self):
        self.start()
        creates = [watcher_of(self.key(), b"") for _ in range(30 * self.count)]
        self.stack.enter_context(self.client.watch(creates)).wait_created()
        yield (
            f"{{}} watchers were open at once, mostly on {self.prefix}*",
            len(creates) + 1,
        )

    def leaked_leases(self):
        self.start()
        leases = self.client.grant_all(600, range(1, 201 + self.count))
        self.client.put_together(((self.key(), b"") for _ in range(125)), lease=1)
        text = "server held up to {} leases, most of them without a key; {} remained"
        yield text, len(leases), len(leases)

    def revoked_leases(self):
        self.start()
        leases = self.client.grant_all(600, range(1, 201 + self.count))
        self.client.attach_all((n, [(self.key(), b"")]) for n in leases)
        self.client.revoke_all(leases)
        text = (
            f"server held up to {{}} leases, with keys mostly under {self.prefix}*; all"
        )
        yield text, len(leases)

    def uncounted(self):
        """No counter has the values that a read-only txn compares."""
        self.start()
        compare = {"key": b"/state", "target": "VALUE", "value": bytes(3 * MIB)}
        self.client.txn(TxnRequest(compare=[compare]))
        yield ("connections, requests",)


CAUSES = (
    *("healthy", "hot_key", "live_keys", "live_keys_and_history", "rewritten_old_keys"),
    *("free_pages", "full_backend", "failed_txns", "compared_values"),
    *("late_large_values", "periodic_keys", "many_gets", "gets_beside_a_list"),
    *("gateway_lists", "fan_out", "previous_values", "leaked_watchers"),
    *("leaked_leases", "revoked_leases", "old_revision", "slow_watcher", "uncounted"),
    *("sorted_by_value", "deleted_prefix", "deleted_values"),
    *("two_causes", "two_causes_without_separators", "two_causes_with_binary_keys"),
)
SETTINGS = {
    "full_backend": {"quota_backend_bytes": 4 * MIB},
    "late_large_values": {"snapshot_count": 30, "snapshot_catchup_entries": 30},
    "uncounted": {"max_request_bytes": 4 * MIB},
}


def row_errors(expected, table):
    for name, cells in expected.items():
        for column, truth in cells.items():
            cell = table.get(name, {}).get(column)
            if not cell or (truth is not None and value_of(cell) != about(truth)):
                yield f"{name} {column}: {cell} instead of {truth}"


def errors_of(seed):
    """Return a seed's keys and summary, and what is wrong with them."""
    cause = CAUSES[seed % len(CAUSES)]
    with miniet.Server(**SETTINGS.get(cause, {})) as etcd, ExitStack() as stack:
        load = HiddenCauses(etcd, seed, stack)
        expected = [*getattr(load, cause)()]
    summary = str(load.trace).rpartition("\n\n")[2]
    # The count of new keys blames nothing, so it may name the noise.
    summary = re.sub(r"(?m)^\S+ new keys remained.*(\n  .*)*", "", summary)
    text, errors = " ".join(summary.split()), []
    table, printed = table_of(load.trace), " ".join(str(load.trace).split())
    errors += load.key_load.errors(table) if load.key_load else []
    for each in expected:
        errors += row_errors(each, table) if isinstance(each, dict) else []
    expected = [each for each in expected if isinstance(each, tuple)]
    for sentence, *figures in expected:
        place = page_notes_of(load.trace) if sentence in PAGE_ONLY else printed
        found = re.search(FIGURE.join(map(re.escape, sentence.split("{}"))), place)
        if (
            not found
            or [parse_size(n.replace(",", "")) for n in found.groups()] != figures
        ):
            errors.append(f"lacks: {sentence.format(*figures)}")
    allowed = load.also_true + " ".join(sentence for sentence, *_ in expected)
    errors += [
        f"has: {a}" for a in (*ACCUSATIONS, "noise") if a in text and a not in allowed
    ]
    return str(load.trace).partition("\n\n")[2], errors


def main(first, last):
    seeds, wrong = range(int(first), int(last) + 1), 0
    for seed in seeds:
        summary, errors = errors_of(seed)
        wrong += bool(errors)
        details = [*errors, summary] if errors else []
        print(f"seed {seed}", *details, sep="\n", flush=True)  # noqa: T201
    print(f"{len(seeds) - wrong} of {len(seeds)} traces are right")  # noqa: T201
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
