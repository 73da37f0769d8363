"""Computes which changes in a model's history a compaction must keep.

By etcd's rules, a compaction at revision C keeps every change after C. It also keeps
each key's newest change at or before C if that change is a put, because a read at C
returns it. All other changes are removed, and so is a key with no change left. Newer
releases (`keeps_deletes`) also keep a deletion at exactly C.

The rule applies to both the index and the `key` bucket. It follows the table of
generations in etcd's documentation, and shares no code with the index that it checks.
"""

from dataclasses import dataclass

from miniet.testing.api import Change
from miniet.testing.model import Model


def retained(
    history: list[Change], compact_revision: int, keeps_deletes: bool = False
) -> list[Change]:
    """Return the changes of one key that survive the compaction, oldest first."""
    before = [c for c in history if c.revision <= compact_revision]
    after = [c for c in history if c.revision > compact_revision]
    spared_from = compact_revision if keeps_deletes else compact_revision + 1
    return [
        c for c in before[-1:] if not c.is_deletion or c.revision >= spared_from
    ] + after


@dataclass(frozen=True)
class RetainedCounts:
    """The counts of an index, as `StoreStatistics` names them.

    A generation spans a key's creation to its deletion. Each deletion starts a new,
    empty generation.
    """

    key_count: int
    index_key_count: int
    generation_count: int
    index_revision_count: int
    key_bytes: int


def retained_by_key(
    model: Model, compact_revision: int, keeps_deletes: bool = False
) -> dict[bytes, list[Change]]:
    """Return the surviving changes by key, omitting keys that have none."""
    left = {
        key: retained(history, compact_revision, keeps_deletes)
        for key, history in model.histories.items()
    }
    return {key: history for key, history in left.items() if history}


def retained_counts(
    model: Model, compact_revision: int, keeps_deletes: bool = False
) -> RetainedCounts:
    """Return the expected index counts after a compaction at `compact_revision`."""
    left = retained_by_key(model, compact_revision, keeps_deletes)
    changes = [change for history in left.values() for change in history]
    return RetainedCounts(
        key_count=len(model.pairs(model.revision)),
        index_key_count=len(left),
        generation_count=len(left) + sum(c.is_deletion for c in changes),
        index_revision_count=len(changes),
        key_bytes=sum(map(len, left)),
    )


def retained_names(
    model: Model, compact_revision: int, keeps_deletes: bool = False
) -> list[str]:
    """Return the revisions that the `key` bucket must hold.

    The format is that of `stored_revisions`: `3`, `8.1`, or `5t` for a tombstone.
    """
    changes = [
        change
        for history in retained_by_key(model, compact_revision, keeps_deletes).values()
        for change in history
    ]
    return [
        f"{c.revision}{f'.{c.sub}' if c.sub else ''}{'t' if c.is_deletion else ''}"
        for c in sorted(changes, key=lambda c: (c.revision, c.sub))
    ]
