"""`tree-index`: how much index memory do keys and revisions use, and what frees it?

The index has every key, with every revision since the last compaction. Compaction frees
no memory of a live key: etcd only reslices its revisions, and the backing array stays
until it must grow.
"""

from collections.abc import Iterator, Sequence

from miniet.lab.charts import cost_charts
from miniet.lab.costs import Cost, cost_of, cost_table, untraced
from miniet.lab.figures import counts_of, has_stage
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.subject import Subject
from miniet.lab.target import Setup
from miniet.memory.components import Component
from miniet.report.labels import stage_label
from miniet.report.run import Chart, Table, Variant
from miniet.units import counted, number

NAME = "tree-index"
QUESTION = (
    "How much index memory do a key and its revisions use, and how much do "
    "compaction, deletion and a restart free?"
)
DISTURBS = "compacts all history"
MEMBERS = 1

KEYS = 10_000
_SHORT = "short keys"
KEY_LENGTHS = {_SHORT: 16, "long keys": 256}
HISTORY = "100 revisions"
HISTORY_KEYS = 500
HISTORY_KEY_LENGTH = 64
REVISIONS = 100
FREE_SLOTS = 28
"""Slots that are free after compaction. Go's array for 100 revisions has 128 slots;
compaction cuts off 99 revisions, and one slot holds the last revision."""
MORE, ONE_MORE = f"{FREE_SLOTS} more", f"{FREE_SLOTS + 1} more"
SAME_SHARE = 0.05
"""Largest difference between figures that the verdict calls the same."""


_VALUE = b"8 bytes."
_KEYS_MIN = 100  # as many as a txn has puts: no key may occur twice in a txn


def need(scale: float) -> Need:
    """Allow for some KiB per key in a traced server, with the tracer's tables."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.3 * GIB * scale),
        disk_bytes=round(0.2 * GIB + 0.3 * GIB * scale),
    )


def run(lab: Lab) -> None:
    # Trace the servers: counts do not tell how many bytes Python needs.
    names = (*KEY_LENGTHS, HISTORY)
    for subject in lab.subjects([Setup(name, is_traced=True) for name in names]):
        if subject.name == HISTORY:
            _write_history(lab, subject)
        else:
            _write_and_delete(lab, subject, KEY_LENGTHS[subject.name])


def _write_and_delete(lab: Lab, subject: Subject, length: int) -> None:
    keys = _keys(subject, lab.scaled(KEYS, _KEYS_MIN), length)
    known = _Known(keys)
    subject.stage("started", collect=True, known=known.empty())
    before = subject.client.put(keys[0], _VALUE)
    loaded = _put(subject, keys, 1)
    subject.rest(before)
    subject.stage("loaded", collect=True, known=known.held(1))
    subject.client.delete(min(keys), max(keys) + b"\0")
    subject.rest(loaded)
    subject.stage("deleted", collect=True, known=known.deleted())
    subject.compact()
    subject.stage("compacted", collect=True, known=known.empty())


def _write_history(lab: Lab, subject: Subject) -> None:
    keys = _keys(subject, lab.scaled(HISTORY_KEYS, _KEYS_MIN), HISTORY_KEY_LENGTH)
    known = _Known(keys)
    subject.stage("started", collect=True, known=known.empty())
    before = subject.client.put(keys[0], _VALUE)
    _put(subject, keys, REVISIONS)
    subject.rest(before)
    subject.stage("loaded", collect=True, known=known.held(REVISIONS))
    subject.compact()
    cut = REVISIONS - 1
    subject.stage("compacted", collect=True, known=known.held(1, cut=cut))
    # Revisions for `rest` to compact at. Each compaction drops only one revision.
    rests = [subject.client.put(key, _VALUE) for key in keys[:2]]
    _put(subject, keys, FREE_SLOTS)
    subject.rest(rests[0])
    subject.stage(MORE, collect=True, known=known.held(1 + FREE_SLOTS))
    _put(subject, keys, 1)
    subject.rest(rests[1])
    subject.stage(ONE_MORE, collect=True, known=known.held(2 + FREE_SLOTS))
    subject.compact()
    cut = 1 + FREE_SLOTS
    last = subject.stage("compacted again", collect=True, known=known.held(1, cut=cut))
    if lab.is_own_server:
        subject.restart()
        # A real etcd does not show its log's payload; a restart does not change it.
        log = {"raft_payload_bytes": last.counts.raft_payload_bytes}
        subject.stage("restarted", collect=True, known=known.held(1) | log)


class _Known:
    """Counts of the index that a real etcd does not show, calculated from the load."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        self._key_count = len(keys)
        self._key_bytes = sum(map(len, keys))

    def empty(self) -> dict[str, int]:
        return self._index(0, 0)

    def held(self, revisions: int, *, cut: int = 0) -> dict[str, int]:
        """Return the counts for keys with `revisions` each.

        Args:
            cut: revisions that the last compaction removed from each key.
        """
        known = self._index(1, revisions)
        if cut:
            known["index_cut_revision_count"] = cut * self._key_count
            known["index_compacted_revision_count"] = self._key_count
        return known

    def deleted(self) -> dict[str, int]:
        """Return counts for deleted keys: a tombstone and an empty generation each."""
        return self._index(2, 2)

    def _index(self, generations: int, revisions: int) -> dict[str, int]:
        count = self._key_count if generations else 0
        return {
            "index_key_count": count,
            "index_key_bytes": self._key_bytes if generations else 0,
            "index_generation_count": generations * count,
            "index_revision_count": revisions * count,
        }


