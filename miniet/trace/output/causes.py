"""`Causes`: one sentence for each way in which the clients made a server grow."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate

from miniet.common.units import KIB, MIB, counted, rough_size, size
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.open_calls import OPEN_CALLS, call_remedy
from miniet.trace.data.etcd_growth import BY_VALUE, FROM_OLD_REVISION, Burst, Read
from miniet.trace.data.key_table import labels
from miniet.trace.data.marks import TRUNCATION
from miniet.trace.data.result import Result
from miniet.trace.keys.key_rows import NOTICED_BYTES, Amounts, choose_names, divide

_MANY = 200
"""This many new watchers, leases, connections or open calls are notable."""
_CALL_BYTES, _PAIR_BYTES = 3 * KIB, 50
"""Bytes that miniet holds per request in progress, and per key-value pair that the
request reads."""
_NAMES_MAX, _NAMED_SHARE = 3, 0.8
_TIE_SHARE = 0.9
"""A key or prefix with this fraction of another's bytes counts as equally large."""
_RAFT, _LEASES = Component.RAFT.label, Component.LEASE.label
_WATCHERS, _REQUESTS = Component.WATCH.label, Component.SERVER.label
_WATCHER_COUNTS = "stream_count", "range_watcher_count", "watcher_key_bytes"
_TLS_BUFFER_BYTES = 256 * KIB
"""Size of the buffer that asyncio and uvloop allocate for each TLS connection."""


@dataclass(frozen=True, slots=True)
class Cause:
    """A description of client activity that used memory, and of what frees it."""

    text: str
    rows: Mapping[str, int]
    """Bytes that this cause accounts for in each component, by the component's
    label."""
    is_notable: bool = False
    """Whether the summary always reports this cause. Other causes appear only if they
    explain a large growth."""


