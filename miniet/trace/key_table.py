"""The table of a trace's keys: what the clients wrote and read, and what remains."""

from collections.abc import Sequence
from itertools import takewhile
from operator import eq

from miniet.keys import key_text
from miniet.trace.key_rows import KeyRow, divide, key_rows
from miniet.trace.key_tally import Kind, Name
from miniet.trace.usage import Stored, Usage
from miniet.units import rough_size, size

HEADER = ("Keys", "Writes", "Written", "Sent", "Live", "History", "Live keys")
COSTS = "Written fills the raft log, Sent the responses, Live and History the backend."
WRITES, WRITTEN, SENT, LIVE, HISTORY, LIVE_KEYS, _NEW_KEYS = range(7)
"""The positions in a row's amounts. The last is not printed."""
OTHER = "other"
_WRITTEN_SHARE_MIN = 0.8
"""A row with less `Written` than this share of its stored bytes has lost writes."""
_LABEL_LENGTH = 64
_CONTEXT_LENGTH = 12
_Amounts = list[tuple[Name, int]]


def table_rows(usage: Usage) -> dict[str, KeyRow]:
    """Return the rows by their labels."""
    written, stored = usage.written, usage.stored
    columns = written.counts(), written.amounts(), usage.sent.amounts()
    # A few new keys get a row even beside many older ones that were rewritten.
    new_keys = (
        usage.new_keys.counts() if stored.older_keys or stored.are_keys_sampled else []
    )

    def rows_with(history: _Amounts) -> list[KeyRow]:
        return key_rows(
            [*columns, stored.live, history, stored.keys, new_keys],
            stored=(LIVE, HISTORY, LIVE_KEYS, _NEW_KEYS),
            counts=(LIVE_KEYS, _NEW_KEYS),
        )

    rows = rows_with(stored.history)
    if stored.older_deleted:
        rows = rows_with(stored.history + _in_live_rows(rows, stored.older_deleted))
    if stored.are_keys_sampled:
        _correct_live_keys(rows, usage)
    return labelled(rows)


def labelled(rows: Sequence[KeyRow]) -> dict[str, KeyRow]:
    """Return rows by their labels; a row without a name must be the last."""
    names = labels([row.name for row in rows if row.name])
    names.append(OTHER if names else "various keys")
    return {
        f"{name} (rest)" if row.is_rest else name: row
        for name, row in zip(names, rows, strict=False)
    }


def key_cells(rows: dict[str, KeyRow], stored: Stored) -> list[list[str]]:
    """Return the text below `HEADER`."""
    return [[label, *_figures(row, stored)] for label, row in rows.items()]


def _in_live_rows(rows: list[KeyRow], deleted: _Amounts) -> _Amounts:
    """Keep deleted keys in the row of the live keys that may have replaced them."""
    names = {
        name: row.name
        for row, part in zip(rows, divide(rows, deleted), strict=True)
        if row.name and row.amounts[LIVE_KEYS]
        for name, _ in part.amounts
    }
    return [(names.get(name, name), size_bytes) for name, size_bytes in deleted]


def _correct_live_keys(rows: list[KeyRow], usage: Usage) -> None:
    """Use the counted number of new keys instead of the sample's, where it is exact."""
    new, older = (
        divide(rows, keys)
        for keys in (usage.new_keys.counts(), usage.stored.older_keys)
    )
    for row, counted, sampled in zip(rows, new, older, strict=True):
        if not counted.is_uncertain:
            row.amounts[LIVE_KEYS] = counted.total + sampled.total
            if not usage.stored.older_keys:
                row.uncertain.discard(LIVE_KEYS)
        if row.amounts[LIVE_KEYS]:
            row.uncertain.add(LIVE)  # even 0: the sample may have missed these keys
            if counted.is_uncertain or usage.stored.older_keys:
                row.uncertain.add(LIVE_KEYS)


def _figures(row: KeyRow, stored: Stored) -> list[str]:
    amounts, rough = row.amounts[:_NEW_KEYS], set(row.uncertain)
    if stored.is_estimate:
        rough |= {column for column in (LIVE, HISTORY) if amounts[column]}
    if stored.older_bytes and amounts[HISTORY]:
        rough.add(HISTORY)  # the sizes of older values include metadata
    if row.name and row.name[1] == Kind.KEY and amounts[LIVE_KEYS]:
        rough.discard(LIVE_KEYS)  # a single key that is live
    cells = [_cell(n, column, column in rough) for column, n in enumerate(amounts)]
    stored_bytes = max(amounts[LIVE], amounts[HISTORY])
    if (
        WRITTEN in row.uncertain
        and amounts[WRITTEN] < _WRITTEN_SHARE_MIN * stored_bytes
    ):
        cells[:2] = "?", "?"  # many of its writes were merged into a shorter prefix
    return cells


def _cell(amount: int, column: int, is_rough: bool) -> str:
    if column in (WRITES, LIVE_KEYS):
        return f"~ {float(f'{amount:.2g}'):,.0f}" if is_rough else f"{amount:,}"
    return f"~ {rough_size(amount)}" if is_rough else size(amount)


def labels(names: Sequence[Name]) -> list[str]:
    """Return names as printable text; a long one keeps what tells it from the rest."""
    texts = [*map(_text, names)]
    short = [_shorten(text, texts) for text in texts]
    return [s if short.count(s) == 1 else t for s, t in zip(short, texts, strict=True)]


def _text(name: Name) -> str:
    key, kind = name
    text = key_text(key).replace("*", r"\x2a")
    if kind != Kind.KEY:
        return f"{text}*" if key else "all keys"
    # Bare words would read as part of a sentence, or as the row `other`.
    return f'"{text}"' if text.isalnum() or " " in text or '"' in text else text


def _shorten(text: str, others: Sequence[str]) -> str:
    """Keep both ends, and the place where the most similar text first differs."""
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