def _keys(subject: Subject, count: int, length: int) -> list[bytes]:
    """Return keys of `length` bytes, or longer if prefix and number need more."""
    width = length - len(subject.key(""))
    # The digits are reversed so that most new keys sort between existing keys.
    return [subject.key(f"{n:08d}"[::-1].ljust(width, "-")) for n in range(count)]


def _put(subject: Subject, keys: Sequence[bytes], times: int) -> int:
    pairs = ((key, _VALUE) for _ in range(times) for key in keys)
    return subject.put_together(pairs, total=times * len(keys))


def explain(variants: Sequence[Variant]) -> Findings:
    """Say what keys cost, and what deletion, compaction and a restart free."""
    verdict = [*_answer(variants)]
    for variant in variants:
        if has_stage(variant, "deleted"):
            verdict += _of_deletion(variant)
        else:
            verdict += _of_history(variant)
    return Findings(
        verdict=verdict,
        tables=[_table(variants)],
        not_shown=untraced(_cost(variant, "loaded") for variant in variants),
        charts=[*_charts(variants)],
    )


def _answer(variants: Sequence[Variant]) -> Iterator[str]:
    """Compare a key with one revision and a key with many, if both were measured."""
    by_name = {variant.name: variant for variant in variants}
    if HISTORY not in by_name or _SHORT not in by_name:
        return
    history = by_name[HISTORY]
    loaded, compacted = (_cost(history, name) for name in ("loaded", "compacted"))
    is_kept = _is_same(loaded.predicted, compacted.predicted)
    yield (
        f"A short key takes {_cost(by_name[_SHORT], 'loaded')}. With {REVISIONS} "
        f"revisions, a key takes {loaded.per(REVISIONS)} per revision."
    ) + (
        " In etcd, compaction frees deleted keys, but not the revision arrays of live "
        "keys."
        if is_kept
        else ""
    )


def _charts(variants: Sequence[Variant]) -> Iterator[Chart]:
    deletions, history = [], []
    for variant in variants:
        for stage in variant.stages[1:]:
            cost, label = _cost(variant, stage.name), stage_label(stage.name)
            if has_stage(variant, "deleted"):
                deletions.append((f"{variant.name}, {label}", cost))
            else:
                history.append((HISTORY if label == "loaded" else label, cost))
    yield from cost_charts("Index memory per key with one revision", deletions)
    yield from cost_charts("Index memory per key that is overwritten", history)


