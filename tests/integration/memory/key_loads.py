"""Loads with several causes at once, and the truth for each cell of the key table."""

import re
from collections import Counter, defaultdict
from datetime import datetime, timedelta
from string import ascii_letters, digits
from uuid import UUID

from miniet.common.keys import key_text
from miniet.common.units import parse_size, size
from miniet.trace.memory_trace import result_of
from miniet.trace.output.page import page_of

COLUMNS = ("Writes", "Written", "Sent", "Live", "History", "Live keys", "New keys")
WORDS = (b"acl", b"audit", b"pods", b"policy", b"results", b"sched", b"tx", b"uploads")
LAYOUTS = {
    "paths": (b"/%b/", b"/registry/apps/%b/", b"shop:%b:", b"s3.%b.", b"%b_"),
    "unseparated": (b"%b", b"prod%b"),
    "binary": (b"%b\0", b"\xff\x01%b\x02"),
}
IDS = (
    lambda rng, n: b"%d" % n,
    lambda rng, n: b"%08d/state" % n,
    lambda rng, n: b"%032x" % rng.getrandbits(128),
    lambda rng, n: str(UUID(int=rng.getrandbits(128))).encode(),
    lambda rng, n: "".join(rng.choices(ascii_letters + digits, k=12)).encode(),
    lambda rng, n: (datetime(2026, 5, 1) + timedelta(seconds=n)).isoformat().encode(),
    lambda rng, n: rng.randbytes(16),
    lambda rng, n: n.to_bytes(8),
)


class KeyLoad:
    """A leak of about a hundredth of the bytes, beside a hot key, a queue or both.

    `target` needs `put_together`, `delete`, `compact_all` and `list_bytes`.
    """

    def __init__(self, rng, shape, target):
        self.rng, self.target = rng, target
        layout = rng.choice(LAYOUTS[shape])
        self.leak, self.hot, self.queue = (layout % w for w in rng.sample(WORDS, 3))
        self.new_id = rng.choice(IDS[-2:] if shape == "binary" else IDS)
        self.truth, self.sizes = defaultdict(Counter), {}

    def run(self, rounds):
        rng, waiting = self.rng, []
        has_hot, has_queue = rng.choice([(1, 0), (0, 1), (1, 1)])
        interval = rng.choice([rounds // 5, rounds * 2 // 3, rounds + 1])
        for n in range(rounds):
            self.put(self.leak, [2 * n, 2 * n + 1], 60)
            if has_hot:
                self.put(self.hot, [None], 16_000)
            if has_queue:
                waiting += self.put(self.queue, range(10 * n, 10 * n + 10), 1_600)
            if waiting and (n % 50 == 49 or n == rounds - 1):
                self.truth[self.queue]["Sent"] += self.target.list_bytes(self.queue)
                self.target.delete(self.queue, prefix=True)
                self.truth[self.queue].update(Writes=1, Written=2 * len(self.queue))
                while waiting:
                    self.replace(self.queue, waiting.pop(), 0)
            if n % interval == interval - 1:
                self.target.compact_all()
                for row in self.truth.values():
                    row["History"] = 0

    def put(self, prefix, numbers, mean_bytes):
        ids = (b"state" if n is None else self.new_id(self.rng, n) for n in numbers)
        pairs = {prefix + n: bytes(self.rng.randrange(2 * mean_bytes)) for n in ids}
        self.target.put_together(pairs.items())
        for key, value in pairs.items():
            self.truth[prefix].update(Writes=1, Written=len(key + value))
            self.replace(prefix, key, len(key + value))
        return pairs

    def replace(self, prefix, key, size):
        old, self.sizes[key] = self.sizes.get(key, 0), size
        self.truth[prefix].update(Live=size - old, History=old)
        for column in ("Live keys", "New keys"):
            self.truth[prefix][column] += bool(size) - bool(old)

    def errors(self, table):
        """Yield what is wrong with a table, which maps names to cells by column."""
        rows = {name.strip('"*').removesuffix(r"\x00"): table[name] for name in table}
        if len(table) != len(self.truth):
            yield f"has {len(table)} rows instead of {len(self.truth)}"
        for prefix, truth in self.truth.items():
            name = key_text(prefix.rstrip(b"\0"))
            if prefix == self.hot:
                name = key_text(prefix + b"state")
            for column in COLUMNS:
                cell = rows.get(name, {}).get(column)
                if cell is None or not is_close(cell, truth[column]):
                    yield f"{name} {column}: {cell} instead of {truth[column]}"


def value_of(cell):
    return parse_size(cell.lstrip("~ +").replace(",", ""))


def is_close(cell, truth):
    """An estimate may be off by 15%, and any other cell only by its rounding."""
    if cell.startswith("~"):
        return abs(value_of(cell) - truth) <= 0.15 * truth
    return cell in (f"{truth:,}", f"{truth:+,}", size(truth))


def table_of(trace):
    """Return the page's table of keys, after checking that the text agrees with it."""
    sheet, *_ = page_of(result_of(trace)).tracks[0].notes
    table = {name: dict(zip(COLUMNS, row, strict=True)) for name, *row in sheet.rows}
    found = re.search(r"(?s)\n\n(Keys .*?)\n(.*)\nWritten: ", str(trace))
    printed = re.split(r"\n(?! )", found[2]) if found else []
    for (name, cells), lines in zip(table.items(), printed, strict=True):
        assert lines.startswith(name)
        line = lines.replace(name, " " * len(name), 1).split("\n")[-1].ljust(80)
        start = 0
        for column in ("Written", "Sent", "Live", "History", "New keys"):
            end = found[1].index(column) + len(column)
            zero = "0" if column == "New keys" else "0 B"
            assert (line[start:end].strip() or zero) == cells[column], found[0]
            start = end
    return table


def page_notes_of(trace):
    _, *notes = page_of(result_of(trace)).folds[0].blocks
    return " ".join(note.text for note in notes)
