"""The table of a trace's keys: what the clients wrote and read, and what remains."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from operator import eq

from miniet.common.keys import key_text
from miniet.common.units import rough_size, size
from miniet.trace.data.usage import Stored, Usage
from miniet.trace.keys.key_rows import KEYS_MIN, Cell, covers, divide, table_names
from miniet.trace.keys.key_tally import Kind, Name
from miniet.trace.keys.new_keys import Points

SIZES = ("Written", "Sent", "Live", "History")
NEW_KEYS = "New keys"
COLUMNS = ("Writes", *SIZES, "Live keys", NEW_KEYS)
_COSTS = "Written: to the raft log. Sent: to clients. Live and History: in the backend."
_NET = "Net subtracts deleted older keys: at net 0, the new keys only replaced them."
_WHOLE_PREFIX = "{}: Sent is for the whole prefix, including keys in other rows."
_WRITTEN_SHARE_MIN = 0.8
"""A row should have at least as many bytes `Written` as it stores. Below this fraction
of the stored bytes, assume that some of its writes were counted in another row."""
_REST = " (rest)"
_LABEL_LENGTH = 64
_CONTEXT_LENGTH = 12


@dataclass(frozen=True, slots=True)
class KeyRow:
    """A table row for a key or prefix, excluding keys that a longer prefix covers."""

    label: str
    figures: dict[str, str]
    """The formatted value for each of `COLUMNS`."""
    points: Points
    """Number of the row's live new keys over time; empty if too few remain at the
    end."""
    deleted_count: int
    """Number of the row's keys that existed before the trace and were deleted."""
    is_named: bool
    """Whether the row is a key or prefix; False for the row `other`."""
    new_count: int
    new_bytes: int
    """The bytes of `Live` that belong to new keys, assuming that all of the row's keys
    have the same size."""
    table_label: str
    """Like `label`, but it also names the `requests`, as in `/app/* (rest, watch)`."""
    requests: tuple[str, ...]
    """The kinds of requests in this row that also cover keys of other rows: "watch",
    "range" or both."""

    @property
    def late_count(self) -> int:
        """The number of keys that the row gained in the second half of its lifetime.

        This is its final count minus its highest count in the first half. It is 0 for a
        row that has stopped growing, or whose new keys only replace older ones.
        """
        if not any(count for _, count in self.points):
            return 0
        first_s = next(time_s for time_s, count in self.points if count)
        middle_s = (first_s + self.points[-1][0]) / 2
        early_count = max(count for time_s, count in self.points if time_s <= middle_s)
        return max(self.new_count - max(early_count, self.deleted_count), 0)


def key_table(usage: Usage, end_s: float) -> list[KeyRow]:
    """Return the rows, most bytes first; `other` is last."""
    columns = {
        "Writes": usage.written.counts(),
        "Written": usage.written.amounts(),
        "Sent": usage.sent.amounts() + usage.sent_events.amounts(),
        "watch": usage.sent_events.amounts(),
        "range": usage.sent.amounts(),
        "Live": usage.stored.live,
        "History": usage.stored.history,
        "created": usage.new_keys.counts(),
        "rewritten": usage.stored.older_keys,
        "deleted": usage.new_keys.older_deleted.amounts(),
    }
    names = table_names(
        [columns[column] for column in SIZES],
        key_counts=[*columns["created"], *columns["deleted"]],
        mean_counts=usage.new_keys.mean_counts(),
    )
    divided = {column: divide(names, amounts) for column, amounts in columns.items()}
    names.sort(key=lambda name: -sum(divided[column][name].total for column in SIZES))
    rows = []
    for name, label in labels(names).items():
        cells = {column: divided[column][name] for column in columns}
        new, points = cells["created"], []
        if new.total >= KEYS_MIN:
            points = usage.new_keys.points((each for each, _ in new.amounts), end_s)
        if any(cell.total for cell in cells.values()):
            figures = _sizes(cells, usage.stored) | _key_counts(cells, usage.stored)
            new_share = new.total / max(new.total + cells["rewritten"].total, 1)
            table_label, requests = _with_requests(label, cells, names)
            row = KeyRow(
                label,
                figures,
                points,
                deleted_count=cells["deleted"].total,
                is_named=name is not None,
                new_count=new.total,
                new_bytes=round(new_share * cells["Live"].total),
                table_label=table_label,
                requests=requests,
            )
            rows.append(row)
    return rows


def key_notes(rows: Sequence[KeyRow]) -> list[str]:
    """Return the lines below the table."""
    notes = [_COSTS, _NET] if any(row.deleted_count for row in rows) else [_COSTS]
    if kinds := dict.fromkeys(kind for row in rows for kind in row.requests):
        notes.append(_WHOLE_PREFIX.format(", ".join(kinds).capitalize()))
    return notes


