"""Write a page about the keys that use the most disk and memory in an etcd."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from math import ceil, floor

from miniet.common.units import counted, number, size
from miniet.diagnosis.doctor.thresholds import FLOOR_BYTES
from miniet.diagnosis.evidence.model import KeyFacts, KeySize
from miniet.memory.capture import Capture, Source
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict import Band, Profile, predict_capture, profile_of
from miniet.memory.predict.live_heap import bounded_bytes
from miniet.memory.prefix_table import KUBERNETES, PrefixRow, PrefixTable
from miniet.memory.prefixes import PrefixCounts
from miniet.report.document import Block, Document, Paragraph
from miniet.report.sheet import Column, Scale, Sheet

type _Line = tuple[str, PrefixCounts]

_RECREATED = "any re-created keys"
_RECREATED_NOTE = (
    f"{_RECREATED}: a key that is deleted and put again can keep its compacted "
    "generations in the keyIndex. The backend does not show which keys did."
)
_ROWS_MAX = 20
_KEYS_MAX = 5
_WHOLE_FROM = 10
_ROW_SHARE = 0.002
"""The smallest share of all bytes for which a prefix gets its own row.

Smaller prefixes are summed in one row, because reducing them would not help.
"""
_LARGE_SHARE = 0.25
"""The share of all bytes at which the page reports a prefix as dominant."""
_MOST_SHARE = 0.5

_RESOURCES = {
    "events": (
        "Events expire after an hour by default. Lower kube-apiserver's --event-ttl, "
        "or move them to a separate etcd with --etcd-servers-overrides."
    ),
    "leases": (
        "Nodes and controllers renew their Lease objects every few seconds. This is "
        "normal, and their history is compacted automatically."
    ),
    "secrets": (
        "Helm stores 10 revisions of each release as Secrets. If Helm's Secrets are "
        "the cause, lower helm's --history-max."
    ),
    "configmaps": "Look for ConfigMaps that jobs create and never delete.",
    "replicasets": (
        "Each Deployment keeps 10 old ReplicaSets by default. Lower its "
        "revisionHistoryLimit."
    ),
    "jobs": "Finished jobs stay until deleted: set ttlSecondsAfterFinished.",
    "pods": "Finished pods stay until deleted: kube-controller-manager keeps up to "
    "--terminated-pod-gc-threshold=12500 of them.",
}
"""How to reduce the number of objects, by Kubernetes resource."""
_HISTORY = (
    "Overwritten and deleted values remain until a compaction. etcd compacts "
    "automatically if --auto-compaction-retention is set."
)
_HISTORY_OF_KUBERNETES = (
    "Overwritten and deleted values remain until kube-apiserver compacts them, by "
    "default every 5 minutes (--etcd-compaction-interval)."
)
_LOG = (
    "The raft log keeps recent writes in memory, and compacting the history does not "
    "free them. `miniet doctor` shows how to shorten the log."
)
_VALUES = "Delete keys that are no longer needed, and attach temporary ones to a lease."


def keys_page(
    table: PrefixTable,
    capture: Capture,
    title: str,
    *,
    notes: Sequence[str] = (),
    keys: KeyFacts | None = None,
    unattributed_bytes: int | None = None,
) -> Document:
    """Return a page that names the largest prefixes: in words, then as a table.

    Args:
        capture: of the server or the files that have these keys.
        notes: sentences on how the table was read.
        keys: the largest and the most rewritten keys, to list below the table.
        unattributed_bytes: if the table has only live keys, the rest of the backend.
    """
    blocks: list[Block] = []
    if unattributed_bytes is not None:
        sentences = _live_verdict(table, capture.counts, unattributed_bytes)
        blocks.append(Paragraph(" ".join(filter(None, sentences))))
        blocks += [_sheet(table, capture)] if table.rows else []
    elif not table.rows:
        blocks.append(Paragraph("There are no keys."))
    elif keys is None or keys.ranked_prefixes:
        verdict = Paragraph(" ".join(filter(None, _verdict(table))))
        blocks += [verdict, _sheet(table, capture)]
    else:
        blocks.append(Paragraph("Not every value was read, so no prefix is named."))
    if keys is not None:
        blocks.append(
            _key_sheet(
                "Most rewritten keys, by bytes written", keys.hottest, "mean value"
            )
        )
        blocks.append(_key_sheet("Largest keys", keys.largest, "value"))
    blocks += map(Paragraph, [*_doubts(table), *notes])
    return Document(title, blocks)


def _key_sheet(title: str, keys: Sequence[KeySize], value: str) -> Sheet:
    return Sheet(
        title=title,
        columns=(
            Column(name="key", is_text=True),
            Column(name=value),
            Column(name="writes"),
            Column(name="history"),
        ),
        rows=[
            (
                key.key,
                size(key.value_bytes),
                number(key.version) if key.version else "-",
                size(key.old_revision_bytes) if key.old_revision_bytes else "-",
            )
            for key in keys[:_KEYS_MAX]
        ],
    )


def _live_verdict(
    table: PrefixTable, counts: Counts, unattributed_bytes: int
) -> Iterator[str]:
    """Report what live keys leave unexplained; name a prefix only if that is little."""
    whole = counts.backend_size_bytes
    share = unattributed_bytes / max(1, whole)
    yield (
        f"About {100 * share:.0f} % of the backend's {size(whole)} could not be "
        "attributed to a prefix: live keys do not show history, deleted keys or free "
        "pages."
    )
    if not table.rows:
        yield "There are no live keys."
    elif share < _MOST_SHARE:
        yield from _verdict(table, "live keys and values")
    else:
        yield "So the table does not show what fills the backend."


def _verdict(table: PrefixTable, counted_as: str = "keys and values") -> Iterator[str]:
    """Name the largest prefix, break down its bytes, and advise how to reduce them."""
    total = table.total.payload_bytes
    first = table.rows[0]
    share = first.counts.payload_bytes / max(1, total)
    held = f"{share:.0%} of {size(total)} of {counted_as}".replace("%", " %")
    if first.prefix == "*":
        yield f"Keys that share no prefix hold {held}: {_kinds(first.counts)}."
    elif share >= _LARGE_SHARE:
        yield f"{first.prefix} holds {held}: {_kinds(first.counts)}."
    else:
        yield f"No prefix dominates. The largest, {first.prefix}, holds {held}."
    if first.main_part:
        yield f"Most of that data is under {first.main_part}."
    if first.counts.payload_bytes >= FLOOR_BYTES:
        yield _advice(first)


def _kinds(counts: PrefixCounts) -> str:
    kinds = {
        "of live data": _live_bytes(counts),
        "of history": counts.old_revision_bytes,
        "in the raft log after a restart": counts.log_bytes,
    }
    return ", ".join(f"{size(held)} {kind}" for kind, held in kinds.items() if held)


def _advice(row: PrefixRow) -> str:
    """Return advice for a prefix's largest part: live keys, history or raft log."""
    counts = row.counts
    live = _live_bytes(counts)
    resource = _below_root(row.prefix)
    if counts.log_bytes > max(live, counts.old_revision_bytes):
        return _LOG
    if counts.old_revision_bytes > live:
        return _HISTORY_OF_KUBERNETES if resource else _HISTORY
    return _RESOURCES.get(resource.partition("/")[0], "") if resource else _VALUES