def _of_deletion(variant: Variant) -> Iterator[str]:
    loaded, deleted = (_cost(variant, name) for name in ("loaded", "deleted"))
    before, after = (counts_of(variant, name) for name in ("loaded", "deleted"))
    key_bytes = before.index_key_bytes
    key_bytes -= counts_of(variant, "started").index_key_bytes
    length = round(key_bytes / max(_key_count(variant), 1))
    yield f"A key of {length} B with one revision takes {loaded}."
    if after.index_key_count < before.index_key_count:
        return
    kept = (
        f"Deleting all {number(_key_count(variant))} keys frees no keyIndex memory and "
        f"adds a tombstone to each, so a key then takes {deleted}"
    )
    left = counts_of(variant, "compacted").index_key_count
    left -= counts_of(variant, "started").index_key_count
    if left > 0:
        yield f"{kept}. The compaction left {counted(left, 'key')} in the keyIndex."
    else:
        yield (
            f"{kept}. The next compaction removes the keys, leaving "
            f"{_cost(variant, 'compacted')} per key."
        )


def _of_history(variant: Variant) -> Iterator[str]:
    loaded, compacted = (_cost(variant, name) for name in ("loaded", "compacted"))
    cut = counts_of(variant, "loaded").index_revision_count
    cut -= counts_of(variant, "compacted").index_revision_count
    yield (
        f"A key with {number(REVISIONS)} revisions takes {loaded}. Compaction removed "
        f"{number(cut)} revisions from {number(_key_count(variant))} live keys, and a "
        f"key then takes {compacted}."
    )
    if _is_same(loaded.predicted, compacted.predicted):
        yield (
            "In etcd, compaction does not shrink a live key's index entry: etcd "
            "reslices the key's revision list and keeps the backing "
            f"array{_agrees(loaded, compacted)}.{_shrinks_here(loaded, compacted)}"
        )
    more, grown = (_cost(variant, name) for name in (MORE, ONE_MORE))
    if _is_same(compacted.predicted, more.predicted) and _is_less(grown, more):
        yield (
            "etcd frees a key's revision array only when the array must grow. The "
            f"next {FREE_SLOTS} puts per key fit in the spare capacity, so a key "
            f"stays at {more.in_go}; put number {FREE_SLOTS + 1} reallocates the "
            f"array, leaving {grown.in_go}."
        )
    if has_stage(variant, "restarted"):
        again, restarted = (
            _cost(variant, name) for name in ("compacted again", "restarted")
        )
        if _is_less(restarted, again):
            yield (
                f"A restart rebuilds the keyIndex, which shrinks a key from {again} to "
                f"{restarted}."
            )


def _cost(variant: Variant, name: str) -> Cost:
    """Return the memory per key in the index at a stage."""
    cost, loaded = (cost_of(variant, n, [Component.MVCC]) for n in (name, "loaded"))
    return cost.measured_within(loaded).per(_key_count(variant))


def _key_count(variant: Variant) -> int:
    loaded, started = (counts_of(variant, name) for name in ("loaded", "started"))
    return loaded.index_key_count - started.index_key_count


def _is_same(a: int | None, b: int | None) -> bool:
    return a is not None and b is not None and abs(a - b) <= SAME_SHARE * abs(a)


def _is_less(a: Cost, b: Cost) -> bool:
    if a.predicted is None or b.predicted is None:
        return False
    return a.predicted < (1 - SAME_SHARE) * b.predicted


def _agrees(before: Cost, after: Cost) -> str:
    """Say whether the measurement of a real etcd agrees with the prediction."""
    if before.measured is None or after.measured is None:
        return ""
    if _is_same(before.measured, after.measured):
        return ", which the measurement confirms"
    return (
        ", although the measured size fell by "
        f"{number(before.measured - after.measured)} B per key"
    )


def _shrinks_here(before: Cost, after: Cost) -> str:
    """Say whether compaction frees memory in Python, whose lists shrink when cut."""
    if before.traced is None or after.traced is None:
        return ""
    if after.traced < (1 - SAME_SHARE) * before.traced:
        return (
            f" In miniet a key shrinks from {number(before.traced)} to "
            f"{number(after.traced)} B: the remaining revisions are copied into a new "
            "array."
        )
    return " The keyIndex does not shrink in miniet either."


def _table(variants: Sequence[Variant]) -> Table:
    rows = [
        (variant.name, stage_label(stage.name), _cost(variant, stage.name))
        for variant in variants
        for stage in variant.stages[1:]
    ]
    title = "Index memory per key in bytes, including the key itself"
    return cost_table(title, ("variant", "stage"), rows)
