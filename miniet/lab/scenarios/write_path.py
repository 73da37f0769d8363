"""`write-path`: what does one put of 4 KiB leave in each component?

The scenario makes one put, then enough puts to measure the bytes per put in Python and
in Go. Then it deletes, compacts and defragments.
"""

from collections.abc import Callable, Iterator, Sequence

from miniet.lab.charts import PREDICTED, bar_charts
from miniet.lab.figures import counts_of, stage_of
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.target import Setup
from miniet.memory.components import COUNTERPARTS, Component
from miniet.memory.counts import Counts
from miniet.report.labels import stage_label
from miniet.report.run import Chart, Series, Stage, Table, Variant
from miniet.units import KIB, counted, number, size

NAME = "write-path"
QUESTION = "What does one put of 4 KiB leave in each component on the write path?"
DISTURBS = "compacts all history and defragments the backend"
MEMBERS = 1

PUTS = 2_000
VALUE_BYTES = 4 * KIB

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
    """Allow for a few thousand puts in a traced server."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.1 * GIB * scale),
        disk_bytes=round(0.3 * GIB + 0.1 * GIB * scale),
    )


def run(lab: Lab) -> None:
    puts = lab.scaled(PUTS)
    value = bytes(VALUE_BYTES)
    for subject in lab.subjects([Setup("one put", is_traced=True)]):
        keys = [subject.key(f"key-{number:06d}") for number in range(puts)]
        subject.put_all((key, value) for key in keys[:1])  # connections, first pages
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
        # A real etcd counts a single deletion, but each key has its own tombstone.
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
    """Say what the put left in each component, and what is left at the end."""
    (variant,) = variants
    verdict = [*_one(variant), *_many(variant), *_end(variant)]
    return Findings(
        verdict=verdict,
        tables=[_growth(variant), _bytes(variant)],
        charts=[*_cost_chart(variant), *_life_chart(variant)],
    )


def _cost_chart(variant: Variant) -> list[Chart]:
    before, many = stage_of(variant, "committed"), stage_of(variant, "put many")
    rows = [row for row in _per_put(before, many) if max(row[1:]) > 0]
    traced = tuple(row[1] if many.capture.traced else None for row in rows)
    return bar_charts(
        f"Heap retained per put, averaged over {number(_puts(before, many))} puts",
        (row[0] for row in rows),
        [
            Series(PREDICTED, tuple(row[2] for row in rows), is_predicted=True),
            Series("miniet, traced", traced),
        ],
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


def _one(variant: Variant) -> Iterator[str]:
    before, put = counts_of(variant, "before"), counts_of(variant, "put")
    unseen = stage_of(variant, "before").capture.unseen
    entries = put.raft_entry_count - before.raft_entry_count
    data = put.raft_payload_bytes - before.raft_payload_bytes
    keys = put.index_key_count - before.index_key_count
    revisions = put.index_revision_count - before.index_revision_count
    yield (
        f"One put of {size(VALUE_BYTES)} leaves "
        f"{counted(entries, 'entry', 'entries')} of {number(data)} bytes in the raft "
        f"log, {counted(keys, 'key')} and {counted(revisions, 'revision')} in the "
        "keyIndex (which stores no values), and a key-value pair in the backend."
    )
    if put.backend_uncommitted_bytes:
        committed = counts_of(variant, "committed")
        yield (
            f"Right after the put, {size(put.backend_uncommitted_bytes)} was waiting "
            "for the next backend commit; a moment later, "
            f"{size(committed.backend_uncommitted_bytes)} was. After the commit, only "
            "the raft log keeps the value in memory."
        )
    if not put.raft_unstable_count and "raft_unstable_count" not in unseen:
        yield (
            "Raft's unstable log and the WAL buffer hold the entry only until it is "
            "written to disk, which happens before the server responds."
        )


def _many(variant: Variant) -> Iterator[str]:
    """Say how many bytes per put stay in each component."""
    before, many = stage_of(variant, "committed"), stage_of(variant, "put many")
    puts = _puts(before, many)
    per_put = _per_put(before, many)
    python = {name: traced for name, traced, _ in per_put if traced}
    go = {name: predicted for name, _, predicted in per_put if predicted}
    for who, sizes in (("miniet", python), ("etcd (predicted)", go)):
        if sizes:
            parts = sorted(sizes.items(), key=lambda item: -item[1])
            said = "; ".join(f"{name} {number(part)}" for name, part in parts[:4])
            yield (
                f"{who} retains {number(sum(sizes.values()))} bytes per put, averaged "
                f"over {number(puts)} puts. The largest parts, in bytes: {said}."
            )


def _end(variant: Variant) -> Iterator[str]:
    """Say what deletion, compaction and defragmentation free, and what is left."""
    many, deleted, end = (
        counts_of(variant, name) for name in ("put many", "deleted", "defragmented")
    )
    more = deleted.index_revision_count - many.index_revision_count
    if more > 0:
        yield (
            "Deleting all keys makes the keyIndex larger by "
            f"{counted(more, 'revision')}, one tombstone per key. Compaction removes "
            "keys, revisions and tombstones."
        )
    yield (
        "At the end, the keyIndex has "
        f"{counted(end.index_revision_count, 'revision')}, the backend is "
        f"{size(end.backend_size_bytes)}, and the raft log has "
        f"{counted(end.raft_entry_count, 'entry', 'entries')} "
        f"({size(end.raft_payload_bytes)}). Deletion, compaction and defragmentation "
        "do not shrink the raft log."
        if end.raft_payload_bytes >= many.raft_payload_bytes
        else (
            f"At the end, the raft log holds {size(end.raft_payload_bytes)}, which is "
            f"{size(many.raft_payload_bytes - end.raft_payload_bytes)} less than "
            "after the puts, because a snapshot truncated the log."
        )
    )


def _puts(before: Stage, after: Stage) -> int:
    return max(after.capture.counts.put_total - before.capture.counts.put_total, 1)


def _per_put(before: Stage, after: Stage) -> list[tuple[str, int, int]]:
    """Return each component's name, and its bytes per put in Python and in Go.

    Python's bytes are traced, those of Go are predicted.
    """
    puts = _puts(before, after)

    def growth(read: Callable[[Stage, Component], int], component: Component) -> int:
        return round((read(after, component) - read(before, component)) / puts)

    return [
        (component.label, growth(_traced, component), growth(_predicted, component))
        for component in Component
    ]


def _traced(stage: Stage, component: Component) -> int:
    traced = stage.capture.traced
    return traced.bytes_by_component[component] if traced else 0


def _predicted(stage: Stage, component: Component) -> int:
    if stage.prediction is None:
        return 0
    return sum(stage.prediction.components[go].likely for go in COUNTERPARTS[component])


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


def _bytes(variant: Variant) -> Table:
    before, many = stage_of(variant, "committed"), stage_of(variant, "put many")
    rows = [row for row in _per_put(before, many) if any(row[1:])]
    return Table(
        title="Bytes retained per put",
        columns=("component", "miniet, traced", "etcd, predicted"),
        rows=tuple(rows),
    )