class Causes:
    """Finds a trace's causes of growth.

    A method returns None if its cause is absent.
    """

    def __init__(self, result: Result) -> None:
        self._result, self._usage = result, result.usage
        self._start, self._end = result.start.sizes.counts, result.end.sizes.counts

    def all(self) -> list[Cause]:
        """Return the causes of growth that the tables of the report do not show."""
        causes = (
            *(self.ranges(), self.events(), self.history() or self._backlog()),
            self.open_calls(),
            *self.by_level().values(),
        )
        return [*filter(None, causes)]

    def by_level(self) -> dict[str, Cause]:
        """Return the causes that describe peak watchers, leases and connections."""
        return {
            "watcher": self._watchers(),
            "lease": self._leases(),
            "connection": self._connections(),
        }

    def amount(self, row: str) -> str:
        """Return a row's peak growth as text: `6.6 MiB`, or `about 7 MiB`."""
        rise_bytes = self._result.rises[row]
        if self._result.is_estimated_maximum(row):
            return f"about {rough_size(rise_bytes)}"
        return size(rise_bytes)

    def raft_log(self) -> str:
        """Describe the raft log's growth, the keys that caused it, and its bound."""
        result, usage = self._result, self._usage
        rise_bytes, amount = result.rises[_RAFT], self.amount(_RAFT)
        is_truncated = result.event_count(TRUNCATION) > 0
        if is_truncated:
            held = max(usage.logged, usage.logged_at_peak, key=_total)
            # Some new entries only took the place of older ones, and any key may have
            # written those. So a key must explain half of the growth without them.
            replaced_bytes = max(_total(held) - rise_bytes, 0)
            writers = main_writers(held, rise_bytes + 2 * replaced_bytes)
        else:
            writers = main_writers(self._entry_sizes(), rise_bytes)
        sentences = [
            f"The raft log grew by {'up to ' * is_truncated}{amount}"
            f"{mostly_from(writers)}.",
            f"Compaction does not free it: etcd {result.end.sizes.profile} keeps up to "
            f"{result.truncation.longest:,} entries, so keep requests small.",
            self._unstored(),
        ]
        if result.log_bytes_max:
            sentences.append(
                f"This server also truncates it to {size(result.log_bytes_max)} "
                "(--max-raft-log-bytes, which etcd does not have)."
            )
        still_held = main_writers(usage.logged, _total(usage.logged))
        if is_truncated and usage.logged and not set(writers) & set(still_held):
            has_older = self._end.raft_first_index <= self._start.raft_last_index
            writes = "new writes" if has_older else "writes"
            names = _names(usage.logged)
            sentences.append(f"After truncation, its {writes} are mostly to {names}.")
        return " ".join(filter(None, sentences))

    def ranges(self) -> Cause | None:
        """Describe the concurrent ranges that would cost etcd the most memory."""
        if not (reads := _typical(self._usage.reads)):
            return None
        count, kind, names = _describe(reads, "read")
        sent_bytes = max(read.sent_bytes for read in reads)
        loaded_bytes = max(read.loaded_bytes for read in reads)
        each = " each" if count > 1 else ""
        text = f"{count:,} concurrent {kind}s" if each else f"A {kind}"
        returned = f"up to {size(sent_bytes)}{each}" if sent_bytes else "no keys"
        text += f" of {names} returned {returned}"
        remedy = "A range holds memory until its response is sent; read less at once."
        if kind == "prev_kv delete":
            remedy = "Delete without prev_kv, or fewer keys at once."
        elif loaded_bytes > 2 * sent_bytes:
            remedy = "A narrower key range loads less."
            loaded = f"about {rough_size(loaded_bytes)} of values"
            text += f", but etcd would load {loaded} for{each or ' it'}"
        return Cause(
            f"{text}. {remedy}",
            {_REQUESTS: _held_bytes(reads) + count * _CALL_BYTES},
            self._is_large(sum(read.loaded_bytes for read in reads)),
        )

    def events(self) -> Cause | None:
        """Describe the revision whose watch events would cost etcd the most memory."""
        if not (reads := _typical(self._usage.events)):
            return None
        count, kind, names = _describe(reads)
        amount = size(max(read.sent_bytes for read in reads)) + " each" * (count > 1)
        size_bytes = _held_bytes(reads)
        return Cause(
            f"{counted(count, kind)} of {names} received up to {amount} "
            "for one revision. A watcher's copy is freed when its client has read it."
            + " Fewer watchers of these keys need fewer copies."
            * (count > 1),
            {_WATCHERS: size_bytes, _REQUESTS: size_bytes},
            self._is_large(size_bytes),
        )

    def history(self) -> Cause | None:
        """Describe the watchers that caught up on a large amount of history."""
        reads = [*self._usage.replay.reads.elements()]
        if not (reads and self._is_large(loaded_bytes := reads[0].loaded_bytes)):
            return None
        if self._new("event_bytes") > 4 * len(reads) * loaded_bytes:
            return None  # `_backlog` reports a much larger cause: queued events
        count, kind, names = _describe(reads)
        remedy = "Each watcher gets its own copy of the events that it has missed."
        if kind == FROM_OLD_REVISION:
            remedy += " To avoid that, get the current values, and watch from then on."
        return Cause(
            f"{counted(count, 'watcher')} of {names} {kind}, so etcd would load "
            f"about {rough_size(loaded_bytes)} of history. {remedy}",
            {_WATCHERS: self._new("event_bytes"), _REQUESTS: _held_bytes(reads)},
            is_notable=True,
        )

    def open_calls(self) -> Cause | None:
        """Describe the gRPC method with the most open streams or waiting calls."""
        counts = {method: self._new(method) for method in OPEN_CALLS.values()}
        if counts["Watch"] <= 2 * self._new("watchers"):
            del counts["Watch"]  # `_watchers` already reports these streams
        method = max(counts, key=counts.__getitem__)
        if (count := counts[method]) < 2:
            return None
        text = f"Up to {self._result.highest[method]:,} {method} calls"
        # These methods also keep a watch open inside the server, so each call costs
        # more.
        copies = 3 if method in ("Campaign", "Lock", "Observe") else 1
        rows = {_REQUESTS: count * copies * _CALL_BYTES}
        if method == "Watch":
            text += ", most of them without a watcher,"
            rows = _sizes(stream_count=count)
        # Up to two open calls per connection are normal; more suggest a leak.
        is_leak = count > 2 * self._result.highest["connections"]
        remedy = call_remedy(method) if is_leak else "A call is freed when it ends."
        return Cause(
            f"{text} were open at once. {remedy}", rows, is_leak and count >= _MANY
        )

    def _backlog(self) -> Cause:
        size_bytes, usage = self._new("event_bytes"), self._usage
        names = _names(usage.unread.amounts())
        # Report a backlog only if it is several times the largest watch response. Even
        # a watcher that keeps up has the events of a few revisions queued.
        largest_bytes = max((read.sent_bytes for read in usage.events.reads), default=0)
        count = self._rise("held_event_count", "held_event_bytes")
        rows = _sizes(held_event_count=count, held_event_bytes=size_bytes)
        is_behind = size_bytes >= 3 * largest_bytes
        return Cause(
            f"Watchers of {names} fell behind: the server queued up to "
            f"{size(size_bytes)} of events. Watch events are freed when the client "
            "reads them or closes its stream.",
            {_WATCHERS: rows[_WATCHERS] * is_behind},
            is_behind and size_bytes >= MIB,
        )

    def _entry_sizes(self) -> Amounts:
        """Return the bytes that the writes added to the raft log, by key or prefix.

        They include each entry's own overhead, which outweighs a small value. The
        writes of a txn share one entry.
        """
        written, keyless = self._usage.written, self._usage.keyless_count
        count = max(self._result.count_growth("raft_last_index") - keyless, 0)
        each = _sizes(raft_entry_count=count)[_RAFT] / max(_total(written.counts()), 1)
        return written.amounts() + [(k, round(each * n)) for k, n in written.counts()]

    def _unstored(self) -> str:
        """Return a sentence on raft entries that stored nothing; "" if few did so."""
        usage, count = self._usage, self._usage.keyless_count
        if _sizes(raft_entry_count=count)[_RAFT] > usage.written.total:
            return f"{count:,} raft entries had no key, like lease grants and logins."
        if 3 * usage.compared_bytes > usage.written.total:
            compared = size(usage.compared_bytes)
            return f"The raft log got {compared} of values that txns compared."
        if 3 * self._result.count_growth("put_bytes_total") < usage.put_bytes:
            return "Most written bytes were not stored: comparisons or puts failed."
        return ""

    def _watchers(self) -> Cause:
        count, left = self._new("watchers"), self._end.watcher_count
        rises = {name: self._rise(name, "watcher_count") for name in _WATCHER_COUNTS}
        rises["stream_count"] = min(rises["stream_count"], 2 * count)
        return Cause(
            f"Up to {self._result.highest['watchers']:,} watchers were open at once, "
            f"mostly on {_names(self._usage.watched.amounts())}{_remaining(left)}. "
            "A watcher is freed when the client cancels it or disconnects.",
            _sizes(watcher_count=count, **rises),
            count >= _MANY,
        )

    def _leases(self) -> Cause:
        count, left = self._new("leases"), self._end.lease_count
        text = (
            f"The server held up to {counted(self._result.highest['leases'], 'lease')}"
        )
        names = f"mostly under {_names(self._usage.leased.amounts())}"
        if 2 * self._rise("keyed_lease_count", "attached_key_count") >= count:
            text += f", with keys {names}"
        else:
            text += ", most of them without a key"
            if self._rise("attached_key_count") > count:
                text += f" (the others had many, {names})"
        remedy = f"{_remaining(left)}. A lease is freed when it expires or is revoked."
        return Cause(
            text + (remedy if left else "; all have expired or were revoked."),
            # Leases explain all growth of this component.
            {_LEASES: self._result.rises[_LEASES]},
            count >= _MANY,
        )

    def _connections(self) -> Cause:
        count, most = self._new("connections"), self._result.highest["connections"]
        text = f"Up to {most:,} connections were open at once."
        rows = _sizes(connection_count=count)
        if tls_count := self._new("tls_connections"):
            rows[_REQUESTS] += tls_count * _TLS_BUFFER_BYTES
            text = (
                f"{text[:-1]}, {self._result.highest['tls_connections']:,} of them "
                "with TLS. Their size is Python's, not etcd's: Python gives each TLS "
                f"connection a buffer of {_TLS_BUFFER_BYTES // KIB} KiB."
            )
        remedy = "A connection is freed when its client closes it."
        return Cause(f"{text} {remedy}", rows, count >= _MANY)

    def _new(self, level: str) -> int:
        return self._result.level_rise(level)

    def _rise(self, count: str, record: str = "") -> int:
        """Return a `Counts` field's growth from the start to a peak.

        Args:
            count: the name of the field.
            record: the name of the field whose peak is meant; `count` by default.
        """
        counts = self._usage.records[record or count]
        return int(max(getattr(counts, count) - getattr(self._start, count), 0))

    def _is_large(self, size_bytes: int) -> bool:
        return size_bytes >= max(NOTICED_BYTES, self._result.rises[_RAFT] // 4)


def _describe(reads: list[Read], mixed: str = "watcher") -> tuple[int, str, str]:
    """Return the number of these reads or watchers, their kind, and their keys.

    If they are of several kinds, the kind is `mixed`.
    """
    kinds = {read.kind for read in reads}
    kind = kinds.pop() if len(kinds) == 1 else mixed
    names = _names([(read.name, 1) for read in reads])
    return len(reads), kind, names + " over HTTP" * all(r.is_json for r in reads)


def _ranked(amounts: Amounts) -> list[tuple[str, int]]:
    """Return (label, total) for the main keys and prefixes, largest first."""
    names = choose_names([amounts])
    cells, texts = divide(names, amounts), labels(names)
    totals = ((texts[name], cells[name].total) for name in names)
    return sorted(totals, key=lambda pair: -pair[1])


def _names(amounts: Amounts) -> str:
    """Name the fewest keys or prefixes that make up `_NAMED_SHARE` of the total."""
    ranked = _ranked(amounts)
    missing = _NAMED_SHARE * _total(amounts)
    for count, (_, amount) in enumerate(ranked[:_NAMES_MAX], 1):
        if (missing := missing - amount) <= 0:
            return " and ".join(text for text, _ in ranked[:count])
    return f"{ranked[0][0]} and other keys" if ranked else labels([])[None]


def main_writers(amounts: Amounts, whole_bytes: int) -> list[str]:
    """Name the fewest keys or prefixes that account for half of `whole_bytes`.

    Equally large ones are named together. The result is empty if that takes more than
    `_NAMES_MAX` names.
    """
    ranked = _ranked(amounts)
    last = bisect_left([*accumulate(n for _, n in ranked)], whole_bytes / 2)
    if last == len(ranked):
        return []
    named = [text for text, n in ranked if n >= _TIE_SHARE * ranked[last][1]]
    return named if len(named) <= _NAMES_MAX else []


def mostly_from(writers: Sequence[str]) -> str:
    """Return a clause that names the `main_writers`; empty if there are none."""
    return f", mostly from {with_and(writers)}" if writers else ""


def with_and(words: Sequence[str]) -> str:
    """Join words as in a sentence: `a, b and c`."""
    return " and ".join(filter(None, (", ".join(words[:-1]), words[-1])))


def _typical(burst: Burst) -> list[Read]:
    """Return a burst's reads that are within 4x of its byte-weighted median size."""
    reads = sorted(burst.reads.elements(), key=lambda read: read.heap_bytes)
    sums = [*accumulate(read.heap_bytes for read in reads)]
    middle = reads[bisect_left(sums, sums[-1] / 2)].heap_bytes if reads else 0
    return [read for read in reads if middle / 4 <= read.heap_bytes <= 4 * middle]


def _held_bytes(reads: list[Read]) -> int:
    """Return the bytes that miniet holds for the responses to `reads`.

    A response through the gateway counts more, because it also exists as JSON.
    """
    return sum(
        (read.sent_bytes + read.pair_count * _PAIR_BYTES) * (3 if read.is_json else 1)
        + read.loaded_bytes * (read.kind == BY_VALUE)
        for read in reads
    )


def _total(amounts: Amounts) -> int:
    return sum(amount for _, amount in amounts)


def _remaining(count: int) -> str:
    return f"; {count:,} remained at the end" if count else ""


def _sizes(**counts: int) -> dict[str, int]:
    return {c.label: n for c, n in estimated_bytes(Counts(**counts)).items()}
