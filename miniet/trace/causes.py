"""`Causes`: one sentence for each way in which the clients made a server grow."""

from bisect import bisect_left
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import accumulate

from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.trace.etcd_growth import BY_VALUE, FROM_OLD_REVISION, Burst, Read
from miniet.trace.key_rows import MAIN_SHARE, SIMILAR_SHARE, key_rows, largest
from miniet.trace.key_table import labels
from miniet.trace.key_tally import KeyTally, Name, common_name
from miniet.trace.marks import TRUNCATION
from miniet.trace.result import Result
from miniet.units import KIB, MIB, counted, rough_size, size

NOTICED_BYTES = 2 * MIB
MOST_SHARE = 0.5
"""The summary names a cause, or writes "mostly", from this share of the total on."""
_MANY = 200
"""This many new watchers, leases or connections are notable."""
_CALL_BYTES, _PAIR_BYTES = 3 * KIB, 50
"""What miniet holds for a request in progress, and for each pair that it reads."""
_NAMES_MAX = 3
_RAFT, _INDEX = Component.RAFT.label, Component.MVCC.label
_WATCHERS, _REQUESTS = Component.WATCH.label, Component.SERVER.label
_WATCHER_COUNTS = "stream_count", "range_watcher_count", "watcher_key_bytes"
_LEASES = Component.LEASE.label
_TLS_BUFFER_BYTES = 256 * KIB
"""asyncio and uvloop allocate this for each TLS connection."""
_REMEDIES = {
    Component.MVCC: "Compaction frees old revisions and deleted keys.",
    Component.BACKEND: "They are freed when a commit, scan or backup ends.",
    Component.LEASE: "A lease is freed when it expires or is revoked.",
    Component.WATCH: (
        "Events are freed when the client reads them or closes its stream."
    ),
    Component.WAL: "They are freed when the entries are on disk.",
    Component.ENGINE: "A request is freed when it has been applied.",
    Component.SERVER: "A request is freed when its response is sent.",
}


@dataclass(frozen=True, slots=True)
class Cause:
    """What the clients did, and what frees that memory."""

    text: str
    remedy: str
    rows: Mapping[str, int] = field(hash=False)
    """Its counted bytes in each row."""
    is_notable: bool = False
    """Whether the summary reports this cause even if another component grew more."""

    def __str__(self) -> str:
        return f"{self.text} {self.remedy}".strip()


