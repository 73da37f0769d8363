"""`tree-index`: how much index memory do keys and revisions use, and what frees it?

The index has every key, with every revision since the last compaction. Compaction frees
no memory of a live key: etcd only reslices its revisions, and the backing array stays
until it must grow.
"""

from collections.abc import Iterator, Sequence

from miniet.memory.components import Component
from miniet.report.chart import Chart
from miniet.tools.lab.charts import cost_charts
from miniet.tools.lab.costs import Cost, cost_columns, cost_of, method_of
from miniet.tools.lab.figures import counts_of, has_stage, leaders
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Table, Variant
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.subject import Subject
from miniet.tools.lab.tables import table
from miniet.tools.lab.target import Setup

NAME = "tree-index"
QUESTION = "How much memory does a keyIndex use, and what frees it?"
DISTURBS = "compacts all history"
MEMBERS = 1

KEYS = 10_000
KEY_LENGTHS = {"short keys": 16, "long keys": 256}
HISTORY = "100 revisions"
HISTORY_KEYS = 500
HISTORY_KEY_LENGTH = 64
REVISIONS = 100
FREE_SLOTS = 28
"""The spare slots in a key's revision array after compaction.

Go's array for 100 revisions has 128 slots. Compaction slices off 99 revisions, and one
slot holds the last revision.
"""
MORE, ONE_MORE = f"{FREE_SLOTS} more", f"{FREE_SLOTS + 1} more"

_VALUE = b"8 bytes."
_KEYS_MIN = 100  # At least the number of puts per txn, so that no txn puts a key twice.


def need(scale: float) -> Need:
    """Budget a few KiB per key in a traced server, including tracemalloc's tables."""
    revisions = 2 * KEYS * len(KEY_LENGTHS) + HISTORY_KEYS * (REVISIONS + FREE_SLOTS)
    return Need(
        memory_bytes=round(0.3 * GIB + 0.3 * GIB * scale),
        disk_bytes=round(0.2 * GIB + 0.3 * GIB * scale),
        backend_bytes=stored_bytes(revisions * scale, len(_VALUE)),
    )


def run(lab: Lab) -> None:
    # Run the servers under tracemalloc, because their statistics do not show how many
    # bytes Python uses.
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
    # Newer releases keep the tombstones at the compact revision. Delete the last key
    # separately, so that only its tombstone can remain.
    subject.client.delete(min(keys), max(keys))
    subject.client.delete(max(keys))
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
    # Each of the two `subject.rest` calls below needs its own revision to compact at.
    # Create those revisions now, so that each compaction discards only one old
    # revision.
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
        # Reuse the raft log's payload size from before the restart, which does not
        # change it. A real etcd does not report this size.
        log = {"raft_payload_bytes": last.counts.raft_payload_bytes}
        subject.stage("restarted", collect=True, known=known.held(1) | log)


class _Known:
    """Index counts that a real etcd does not report, computed from the workload."""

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
        """Return the index counts after every key was put once and then deleted.

        Each deletion adds a tombstone and an empty generation.
        """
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
    """Report what keys cost, and what deletion, compaction and a restart free."""
    variants = leaders(variants)
    answer = (
        f"A short key takes {_cost(variants[0], 'loaded')}, and grows with its length "
        "and with each revision, including a delete. Compaction frees deleted keys. "
        "It also shrinks live keys in miniet, whereas etcd keeps a key's array of "
        "revisions until it is reallocated or etcd restarts."
    )
    arrays = (
        f"etcd compacts a live key by reslicing its revisions. The next {FREE_SLOTS} "
        f"puts fit in the spare capacity of Go's array for {REVISIONS} revisions, and "
        "one more replaces the array. miniet copies the remaining revisions instead."
    )
    return Findings(
        verdict=[answer, arrays], tables=[_table(variants)], charts=[*_charts(variants)]
    )


def _charts(variants: Sequence[Variant]) -> Iterator[Chart]:
    deletions, history = [], []
    for variant in variants:
        for stage in variant.stages[1:]:
            cost, label = _cost(variant, stage.name), _label(variant, stage.name)
            if has_stage(variant, "deleted"):
                deletions.append((f"{variant.name}, {label}", cost))
            else:
                history.append((label, cost))
    yield from cost_charts("Index memory per key with one revision", deletions)
    yield from cost_charts("Index memory per key that is overwritten", history)


def _cost(variant: Variant, name: str) -> Cost:
    """Return the memory per key in the index at a stage."""
    return cost_of(variant, name, [Component.MVCC]).per(_key_count(variant))


def _key_count(variant: Variant) -> int:
    loaded, started = (counts_of(variant, name) for name in ("loaded", "started"))
    return loaded.index_key_count - started.index_key_count


def _key_length(variant: Variant) -> int:
    loaded, started = (counts_of(variant, name) for name in ("loaded", "started"))
    key_bytes = loaded.index_key_bytes - started.index_key_bytes
    return round(key_bytes / max(_key_count(variant), 1))


def _table(variants: Sequence[Variant]) -> Table:
    rows = [(each, stage.name) for each in variants for stage in each.stages[1:]]
    costs = [_cost(each, stage) for each, stage in rows]
    columns = {
        "key length": [f"{_key_length(each)} B" for each, _ in rows],
        "stage": [_label(each, stage) for each, stage in rows],
    }
    title = "Bytes per key, including the key itself"
    return table(title, {**columns, **cost_columns(costs)}, method_of(costs))


def _label(variant: Variant, stage: str) -> str:
    if stage != "loaded":
        return "1 more put" if stage == ONE_MORE else stage_label(stage)
    return HISTORY if variant.name == HISTORY else "1 revision"
