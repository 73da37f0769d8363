"""Grow each of etcd's five structures and a range response, and free each again.

This prints the table of `miniet demo`. Copy the file, change a load, and run it.
A load yields a `Step` after each action; `miniet demo STRUCTURE` shows every step.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from miniet import MemoryTrace, Server
from miniet.client import SlowClient
from miniet.common.compiled import restart_interpreted
from miniet.common.table import table_lines
from miniet.pb import rpc_pb2
from miniet.tools.demo.tracing import trace_only_marks

PUTS = 50
VALUE_KB = 100
KEYS = 1_000
LEASES = 300

VALUE = bytes(1000 * VALUE_KB)
CATCHUP_ENTRIES = PUTS  # the log keeps this many entries when it is truncated


@dataclass
class Step:
    text: str
    # Only labeled steps appear in the summary table. Each workload labels two steps:
    # one that uses memory, and one that frees it.
    label: str = ""


def overwrite(etcd: Server) -> Step:
    for _ in range(PUTS):
        etcd.client().put("key", VALUE)
    text = f"Put {VALUE_KB} kB to one key, {PUTS:,} times"
    return Step(text, f"{PUTS:,} puts of {VALUE_KB} kB")


def raft_log(etcd: Server) -> Iterator[Step]:
    yield overwrite(etcd)
    etcd.client().delete("key")
    yield Step("Delete the key: that is one more entry")
    etcd.compact()
    etcd.client().defragment()
    yield Step("Compact and defragment: the log still has every value")
    count = CATCHUP_ENTRIES + 100  # etcd 3.6 keeps at most this many entries
    for _ in range(count):
        etcd.client().put("key", "")
    text = f"Put {count:,} empty values: a truncation drops the oldest entries"
    yield Step(text, f"{count:,} puts: truncation")


def backend(etcd: Server) -> Iterator[Step]:
    yield overwrite(etcd)
    for revision in range(2, 2 + PUTS):
        etcd.client().get("key", revision=revision)
    yield Step("Read each revision: its pages become resident")
    etcd.client().delete("key")
    yield Step("Delete the key: that is one more record")
    etcd.compact()
    yield Step("Compact: the pages are free, but the file does not shrink")
    etcd.client().defragment()
    yield Step("Defragment: a smaller copy replaces the file", "compact, defragment")


def key_index(etcd: Server) -> Iterator[Step]:
    pairs = [(b"/k/%03d" % n, b"") for n in range(KEYS)]
    etcd.client().put_together(pairs)
    yield Step(f"Put {KEYS:,} keys in one txn: each begins a generation")
    for _ in range(2):
        etcd.client().put_together(pairs)
    yield Step("Overwrite each key twice", f"{KEYS:,} keys, 3 puts each")
    etcd.delete("/k/", prefix=True)
    yield Step("Delete them: a tombstone ends the generation")
    etcd.client().put(*pairs[0])
    yield Step("Put the first key again: its second generation")
    etcd.compact()
    yield Step("Compact: old revisions and deleted keys are freed", "delete, compact")


def lease_heap(etcd: Server) -> Iterator[Step]:
    for lease, ttl_s in (1, 30), (2, 35), (3, 45):
        etcd.client().grant(ttl_s, lease=lease)
    etcd.client().grant_all(60, range(4, LEASES + 1))
    yield Step(f"Grant {LEASES:,} leases of 30 to 60 s", f"{LEASES:,} leases")
    etcd.advance(10)
    etcd.client().keep_alive(1)
    yield Step("After 10 s, keep lease 1 alive: it moves down the heap")
    etcd.client().revoke(3)
    yield Step("Revoke lease 3: its heap element stays")
    etcd.advance(60)
    yield Step("After 60 s more, all expire: they leave the heap", "expiry")


def watchers(etcd: Server) -> Iterator[Step]:
    with SlowClient(etcd.endpoint) as slow:
        with slow.watch("key") as events:
            yield Step("Watch a key, but do not read the events")
            yield Step(overwrite(etcd).text)
            while not (watch := etcd.statistics().watch).victim_count:
                etcd.client().put("key", VALUE)
            text = "Put until the queue overflows: the watcher becomes a victim"
            yield Step(text, f"{watch.held_event_count:,} unread events")
            etcd.compact()
            yield Step("Compact: the events have their own copies of the values")
            for _ in range(100):
                events.receive()
            # A round trip, so that the server has seen the client's reads.
            slow.status()
            yield Step("Read 100 events: they are freed")
        slow.status()
        yield Step("Close the stream: the rest are freed", "reading, or closing")


def range_response(etcd: Server) -> Iterator[Step]:
    def ask(limit: int = 0) -> Callable[[], object]:
        request = rpc_pb2.RangeRequest(key=b"a", range_end=b"b", limit=limit)
        read = slow.send_range(request)
        slow.wait_for_range()
        return read

    for n in range(PUTS):
        etcd.client().put(f"a{n}", VALUE)
    with SlowClient(etcd.endpoint) as slow:
        read_page = ask(limit=5)
        yield Step(
            f"Put {PUTS:,} values of {VALUE_KB} kB, and ask for 5, but do not read yet"
        )
        read_page()
        read_first = ask()
        yield Step("Read that page, then ask for all: a range without a limit")
        read_second = ask()
        text = "Ask again meanwhile: each range has its own copy"
        yield Step(text, f"2 ranges of {PUTS:,} values")
        etcd.delete("a", prefix=True)
        etcd.compact()
        yield Step("Delete the keys and compact: the responses stay")
        read_first()
        read_second()
        yield Step("Read both responses: they are freed", "reading them")


# For each structure: its name, the workload that grows and frees it, and the name under
# which the memory trace reports its size.
STRUCTURES = [
    ("raft log", raft_log, "raft log"),
    ("backend", backend, "backend size"),
    ("keyIndex", key_index, "keyIndex"),
    ("lease heap", lease_heap, "leases"),
    ("watchers", watchers, "watchers"),
    ("range", range_response, "connections, requests"),
]


@dataclass
class Result:
    name: str
    changes: list[tuple[str, int]]  # (label, bytes gained since the previous label)
    trace: MemoryTrace


def new_server() -> Server:
    return Server(
        process=True,
        clock="frozen",
        snapshot_catchup_entries=CATCHUP_ENTRIES,
        max_txn_ops=KEYS,
    )


def measure(prepare: Callable[[Server], None] = lambda etcd: None) -> list[Result]:
    """Trace each load on an empty server."""
    results = []
    with new_server() as etcd:
        prepare(etcd)
        for name, load, row in STRUCTURES:
            etcd.reset()
            with etcd.trace_memory() as trace:
                labels = (step.label for step in load(etcd) if step.label)
                stages = [(label, trace.mark(label)[row]) for label in labels]
            changes, before = [], trace.timeline[row][0]
            for label, size in stages:
                changes.append((label, size - before))
                before = size
            results.append(Result(name, changes, trace))
    return results


def table(results: list[Result]) -> str:
    rows = [["Structure", "Grows with", "KiB", "Freed by", "KiB"]]
    for result in results:
        rows.append([result.name])
        for label, size in result.changes:
            rows[-1] += label, f"{size / 1024:+,.0f}"
    lines = table_lines(rows, "<<><>", (10, 23, 7, 23, 7))
    lines.append(
        f"This server has --snapshot-catchup-entries={CATCHUP_ENTRIES}; "
        "etcd's default is 5,000."
    )
    return "\n".join(lines)


if __name__ == "__main__":
    restart_interpreted()  # tracemalloc cannot see into a compiled installation
    # Call `measure()` without `trace_only_marks` to also record peak sizes and memory
    # usage by key. That is slower.
    print(table(measure(trace_only_marks)))  # noqa: T201
