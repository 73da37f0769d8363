"""`write-path`: what does one put of 4 KiB leave in each component?

The scenario makes one put, then enough puts to measure the bytes per put in Python and
in Go. Then it deletes, compacts and defragments.
"""

from collections.abc import Callable, Sequence

from miniet.common.units import KIB, counted, size
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.report.chart import Chart, Series
from miniet.tools.lab.charts import bar_charts, cost_charts
from miniet.tools.lab.costs import Cost, cost_columns, cost_of, method_of
from miniet.tools.lab.figures import counts_of, leaders, log_source, stage_of
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Table, Variant
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.tables import table
from miniet.tools.lab.target import Setup

NAME = "write-path"
QUESTION = "What does one put of 4 KiB leave in each component?"
DISTURBS = "compacts all history and defragments the backend"
MEMBERS = 1

PUTS = 2_000
VALUE_BYTES = 4 * KIB

_WHOLE = "whole server"
_PARTS = {
    "raft log": [Component.RAFT],
    "keyIndex": [Component.MVCC],
    "backend buffers": [Component.BACKEND],
    _WHOLE: list(Component),
}
_COUNTS: tuple[tuple[str, str, Callable[[Counts], int]], ...] = (
    ("raft log", "entries", lambda counts: counts.raft_entry_count),
    ("raft log", "bytes of data", lambda counts: counts.raft_payload_bytes),
    ("keyIndex", "keys", lambda counts: counts.index_key_count),
    ("keyIndex", "bytes of keys", lambda counts: counts.index_key_bytes),
    ("keyIndex", "revisions", lambda counts: counts.index_revision_count),
    ("backend", "uncommitted records", lambda counts: counts.backend_uncommitted_count),
    ("backend", "uncommitted bytes", lambda counts: counts.backend_uncommitted_bytes),
    ("backend", "bytes of pages in use", lambda counts: counts.backend_in_use_bytes),
)


def need(scale: float) -> Need:
    """Budget for a few thousand puts in a traced server."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.1 * GIB * scale),
        disk_bytes=round(0.3 * GIB + 0.1 * GIB * scale),
        backend_bytes=stored_bytes(PUTS * scale, VALUE_BYTES),
    )


def run(lab: Lab) -> None:
    puts = lab.scaled(PUTS)
    value = bytes(VALUE_BYTES)
    for subject in lab.subjects([Setup("one put", is_traced=True)]):
        keys = [subject.key(f"key-{number:06d}") for number in range(puts)]
        # Warm up: open the connections and allocate the first pages.
        subject.put_all((key, value) for key in keys[:1])
        subject.client.delete(keys[0])
        subject.compact()
        subject.stage("before", collect=True)
        subject.put_all((key, value) for key in keys[:1])
        subject.stage("put", settle=False)
        subject.stage("committed", known={"index_key_bytes": len(keys[0])})
        subject.put_all(((key, value) for key in keys[1:]), total=puts - 1)
        known = {"index_key_bytes": sum(map(len, keys))}
        held = subject.stage("put many", known=known, collect=True).counts
        subject.client.delete(keys[0], keys[-1] + b"\0")
        # Supply the index counts, because they cannot be derived from a real etcd's
        # metrics here. The metrics count the range deletion once, although it leaves a
        # tombstone for each key.
        known |= {
            "index_key_count": held.index_key_count,
            "index_generation_count": held.index_generation_count + puts,
            "index_revision_count": held.index_revision_count + puts,
        }
        subject.stage("deleted", known=known, collect=True)
        subject.compact()
        subject.stage("compacted", collect=True)
        subject.defragment()
        subject.stage("defragmented", collect=True)


def explain(variants: Sequence[Variant]) -> Findings:
    """Report what one put leaves in each component, and what remains at the end."""
    (variant,) = leaders(variants)
    puts = counts_of(variant, "put many").put_total
    puts -= counts_of(variant, "before").put_total
    per_put = {
        name: cost_of(variant, "put many", components, since="before").per(puts)
        for name, components in _PARTS.items()
    }
    title = f"Heap bytes retained per put, averaged over {counted(puts, 'put')}"
    method = method_of([per_put[_WHOLE]])
    if per_put[_WHOLE].server == "etcd":
        # On a real etcd, only the whole heap can be measured. So show only the
        # prediction for each component.
        for name in per_put.keys() - {_WHOLE}:
            per_put[name] = Cost(per_put[name].predicted, server="etcd")
        if per_put[_WHOLE].measured is not None:
            method = "etcd reports only its whole live heap."
    costs = [*per_put.values()]
    note = f"The backend's file is not on the heap. {method}"
    return Findings(
        verdict=[f"{_one(variant)} {_end(variant)}"],
        tables=[
            table(title, {"component": per_put, **cost_columns(costs)}, note),
            _growth(variant),
        ],
        charts=[*cost_charts(title, [*per_put.items()]), *_life_chart(variant)],
    )


def _life_chart(variant: Variant) -> list[Chart]:
    names = ("put many", "deleted", "compacted", "defragmented")
    held = [counts_of(variant, name) for name in names]
    log = tuple(counts.raft_payload_bytes for counts in held)
    file = tuple(counts.backend_size_bytes for counts in held)
    return bar_charts(
        "Where the values are after each stage",
        map(stage_label, names),
        [
            Series("raft log", log, part="raft-log"),
            Series("backend", file, part="mapped-file"),
            Series("in use in the file", tuple(c.backend_in_use_bytes for c in held)),
        ],
    )


def _one(variant: Variant) -> str:
    before, put = counts_of(variant, "before"), stage_of(variant, "put").capture
    entries = put.counts.raft_entry_count - before.raft_entry_count
    revisions = put.counts.index_revision_count - before.index_revision_count
    return (
        f"One put leaves {counted(entries, 'entry', 'entries')} in the raft log and "
        f"{counted(revisions, 'revision')} in the keyIndex "
        f"({log_source(put)}). The value is in that entry and in "
        "the backend, but not in the keyIndex."
    )


def _end(variant: Variant) -> str:
    """Describe what remains after deletion, compaction and defragmentation."""
    end = stage_of(variant, "defragmented").capture
    return (
        "After the run's deletes, compaction and defragmentation, the backend is "
        f"{size(end.counts.backend_size_bytes)} (measured), and the raft log holds "
        f"{size(end.counts.raft_payload_bytes)} "
        f"({log_source(end)})."
    )


def _growth(variant: Variant) -> Table:
    """Return a table of how each component has grown since the first stage."""
    before, *later = variant.stages
    rows: list[tuple[str | int | float, ...]] = []
    for component, what, read in _COUNTS:
        changes = [
            read(stage.capture.counts) - read(before.capture.counts) for stage in later
        ]
        if any(changes):
            rows.append((f"{component}, {what}", *changes))
    return Table(
        title="Growth since before the first put",
        columns=("component", *(stage_label(stage.name) for stage in later)),
        rows=tuple(rows),
    )
