"""The table of a trace's keys: what the clients wrote and read, and what remains."""

from collections.abc import Sequence
from itertools import takewhile
from operator import eq

from miniet.keys import key_text
from miniet.trace.key_rows import KeyRow, key_rows
from miniet.trace.key_tally import Kind, Name
from miniet.trace.usage import Usage
from miniet.units import rough_size, size

HEADER = ("Keys", "Writes", "Written", "Sent", "Live", "History")
COSTS = "Written fills the raft log, Sent the responses, Live and History the backend."
_WRITTEN_COLUMN = 1
_STORED_COLUMNS = (3, 4)
_LABEL_LENGTH = 64
_CONTEXT_LENGTH = 12


def key_cells(usage: Usage) -> list[list[str]]:
    """Return the rows below `HEADER`; none if the clients have used no key."""
    written, stored = usage.written, usage.stored
    columns = written.counts(), written.amounts(), usage.sent.amounts()
    rows = key_rows([*columns, stored.live, stored.history], _STORED_COLUMNS)
    names = labels([row.name for row in rows if row.name])
    names.append("other" if names else "various keys")
    return [
        [f"{name} (rest)" if row.is_rest else name, *_figures(row, stored.is_estimate)]
        for name, row in zip(names, rows, strict=False)
    ]


def _figures(row: KeyRow, is_sampled: bool) -> list[str]:
    count, written, _, live, history = row.amounts
    cells = [f"{count:,}", *map(size, row.amounts[1:])]
    rough = [f"{float(f'{count:.2g}'):,.0f}", *map(rough_size, row.amounts[1:])]
    for column, amount in enumerate(row.amounts):
        is_stored = column in _STORED_COLUMNS and amount > 0
        if column in row.uncertain or (is_stored and is_sampled):
            cells[column] = f"~ {rough[column]}"
    if _WRITTEN_COLUMN in row.uncertain and written < 0.8 * max(live, history):
        cells[:2] = "?", "?"  # many of its writes were merged into a shorter prefix
    return cells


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