def _below_root(prefix: str) -> str:
    """Return a prefix without the root of Kubernetes' keys; "" for other keys."""
    return prefix.removeprefix(_root([prefix])) if _root([prefix]) else ""


def _root(prefixes: Iterable[str]) -> str:
    """Return the root of Kubernetes' keys if all prefixes are below it, else ""."""
    roots = (root.decode() for root in KUBERNETES)
    every = list(prefixes)
    return next((root for root in roots if all(p.startswith(root) for p in every)), "")


def _sheet(table: PrefixTable, capture: Capture) -> Sheet:
    """Return a table: the large prefixes, the sum of all others, and the total."""
    root, lines = _lines(table)
    sees_log = "log_bytes" not in table.unseen
    lines, index = _with_index(lines, table, capture)
    scale = Scale.of([index[-1].low, table.total.payload_bytes])
    sheet = Sheet(
        title="",
        columns=(
            Column(name=f"prefix under {root}" if root else "prefix", is_text=True),
            Column(name="keys"),
            Column(name="leased"),
            Column(name="live", group=scale.unit),
            Column(name="history", group=scale.unit),
            Column(name="raft log", group=scale.unit),
            Column(name="keyIndex", group=scale.unit),
        ),
        rows=[
            (
                prefix,
                number(counts.key_count) if prefix != _RECREATED else "-",
                number(counts.leased_key_count),
                scale.cell(_live_bytes(counts)),
                scale.cell(counts.old_revision_bytes),
                scale.cell(counts.log_bytes if sees_log else None),
                _range_text(scale, held),
            )
            for (prefix, counts), held in zip(lines, index, strict=True)
        ],
        has_total=len(lines) > 1,
    )
    meanings = {
        "leased": "keys attached to a lease",
        "live": "current key-value pairs in the backend",
        "history": "old revisions not yet compacted",
        "raft log": "the writes that are in the raft log after a restart",
        "keyIndex": f"its size in etcd {capture.profile}, from the size after a "
        "restart to the most that it can have without one",
    }
    shown = (column.name for column in sheet.without_empty_columns().columns)
    notes = (f"{name}: {meanings[name]}." for name in shown if name in meanings)
    recreated = [_RECREATED_NOTE] * any(label == _RECREATED for label, _ in lines)
    return replace(sheet, note=" ".join([*notes, *recreated]))


