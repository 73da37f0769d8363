"""Grow each of etcd's five structures and a range response, and free each again.

This is the table of `miniet demo`. Copy the file, change a load, and run it.
"""

from typing import Any

import miniet
from miniet.client import SlowClient
from miniet.pb import rpc_pb2

VALUE = bytes(100_000)
# A name, its column in `trace.timeline`, and the marks after it grew and was freed.
ROWS = [
    ("raft log", "raft log", "80 puts of 100 kB", "20 more puts: truncation"),
    ("backend", "backend size", "80 puts of 100 kB", "compact, defragment"),
    ("keyIndex", "keyIndex", "1,000 keys", "delete, compact"),
    ("lease heap", "leases", "300 leases", "expiry"),
    ("watchers", "watchers", "80 unread events", "closing the stream"),
    ("range", "connections, requests", "a range of 80 values", "reading it"),
]


def run(etcd: miniet.Server) -> Any:
    """Run the loads, with a mark after each; return the trace."""
    client = etcd.client()
    with SlowClient(etcd.endpoint) as slow, etcd.trace_memory() as trace:
        for _ in range(80):
            client.put("key", VALUE)
        trace.mark("80 puts of 100 kB")
        for _ in range(20):  # etcd 3.6 truncates its log every 100 entries
            revision = client.put("key")
        trace.mark("20 more puts: truncation")
        client.compact(revision)
        client.defragment()
        trace.mark("compact, defragment")

        for batch in range(10):
            client.put_together((b"/keys/%d/%d" % (batch, n), b"") for n in range(100))
        trace.mark("1,000 keys")
        client.delete("/keys/", prefix=True)
        client.compact(client.put("key"))
        trace.mark("delete, compact")

        client.grant_all(60, range(1, 301))
        trace.mark("300 leases")
        etcd.advance(60)
        trace.mark("expiry")

        with slow.watch("/values/", prefix=True):
            for n in range(80):
                client.put(f"/values/{n}", VALUE)
            trace.mark("80 unread events")
        slow.status()  # the server has seen the stream's end when this returns
        trace.mark("closing the stream")

        request = rpc_pb2.RangeRequest(key=b"/values/", range_end=b"/values0")
        read = slow.send_range(request)
        slow.wait_for_range()
        trace.mark("a range of 80 values")
        read()
        trace.mark("reading it")
    return trace


def table(timeline: dict[str, list[Any]]) -> str:
    """Return each row's change up to its first mark, and from there to its second."""
    labels = {label for row in ROWS for label in row[2:]}
    marks = (text.split("; ") for text in timeline["mark"])
    at = {m: place for place, found in enumerate(marks) for m in found if m in labels}
    lines = [f"{'Structure':12}{'Grows with':22}{'MiB':>6}   {'Freed by':26}{'MiB':>6}"]
    for name, column, grown, freed in ROWS:
        start = max(place for place in (0, *at.values()) if place < at[grown])
        a, b, c = (timeline[column][n] / 2**20 for n in (start, at[grown], at[freed]))
        lines.append(f"{name:12}{grown:22}{b - a:+6.2f}   {freed:26}{c - b:+6.2f}")
    return "\n".join(lines)


def measure() -> Any:
    """Trace the loads on a new server, in a process of its own."""
    with miniet.Server(process=True, snapshot_catchup_entries=1) as etcd:
        return run(etcd)


if __name__ == "__main__":
    trace = measure()
    print(table(trace.timeline), trace, sep="\n\n")  # noqa: T201
