"""Compare each printed figure of a trace with a slow reference, on generated histories.

    python -m tests.integration.memory.histories FIRST_SEED LAST_SEED [exhausted]

The reference runs beside the trace, and walks the heap at every checkpoint at which
memory has moved. With an odd seed, the clients run in another process.
`hidden_causes` does the same for the sentences of the summary.
"""

import random
import re
import sys
import threading
import time
import tracemalloc
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache
from multiprocessing import get_context
from unittest.mock import patch

import miniet
from miniet.backend import Backend
from miniet.common import steps
from miniet.common.units import KIB, MIB, parse_size
from miniet.embedded.setup.own_clients import OwnClients
from miniet.memory import stacks
from miniet.memory.attribution import owner_of
from miniet.memory.process import read_mapped_bytes
from miniet.mvcc.compaction import CompactionJob
from miniet.raft import MemoryStorage
from miniet.trace.data.samples import FILE, HEAP, HEAP_ROWS, IN_USE, MAPPED
from miniet.trace.tracer import sampler
from tests.integration.memory import loads

SIZE = r"(~ )?([+-]?[\d.]+ (?:[KMG]i)?B)"
UNCOUNTED = ("watcher falls behind", "watcher catches up")


@cache
def row_of(stack):
    owner = owner_of(stack)
    return owner and owner[0].label


def block_of(trace):
    return trace._handle.settle_end.__self__


def walk():
    sizes = dict.fromkeys(HEAP_ROWS, 0)
    for stack, blocks in stacks.sizes_by_stack(stacks.current_traces()).items():
        if row := row_of(stack):
            sizes[row] += sum(blocks)
    return sizes | {HEAP: sum(sizes.values())}


class Reference:
    """Each row's first, last and highest size, and the sizes of the legend."""

    def __init__(self, member, thread):
        self.member, self.thread = member, thread
        self.highest, self.legend, self.caused = Counter(), Counter(), Counter()
        self.held_bytes, self.backend, self.cpu_s = 0, None, 0.0
        self.first = self.measure()

    def measure(self):
        return self.measure_heap() | self.measure_backend()

    def measure_heap(self):
        sizes = walk()
        self.highest |= sizes
        self.traced_bytes = tracemalloc.get_traced_memory()[0]
        return sizes

    def measure_backend(self):
        backend = self.member.backend.statistics()
        sizes = {FILE: backend.size_bytes, IN_USE: backend.size_in_use_bytes}
        sizes[MAPPED] = read_mapped_bytes(self.member.backend.path) or 0
        self.highest |= sizes
        return sizes

    def check(self):
        if threading.get_ident() != self.thread:
            return
        began_s, member = time.thread_time(), self.member
        held_bytes = member.engine.watch.statistics().held_event_bytes
        self.legend |= {
            "large response": member.call_metrics.response_in_flight_bytes,
            "watcher falls behind": held_bytes,
        }
        backend = member.backend.statistics()
        backend = backend.size_in_use_bytes, backend.read_bytes_total // (64 * KIB)
        if backend != self.backend:
            self.measure_backend()
            self.backend = backend
        # A smaller move cannot change a figure of 1 MiB by more than 3%.
        moved_bytes = abs(tracemalloc.get_traced_memory()[0] - self.traced_bytes)
        if moved_bytes + abs(held_bytes - self.held_bytes) > 32 * KIB:
            self.measure_heap()
            self.held_bytes = held_bytes
        self.cpu_s += time.thread_time() - began_s

    def watch(self, hooks):
        compact, defragment_steps = MemoryStorage.compact, Backend.defragment_steps
        step_records = CompactionJob.step_records

        def truncate(storage, index):
            began_s, before = time.thread_time(), self.measure()["raft log"]
            compact(storage, index)
            self.caused["log truncation"] += index > 1
            self.legend["log truncation"] += before - walk()["raft log"]
            self.cpu_s += time.thread_time() - began_s

        def defragment(backend):
            backend.commit()
            before = self.measure()[FILE]
            for items in defragment_steps(backend):
                self.measure()
                yield items
            self.legend["defragmentation"] += before - self.measure()[FILE]

        def remove(job, tx, limit):
            self.member.backend.commit()
            before = self.measure_backend()[IN_USE]
            is_full = step_records(job, tx, limit)
            self.member.backend.commit()
            self.legend["compaction"] += before - self.measure_backend()[IN_USE]
            return is_full

        hooks.enter_context(patch.object(CompactionJob, "step_records", remove))
        hooks.enter_context(patch.object(MemoryStorage, "compact", truncate))
        hooks.enter_context(patch.object(Backend, "defragment_steps", defragment))
        # The time that the reference takes must not add to the trace's budget.
        hooks.enter_context(patch.object(sampler, "thread_time", self.own_time_s))
        steps.add_observer(self.check)
        hooks.callback(steps.remove_observer, self.check)

    def own_time_s(self):
        return time.thread_time() - self.cpu_s