def _lines(table: PrefixTable) -> tuple[str, list[_Line]]:
    """Return the common root, and a label and counts for each row of the table."""
    least = _ROW_SHARE * table.total.payload_bytes
    large = [row for row in table.rows if row.counts.payload_bytes >= least]
    shown = large[:_ROWS_MAX]
    root = _root(row.prefix for row in shown)
    lines = [(row.prefix.removeprefix(root), row.counts) for row in shown]
    if hidden := table.rows[len(shown) :]:
        other = PrefixCounts()
        for counts in (table.other, *(row.counts for row in hidden)):
            other.add(counts)
        count = len(hidden) + table.other_count
        lines.append((counted(count, "smaller prefix", "smaller prefixes"), other))
    return root, [*lines, ("total", table.total)] if len(lines) > 1 else lines


def _live_bytes(counts: PrefixCounts) -> int:
    return counts.key_bytes + counts.value_bytes


def _with_index(
    lines: list[_Line], table: PrefixTable, capture: Capture
) -> tuple[list[_Line], list[Band]]:
    """Return the table's lines, and the range of the keyIndex for each.

    A line is added for the compacted generations of re-created keys, if there can be
    any. They belong to no known prefix.
    """
    profile = profile_of(capture.profile)
    total = _index_range(table.total, profile)
    spare = total.high - total.low + table.recreated_bytes_max
    if capture.source is Source.SERVER and (capture.bounds or capture.past):
        # A running server's heap, or miniet's own bookkeeping, may allow less.
        most = predict_capture(capture).components[GoComponent.MVCC].high
        spare = min(spare, max(most - total.low, 0))
    bands = [_index_range(counts, profile) for _, counts in lines]
    bands = [band.within(0, band.low + spare) for band in bands]
    recreated = min(table.recreated_bytes_max, spare)
    if not (total.high and recreated > _ROW_SHARE * total.high):
        return lines, bands
    count = max(len(lines) - 1, 1)  # without the total
    added = [(_RECREATED, PrefixCounts()), ("total", table.total)]
    total = replace(total, high=total.low + spare)
    return lines[:count] + added, [*bands[:count], Band(0, 0, recreated), total]


def _index_range(counts: PrefixCounts, profile: Profile) -> Band:
    """Return the range of etcd's keyIndex for some keys; all 0 if it is unknown."""
    keys = counts.key_count + counts.deleted_key_count
    known = Counts(
        index_key_count=keys if counts.index_array_bytes_max else 0,
        index_key_bytes=counts.key_bytes + counts.deleted_key_bytes,
    )
    arrays = counts.index_array_bytes_min, counts.index_array_bytes_max
    return bounded_bytes(
        GoComponent.MVCC, known, {"index_array_bytes": arrays}, profile
    )


def _range_text(scale: Scale, band: Band) -> str:
    """Return a range without its unit; from 10 units on, in whole numbers."""
    low, high = band.low / scale.bytes, band.high / scale.bytes
    ends = (
        number(floor(low)) if low >= _WHOLE_FROM else scale.cell(band.low),
        number(ceil(high)) if high >= _WHOLE_FROM else scale.cell(band.high),
    )
    return "-".join(dict.fromkeys(ends))


def _doubts(table: PrefixTable) -> Iterator[str]:
    """Yield one paragraph on the values that are estimated or unavailable."""
    # The inner dict serves as an ordered set.
    by_basis: dict[str, dict[str, None]] = {}
    for name, basis in table.estimated.items():
        by_basis.setdefault(basis, {})[_WORDS[name]] = None
    said = [f"{', '.join(words)} (from {basis})" for basis, words in by_basis.items()]
    doubts = [f"Estimated: {', '.join(said)}."] if said else []
    if unseen := dict.fromkeys(_WORDS[name] for name in table.unseen):
        doubts.append(f"The table omits {', '.join(unseen)}.")
    if doubts:
        yield " ".join(doubts)


_WORDS = {
    "key_count": "keys",
    "key_bytes": "keys",
    "value_bytes": "value sizes",
    "leased_key_count": "leased keys",
    "deleted_key_count": "deleted keys",
    "deleted_key_bytes": "deleted keys",
    "old_revision_count": "history",
    "old_revision_bytes": "history",
    "log_entry_count": "the raft log",
    "log_bytes": "the raft log",
}
"""Readable names for the fields of `PrefixCounts`, for the note on estimated and
unavailable values."""