def _with_requests(
    label: str, cells: dict[str, Cell], names: Sequence[Name]
) -> tuple[str, tuple[str, ...]]:
    """Return a row's `table_label` and `requests`.

    A response is counted under the prefix that was requested. If some of that prefix's
    keys have their own row, `(rest)` alone would wrongly exclude them.
    """

    def is_wider(request: Name) -> bool:
        is_prefix = request[1] == Kind.PREFIX
        return is_prefix and any(covers(request, n) for n in names if n != request)

    wider = {
        kind: sum(amount for name, amount in cells[kind].amounts if is_wider(name))
        for kind in ("watch", "range")
    }
    kinds = tuple(kind for kind in wider if wider[kind])
    if not (kinds and label.endswith(_REST)):
        return label, ()
    others = (cell for column, cell in cells.items() if column not in ("Sent", *wider))
    has_rest = cells["Sent"].total > sum(wider.values()) or any(c.total for c in others)
    words = ("rest", *kinds) if has_rest else kinds
    return f"{label.removesuffix(_REST)} ({', '.join(words)})", kinds


def _sizes(cells: dict[str, Cell], stored: Stored) -> dict[str, str]:
    writes, written = cells["Writes"], cells["Written"]
    live, history = cells["Live"].total, cells["History"].total
    rough = {column for column in SIZES if cells[column].is_uncertain}
    # If the puts were sampled, mark `Live` as approximate. Do so even for a size of 0
    # if the row has new keys, because the sample may have missed them.
    if stored.is_estimate and (live or cells["created"].total):
        rough.add("Live")
    if history and stored.is_history_estimate:
        rough.add("History")
    figures = {"Writes": _count(writes.total, writes.is_uncertain)}
    for column in SIZES:
        total = cells[column].total
        figures[column] = f"~ {rough_size(total)}" if column in rough else size(total)
    if written.is_uncertain and written.total < _WRITTEN_SHARE_MIN * max(live, history):
        # Some of this row's writes were counted under a shorter prefix, so its totals
        # are unknown.
        figures.update(Writes="?", Written="?")
    return figures


def _key_counts(cells: dict[str, Cell], stored: Stored) -> dict[str, str]:
    new, deleted = cells["created"], cells["deleted"]
    growth = "~ " * new.is_uncertain + signed_count(new.total)
    if deleted.total:
        about = "~ " * (new.is_uncertain or deleted.is_uncertain)
        growth += f" (net {about}{signed_count(new.total - deleted.total)})"
    is_rough = new.is_uncertain or (stored.are_keys_sampled and bool(stored.older_keys))
    live_count = new.total + cells["rewritten"].total
    return {"Live keys": _count(live_count, is_rough), NEW_KEYS: growth}


def _count(count: int, is_rough: bool) -> str:
    return f"~ {float(f'{count:.2g}'):,.0f}" if is_rough else f"{count:,}"


def signed_count(count: int) -> str:
    """Format a change in the number of keys, such as `+1,000` or `0`."""
    return f"{count:+,}" if count else "0"


def labels(names: Sequence[Name]) -> dict[Name | None, str]:
    """Return the table label for each key or prefix, and for None (the rest).

    A long label is shortened, unless that would make it equal to another label.
    """
    texts = [*map(_text, names)]
    shortened = [_shorten(text, texts) for text in texts]
    found: dict[Name | None, str] = {}
    for name, text, short in zip(names, texts, shortened, strict=True):
        found[name] = short if shortened.count(short) == 1 else text
        if any(covers(name, other) for other in names if other != name):
            found[name] += _REST
    return found | {None: "other" if names else "various keys"}


def _text(name: Name) -> str:
    key, kind = name
    text = key_text(key).replace("*", r"\x2a")
    if kind != Kind.KEY:
        return f"{text}*" if key else "all keys"
    # Quote a bare word, which would read as part of a sentence or as the row `other`.
    return f'"{text}"' if text.isalnum() or " " in text or '"' in text else text


def _shorten(text: str, others: Sequence[str]) -> str:
    """Shorten a long label.

    It keeps both ends, and the part where it first differs from the most similar of
    `others`.
    """
    if len(text) <= _LABEL_LENGTH:
        return text
    shared = (sum(takewhile(bool, map(eq, text, o))) for o in others if o != text)
    fork, half = max(shared, default=0), _LABEL_LENGTH // 2 - 2
    if not half - _CONTEXT_LENGTH < fork < len(text) - half:
        return f"{text[:half]}...{text[-half:]}"
    start = text[: fork + 2 * _CONTEXT_LENGTH]
    if fork > half:
        start = f"{text[:_CONTEXT_LENGTH]}...{start[fork - _CONTEXT_LENGTH :]}"
    return f"{start}...{text[len(start) + 3 - _LABEL_LENGTH :]}"