class Causes:
    """Each method returns None if its cause did not occur."""

    def __init__(self, result: Result) -> None:
        self._result, self._usage = result, result.usage
        self._start, self._end = result.start.sizes.counts, result.end.sizes.counts

    def all(self) -> list[Cause]:
        """Return the causes of the heap's rows, largest first."""
        causes = (
            *(self._log(), self._keyless_entries(), self._keys(), self._revisions()),
            *(self.ranges(), self.events(), self.history() or self._backlog()),
            *(self._watchers(), self._leases(), self._connections()),
        )
        return sorted(filter(None, causes), key=lambda c: -max(c.rows.values()))

    def unknown(self, component: Component) -> Cause:
        """Describe a component whose growth no counted cause explains."""
        remedy = _REMEDIES.get(component) or self._log_remedy()
        if self.is_temporary(component):
            return Cause("That was temporary.", remedy, {})
        return Cause("No single cause stands out.", remedy, {})

    def is_temporary(self, component: Component) -> bool:
        """Return whether most of a component's growth was freed by the end."""
        left_bytes = self._result.by_component.get(component, 0)
        return 4 * left_bytes < self._result.rises[component.label]

    def ranges(self) -> Cause | None:
        """Describe the overlapping ranges that would cost etcd most."""
        if not (reads := _typical(self._usage.reads)):
            return None
        count, kind, names = self._describe(reads, "read")
        sent_bytes = max(read.sent_bytes for read in reads)
        loaded_bytes = max(read.loaded_bytes for read in reads)
        each = " each" if count > 1 else ""
        text = f"{count:,} concurrent {kind}s" if each else f"A {kind}"
        text += f" of {names} returned up to {size(sent_bytes)}{each}"
        remedy = "A range holds memory until its response is sent; read less at once."
        if kind == "prev_kv delete":
            remedy = "Delete without prev_kv, or fewer keys at once."
        elif loaded_bytes > 2 * sent_bytes:
            remedy = "A narrower key range loads less."
            loaded = f"about {rough_size(loaded_bytes)} of values"
            text += f", but etcd would load {loaded} for{each or ' it'}"
        return Cause(
            f"{text}.",
            remedy,
            {_REQUESTS: _held_bytes(reads) + count * _CALL_BYTES},
            self._is_large(sum(read.loaded_bytes for read in reads)),
        )

    def events(self) -> Cause | None:
        """Describe the revision whose events would cost etcd most."""
        if not (reads := _typical(self._usage.events)):
            return None
        count, kind, names = self._describe(reads)
        amount = size(max(read.sent_bytes for read in reads)) + " each" * (count > 1)
        size_bytes = _held_bytes(reads)
        return Cause(
            f"{counted(count, kind)} of {names} received up to {amount} "
            "for one revision.",
            "Each watcher's copy is freed when its client has read it."
            + " Fewer watchers of these keys need fewer copies." * (count > 1),
            {_WATCHERS: size_bytes, _REQUESTS: size_bytes},
            self._is_large(size_bytes),
        )

    def history(self) -> Cause | None:
        """Describe the watchers that read much history."""
        reads = [*self._usage.replay.reads.elements()]
        if not (reads and self._is_large(loaded_bytes := reads[0].loaded_bytes)):
            return None
        if self._new("event_bytes") > 4 * len(reads) * loaded_bytes:
            return None  # the backlog is much larger
        count, kind, names = self._describe(reads)
        remedy = "Each watcher gets its own copy of the events that it has missed."
        if kind == FROM_OLD_REVISION:
            remedy += " To avoid that, get the current values, and watch from then on."
        return Cause(
            f"{counted(count, 'watcher')} of {names} {kind}, so etcd would load "
            f"about {rough_size(loaded_bytes)} of history.",
            remedy,
            {_WATCHERS: self._new("event_bytes"), _REQUESTS: _held_bytes(reads)},
            is_notable=True,
        )

    def _backlog(self) -> Cause:
        size_bytes, usage = self._new("event_bytes"), self._usage
        names = self._names(usage.unread.amounts()) or "various keys"
        # The events of a few revisions also wait for a watcher that keeps up.
        largest_bytes = max((read.sent_bytes for read in usage.events.reads), default=0)
        count = self._rise("held_event_count", "held_event_bytes")
        rows = _sizes(held_event_count=count, held_event_bytes=size_bytes)
        is_behind = size_bytes >= 3 * largest_bytes
        return Cause(
            f"Watchers of {names} fell behind: the server queued up to "
            f"{size(size_bytes)} of events.",
            _REMEDIES[Component.WATCH],
            {_WATCHERS: rows[_WATCHERS] * is_behind},
            is_behind and size_bytes >= MIB,
        )

    def _log(self) -> Cause:
        usage, text = self._usage, ""
        if 3 * usage.compared_bytes > usage.written.total:
            text = f"It got {size(usage.compared_bytes)} of values that txns compared."
        elif 3 * self._result.count_growth("put_bytes_total") < usage.put_bytes:
            text = "Most written bytes were not stored: comparisons or puts failed."
        if self._result.event_count(TRUNCATION):
            text = f"{text} {self._log_holders()}"
        count = self._rise("raft_entry_count") - self._keyless_count()
        payload_bytes = min(self._rise("raft_payload_bytes"), usage.written.total)
        rows = _sizes(raft_entry_count=count, raft_payload_bytes=payload_bytes)
        return Cause(text, self._log_remedy(), rows)

    def _log_holders(self) -> str:
        """Name the keys in the truncated log, and those of a much larger peak."""
        held, peak = self._usage.logged, self._usage.logged_at_peak
        log_bytes = self._result.samples.all[-1].sizes[_RAFT]
        text = f"After truncation, it holds {size(log_bytes)}"
        if held:
            has_older = self._end.raft_first_index <= self._start.raft_last_index
            writes = "new writes" if has_older else "writes"
            names = self._main_names(held)
            text += f"; its {writes} are mostly to {names}"
        if _total(peak) > 2 * _total(held):
            names = self._main_names(peak)
            text = f"At its peak, it held mostly writes to {names}. {text}"
        return f"{text}."

    def _log_remedy(self) -> str:
        result, rule = self._result, self._result.truncation
        text = (
            f"Compaction does not free the log; etcd {result.end.sizes.profile} "
            f"truncates it every {rule.interval:,} entries, and keeps the last "
            f"{rule.catchup_entries:,}."
        )
        if result.log_bytes_max:
            text += (
                f" This server also truncates it to {size(result.log_bytes_max)} "
                "(--max-raft-log-bytes, which etcd does not have)."
            )
        return f"{text} Smaller requests keep it smaller."

    def _keyless_entries(self) -> Cause:
        count = self._usage.keyless_count
        text = f"{count:,} new entries had no key, like lease grants and logins."
        rows = _sizes(raft_entry_count=self._keyless_count())
        return Cause(text, self._log_remedy(), rows)

    def _keyless_count(self) -> int:
        """Return about how many entries of the longest log had no key."""
        count = max(self._result.count_growth("raft_last_index"), 1)
        return self._rise("raft_entry_count") * self._usage.keyless_count // count

    def _keys(self) -> Cause:
        count = self._new("keys")
        text = f"The number of indexed keys rose by {count:,}."
        before, deleted = self._result.deleted_key_counts()
        if deleted - before > MOST_SHARE * count:
            is_kept = self._result.kept_tombstone_count > 0
            state = "still indexed" if is_kept else "not compacted"
            text += f" {deleted:,} are deleted, but {state}."
        key_bytes = self._rise("index_key_bytes", "index_key_count")
        if count and key_bytes > MOST_SHARE * self._result.rises[_INDEX]:
            text += f" Their mean length is {rough_size(key_bytes / count)}."
        return Cause(
            text,
            "A key stays in the keyIndex until it is deleted and its tombstone is "
            "compacted.",
            _sizes(
                index_key_count=count,
                index_key_bytes=key_bytes,
                index_generation_count=min(
                    self._rise("index_generation_count"), 2 * count
                ),
            ),
            count >= _MANY and self._is_large(self._result.rises[_INDEX]),
        )

    def _revisions(self) -> Cause:
        count, keys = self._new("revisions"), self._new("keys")
        closed = max(self._rise("index_generation_count") - 2 * keys, 0)
        source = ", mostly from deletes" if 3 * closed > 2 * count else ""
        text = f"It gained {count:,} revisions{source}."
        rows = _sizes(index_revision_count=count - keys, index_generation_count=closed)
        return Cause(text, "Compaction frees old revisions.", rows)

    def _watchers(self) -> Cause:
        count, left = self._new("watchers"), self._end.watcher_count
        return Cause(
            f"Up to {self._result.highest['watchers']:,} watchers were open at once, "
            f"{self._mostly(self._usage.watched, 'on')}{_remaining(left)}.",
            "A watcher is freed when the client cancels it or disconnects.",
            _sizes(
                watcher_count=count,
                **{name: self._rise(name, "watcher_count") for name in _WATCHER_COUNTS},
            ),
            count >= _MANY,
        )

    def _leases(self) -> Cause:
        count, left = self._new("leases"), self._end.lease_count
        text = (
            f"The server held up to {counted(self._result.highest['leases'], 'lease')}"
        )
        names = self._mostly(self._usage.leased, "under")
        if 2 * self._rise("keyed_lease_count", "attached_key_count") >= count:
            text += f", with keys {names}"
        else:
            text += ", most of them without a key"
            if self._rise("attached_key_count") > count:
                text += f" (the others had many, {names})"
        return Cause(
            f"{text}{_remaining(left) or '; all have expired or were revoked'}.",
            _REMEDIES[Component.LEASE] * bool(left),
            {_LEASES: self._result.rises[_LEASES]},  # that row holds nothing else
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
        return Cause(text, remedy, rows, count >= _MANY)

    def _describe(
        self, reads: list[Read], mixed: str = "watcher"
    ) -> tuple[int, str, str]:
        """Return the number, the kind and the keys of some reads or watchers."""
        tally = KeyTally()
        for read in reads:
            tally.add(read.name)
        kinds = {read.kind for read in reads}
        kind = kinds.pop() if len(kinds) == 1 else mixed
        names = self._names(tally.amounts(), MAIN_SHARE) or "various keys"
        return len(reads), kind, names + " over HTTP" * all(r.is_json for r in reads)

    def _names(self, tally: list[tuple[Name, int]], share: float = MOST_SHARE) -> str:
        """Return the keys or prefixes that have this share of a tally, if a few do."""
        amounts = {r.name: r.amounts[0] for r in key_rows([tally]) if r.name}
        names, sizes, least = [*amounts], [*amounts.values(), 0], share * _total(tally)
        if not names or sum(sizes) < least:
            return ""
        for count in range(min(len(names), _NAMES_MAX), 0, -1):
            stands_out = sizes[count] <= SIMILAR_SHARE * sizes[count - 1]
            if stands_out and sum(sizes[:count]) >= least:
                return " and ".join(labels(names[:count]))
        (common,) = key_rows([[(common_name(min(names), max(names)), 1)]])
        if common.name:
            return labels([common.name])[0]
        return f"{labels(names)[0]} and {len(names) - 1} more keys or prefixes"

    def _main_names(self, tally: list[tuple[Name, int]]) -> str:
        """Like `_names`, without the minor ones."""
        names = largest({row.name: row.amounts[0] for row in key_rows([tally])})
        if len(names) > _NAMES_MAX or None in names:
            return self._names(tally) or "various keys"
        return " and ".join(labels([*filter(None, names)]))

    def _mostly(self, tally: KeyTally, preposition: str) -> str:
        names = self._names(tally.amounts())
        return f"mostly {preposition} {names}" if names else "with various names"

    def _new(self, level: str) -> int:
        return self._result.highest[level] - self._result.first[level]

    def _rise(self, count: str, record: str = "") -> int:
        """Return the growth of a count until it, or `record`, was highest."""
        counts = self._usage.records[record or count]
        return int(max(getattr(counts, count) - getattr(self._start, count), 0))

    def _is_large(self, size_bytes: int) -> bool:
        return size_bytes >= max(NOTICED_BYTES, self._result.rises[_RAFT] // 4)


def _typical(burst: Burst) -> list[Read]:
    """Return the reads of about the size that has most of a burst's bytes."""
    reads = sorted(burst.reads.elements(), key=lambda read: read.heap_bytes)
    sums = [*accumulate(read.heap_bytes for read in reads)]
    middle = reads[bisect_left(sums, sums[-1] / 2)].heap_bytes if reads else 0
    return [read for read in reads if middle / 4 <= read.heap_bytes <= 4 * middle]


def _held_bytes(reads: list[Read]) -> int:
    """Return what miniet holds for responses; the gateway also has them as JSON."""
    return sum(
        (read.sent_bytes + read.pair_count * _PAIR_BYTES) * (3 if read.is_json else 1)
        + read.loaded_bytes * (read.kind == BY_VALUE)
        for read in reads
    )


def _total(amounts: list[tuple[Name, int]]) -> int:
    return sum(amount for _, amount in amounts)


def _remaining(count: int) -> str:
    return f"; {count:,} remained at the end" if count else ""


def _sizes(**counts: int) -> dict[str, int]:
    return {c.label: n for c, n in estimated_bytes(Counts(**counts)).items()}