@dataclass
class Figure:
    name: str
    printed: int
    true: int
    is_estimate: bool = False
    is_count: bool = False

    @property
    def is_wrong(self):
        allowed = 0 if self.is_count else 0.1 * abs(self.true)
        return not self.is_estimate and abs(self.printed - self.true) > allowed


def size_figure(name, about, text, true):
    sign = -1 if text.startswith("-") else 1
    return Figure(name, sign * parse_size(text.lstrip("+-")), true, bool(about))


def printed_figures(text, reference, last):
    """Yield the figures of the table and the legend.

    A missing row counts as 0, which is an estimate if `smaller parts` has a `~` there.
    """
    others = re.search(rf"(?m)^smaller parts +{SIZE} +{SIZE}", text)
    missing = (others[1], "0 B", others[3], "0 B") if others else ("", "0 B") * 2
    for row in (*HEAP_ROWS, HEAP, FILE, IN_USE, MAPPED):
        found = re.search(rf"(?m)^{row} +{SIZE} +{SIZE}", text)
        cells = found.groups() if found else missing
        first = reference.first[row]
        yield size_figure(f"{row} growth", *cells[:2], last[row] - first)
        yield size_figure(f"{row} maximum", *cells[2:], reference.highest[row] - first)
    counts = Counter()
    pattern = r"(?m)^\w: (.+?)(?: x([\d,]+))?(?: \((.*)\))?$"
    for name, count, effect in re.findall(pattern, text):
        if count or name not in UNCOUNTED:
            counts[name] = int(count.replace(",", "") or 1)
        for about, size in re.findall(SIZE, effect):
            yield size_figure(name, about, size.lstrip("-"), reference.legend[name])
        for removed in re.findall(r"([\d,]+) revision", effect):
            printed = int(removed.replace(",", ""))
            yield Figure(effect, printed, reference.legend["removed"], is_count=True)
    for name in counts | reference.caused:
        yield Figure(name, counts[name], reference.caused[name], is_count=True)


def compare(seed, *, is_exhausted=False, load_count=8):
    """Return a history's trace, with all its counts and its sizes above 1 MiB."""
    rng, is_remote = random.Random(seed), seed % 2
    with ExitStack() as stack:
        etcd = miniet.Server(
            emulate=rng.choice(["3.5", "3.6"]),
            snapshot_count=rng.choice([30, 100]),
            snapshot_catchup_entries=rng.choice([5, 20]),
        )
        stack.enter_context(etcd)
        # The reference slows the server down, which must not earn the trace more ticks.
        stack.enter_context(patch("miniet.trace.tracer.block.TICK_S", 1.0))
        if is_exhausted:
            stack.enter_context(patch.object(sampler.Sampler, "_has_time", _never))
        if is_remote:
            pool = stack.enter_context(ProcessPoolExecutor(1, get_context("spawn")))
            pool.submit(int).result()
            stack.enter_context(patch.object(OwnClients, "are_local", False))
        etcd.set_tracing(True)
        with etcd.trace_memory() as trace:
            block = block_of(trace)
            reference = Reference(block._member, block._sampler._thread)
            reference.watch(stack)
            arguments = etcd.endpoint, seed, load_count
            reference.caused.update(
                pool.submit(loads.run, *arguments).result()
                if is_remote
                else loads.run(*arguments)
            )
        last = reference.measure()
        store = etcd.statistics().store
        reference.legend["removed"] = store.compaction_deleted_total
    return trace, [
        each
        for each in printed_figures(str(trace), reference, last)
        if each.is_count or max(abs(each.printed), abs(each.true)) > MIB
    ]


def _never(*_):
    return False


def main(first, last, budget="default"):
    scored = []
    for seed in range(int(first), int(last) + 1):
        _, figures = compare(seed, is_exhausted=budget == "exhausted")
        noted = [each for each in figures if each.is_wrong or each.is_estimate]
        print(f"seed {seed}", *noted, sep="\n  ", flush=True)  # noqa: T201
        scored += figures
    for kind, is_count in (("counts", True), ("sizes", False)):
        figures = [each for each in scored if each.is_count == is_count]
        wrong = sum(each.is_wrong for each in figures)
        marked = sum(each.is_estimate for each in figures)
        print(f"{len(figures)} {kind}: {wrong} wrong, {marked} with ~")  # noqa: T201
    return any(each.is_wrong for each in scored)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
