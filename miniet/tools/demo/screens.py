"""`miniet demo STRUCTURE`: the size and contents after each step of one load."""

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from textwrap import fill

from miniet import Server
from miniet.common.units import counted, size
from miniet.memory.components import Component
from miniet.memory.inspection import layout
from miniet.memory.inspection.render import section_rows
from miniet.memory.traced import Line
from miniet.tools.demo.five_structures import CATCHUP_ENTRIES, STRUCTURES, new_server
from miniet.tools.demo.tracing import trace_only_marks

_WIDTH = 79


@dataclass(frozen=True)
class Screen:
    name: str  # as in `STRUCTURES`
    component: Component | None  # None if the structure is not on the heap
    contents: Callable[[Server], list[str]]
    source: str
    introduction: str
    note: str
    legend: str = ""  # how to read `contents`
    lesson: str = ""  # the takeaway of the structure's chart, in one sentence


def _raft_log(etcd: Server) -> list[str]:
    log = etcd.inspect(limit=3).raft_log
    assert log is not None
    summary = f"entries {log.first_index} to {log.last_index}; the newest:"
    return [summary, *section_rows(layout.raft_log_section(log))]


def _key_index(etcd: Server) -> list[str]:
    section = layout.index_section(etcd.inspect("/k/000").index)
    return [f"{section.summary}; the first key:", *section_rows(section)]


def _backend(etcd: Server) -> list[str]:
    section = layout.backend_section(etcd.inspect(limit=2).backend)
    pages = section.facts[0].removesuffix(" in miniet")
    return [f"{section.summary}; {pages}", *section_rows(section)]


def _leases(etcd: Server) -> list[str]:
    section = layout.leases_section(etcd.inspect(limit=3).leases)
    order = "; from the top of the heap:" if section.rows else ""
    return [section.summary + order, *section_rows(section)]


def _watchers(etcd: Server) -> list[str]:
    section = layout.watchers_section(etcd.inspect().watchers)
    return section_rows(section) or ["no watchers"]


def _responses(etcd: Server) -> list[str]:
    requests = etcd.statistics().requests
    calls = counted(requests.calls_in_flight, "open call")
    return [f"{calls}, {size(requests.response_in_flight_bytes)} of responses to send"]


SCREENS = {
    "raft-log": Screen(
        "raft log",
        Component.RAFT,
        _raft_log,
        "miniet/raft/memory_storage.py",
        "The raft log (MemoryStorage) keeps each recent write, with its value, for "
        "followers that fall behind.",
        "Only more writes free the log. About every 100 entries, the member marks the "
        f"log as applied (a raft snapshot), and keeps only {CATCHUP_ENTRIES} entries "
        "before that mark, whatever their size. The kept number is "
        "--snapshot-catchup-entries; etcd's default is 5,000.",
        "The first few entries are from startup.",
        lesson="Deleting and compacting leave the raft log full; only further writes "
        "truncate it.",
    ),
    "key-index": Screen(
        "keyIndex",
        Component.MVCC,
        _key_index,
        "miniet/mvcc/key_index.py",
        "A keyIndex lists the revisions of one key, without the values. A generation "
        "is one life of the key, from its creation to its delete.",
        "A delete costs more than an overwrite: it also starts an empty generation. "
        "What remains is mostly a Python dict's table, which deletes do not shrink.",
        "Brackets enclose a generation.",
        lesson="Each write grows the keyIndex, even a delete; compaction frees it.",
    ),
    "backend": Screen(
        "backend",
        None,
        _backend,
        "miniet/backend/mapped_file.py",
        "The backend is a memory-mapped file with one record for each put or delete.",
        "A tombstone at the compacted revision stays until the next compaction. "
        "tracemalloc cannot see the backend: the kernel maps its pages, and Python "
        "does not allocate them. Resident pages count in RSS, even if they are free.",
        "Each step lists the newest records.",
        lesson="Compaction frees pages inside the file; only defragmentation shrinks "
        "it.",
    ),
    "leases": Screen(
        "lease heap",
        Component.LEASE,
        _leases,
        "miniet/lease/lease_queue.py",
        "The lease heap is a min-heap with one element per lease. The next lease to "
        "expire is at the top, so the leader only has to check there.",
        "The demo moves the server's clock instead of waiting. "
        "What remains is mostly Python dicts' tables, which deletes do not shrink.",
        lesson="A lease holds memory until it expires or is revoked.",
    ),
    "watchers": Screen(
        "watchers",
        Component.WATCH,
        _watchers,
        "miniet/watch/watchable_store.py",
        "A synced watcher gets each write as an event, with the value. Events wait in "
        "the queue of its gRPC stream until the client reads them.",
        "The connection's buffers take the first few events. A victim gets no new "
        "events: once its queue has room, it reads them from the backend, unless they "
        "are compacted.",
        lesson="A slow watcher holds its events until its client reads them or closes "
        "the stream.",
    ),
    "range": Screen(
        "range",
        Component.SERVER,
        _responses,
        "miniet/mvcc/range_query.py",
        "A range copies its values from the backend into one response, which stays in "
        "memory until the client has read it.",
        "The sizes include the connection. To keep responses small, read in pages.",
        lesson="Each range holds a copy of its values until its client has read them.",
    ),
}


def draw(screen: Screen) -> str:
    """Run the structure's load on a new server, and return the text."""
    _, load, row = next(each for each in STRUCTURES if each[0] == screen.name)
    heading = "total growth, by tracemalloc" if screen.component else "file size"
    introduction = fill(f"{screen.introduction} {screen.legend}", _WIDTH)
    lines = [introduction, "", heading.rjust(_WIDTH)]
    sizes: list[int] = []
    largest: Line | None = None
    with new_server() as etcd, ExitStack() as stack:
        trace_only_marks(etcd)
        trace = stack.enter_context(etcd.trace_memory())
        start_bytes = trace.mark("start")[row] if screen.component else 0
        for step in load(etcd):
            sizes.append(trace.mark(step.text)[row] - start_bytes)
            lines.append(step.text + size(sizes[-1]).rjust(_WIDTH - len(step.text)))
            lines += [f"  {line}".rstrip() for line in screen.contents(etcd)]
            lines.append("")
            if screen.component and sizes[-1] == max(sizes):
                traced = etcd.capture().traced
                assert traced is not None
                largest = traced.lines[screen.component][0]
    lines += [fill(screen.note, _WIDTH, break_on_hyphens=False), ""]
    if largest:
        place = f"{largest.file}:{largest.line}"
        lines.append(f"Allocated most: {size(largest.bytes)} at {place}")
        lines.append(f"  {largest.source}")
    return "\n".join([*lines, f"Read: {screen.source}"])
