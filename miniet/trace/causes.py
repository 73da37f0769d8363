"""`Causes`: one sentence for each way in which the clients made a server grow."""

from collections.abc import Mapping
from dataclasses import dataclass

from miniet.keys import key_text
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.releases import Truncation
from miniet.trace.activity import Activity
from miniet.trace.counters import Counters
from miniet.trace.etcd_growth import heap_bytes
from miniet.trace.key_tally import KeyTally, Source
from miniet.trace.samples import FILE
from miniet.units import KIB, MIB, counted, rough_size, size

NOTICED_BYTES = 2 * MIB
_MANY = 200
"""This many new watchers, leases or connections are notable."""
_NAME_LENGTH_MAX = 56
_RAFT, _INDEX = Component.RAFT.label, Component.MVCC.label
_WATCHERS, _REQUESTS = Component.WATCH.label, Component.SERVER.label


@dataclass(frozen=True, slots=True)
class Cause:
    """What the clients did, and what frees that memory."""

    text: str
    remedy: str
    rows: Mapping[str, int]
    """Roughly its bytes in each row, to choose among the causes of a row."""
    is_notable: bool = False
    """Whether to name it even if another row is larger."""


@dataclass(frozen=True, slots=True)
class Causes:
    """The results of a trace. Each method returns None if its cause did not occur."""

    activity: Activity
    counters: Counters
    rises: Mapping[str, int]
    """The maximum of each row, relative to the start."""
    release: str
    truncation: Truncation
    name_count: int = 3
    """The most keys or prefixes in one sentence."""

    def all(self) -> list[Cause]:
        """Return the causes, largest first."""
        causes = (
            *(self._log(), self._backend(), self._copies()),
            *(self._keys(), self._revisions()),
            *(self.ranges(), self.history() or self._backlog()),
            *(self._watchers(), self._leases(), self._connections()),
        )
        return sorted(filter(None, causes), key=lambda c: -sum(c.rows.values()))

    def ranges(self) -> Cause | None:
        """Describe the overlapping ranges that would cost etcd most."""
        if not (reads := self.activity.reads):
            return None
        tally = KeyTally()
        for read in reads:
            tally.add(read.name, read.loaded_bytes)
        top = max(reads, key=lambda read: read.loaded_bytes)
        count = sum(4 * read.loaded_bytes > top.loaded_bytes for read in reads)
        each = " each" if count > 1 else ""
        text = f"{count:,} concurrent {top.kind}s" if each else f"A {top.kind}"
        text += f" of {self._names(tally)} returned up to {size(top.sent_bytes)}{each}"
        if top.loaded_bytes > 2 * top.sent_bytes:
            loaded = f"about {rough_size(top.loaded_bytes)} of values"
            text += f", but etcd would load {loaded} for{each or ' it'}"
        return Cause(
            f"{text}.",
            "A range's memory is freed when the client has read its response.",
            {_REQUESTS: heap_bytes(reads)},
            self._is_large(tally.total),
        )

    def history(self) -> Cause | None:
        """Describe the watchers that asked for much history."""
        read, count = self.activity.replayed, self.activity.replaying_count
        backlog_bytes = self._new("event_bytes")
        if (
            not self._is_large(read.loaded_bytes)
            or backlog_bytes > 4 * count * read.loaded_bytes
        ):
            return None
        return Cause(
            f"{counted(count, 'watcher')} of {_text(read.name)} started at an old "
            f"revision, so etcd would load about {rough_size(read.loaded_bytes)} "
            "of history.",
            "Each watcher's copy of the history is freed when it has caught up.",
            {_WATCHERS: read.loaded_bytes, _REQUESTS: count * backlog_bytes},
            is_notable=True,
        )

    def _backlog(self) -> Cause | None:
        if (size_bytes := self._new("event_bytes")) < 64 * KIB:
            return None
        event_count = self.activity.records["held_event_bytes"].held_event_count
        return Cause(
            f"Watchers of {self._names(self.activity.unread)} fell behind: the server "
            f"queued up to {size(size_bytes)} of events.",
            "Events are freed when the client reads them or closes its stream.",
            {_WATCHERS: size_bytes, _REQUESTS: size_bytes},
            size_bytes >= MIB and event_count > 8,
        )

    def _log(self) -> Cause:
        activity, rule, text = self.activity, self.truncation, self._writes()
        stored_bytes = activity.counts.put_bytes_total - activity.start.put_bytes_total
        if activity.written.total < self._new("log_bytes") / 10:
            text = "Most of its new entries have no key, as with lease grants."
        elif stored_bytes < activity.put_bytes / 3:
            text += " Most were not stored, because their txns or puts failed."
        interval = min(filter(None, (rule.memory_snapshot_count, rule.snapshot_count)))
        remedy = (
            f"Compaction does not free the log; etcd {self.release} truncates it every "
            f"{interval:,} entries, and keeps the last {rule.catchup_entries:,}."
        )
        return Cause(text, remedy, {_RAFT: 0})

    def _backend(self) -> Cause:
        remedy = (
            "Compaction frees old revisions; defragmentation then shrinks the file."
        )
        return Cause(self._writes(), remedy, {FILE: 0})

    def _copies(self) -> Cause | None:
        if not (sources := self.activity.written.sources()):
            return None
        mean_bytes = sources[0].amount // sources[0].count
        return Cause(
            self._writes(),
            "A request's copies of its values are freed with its response.",
            {_REQUESTS: self.counters.highest["requests"] * mean_bytes},
        )

    def _keys(self) -> Cause:
        count, names = self._new("keys"), self._mostly(self.activity.created, "under")
        return Cause(
            f"The number of indexed keys rose by {count:,}, {names}.",
            "A key stays in the keyIndex until it is deleted and then compacted.",
            _sizes(index_key_count=count, index_generation_count=count),
            count >= _MANY and self._is_large(self.rises[_INDEX]),
        )

    def _revisions(self) -> Cause:
        count = self._new("revisions")
        text = f"It gained {count:,} revisions. {self._writes()}"
        rows = _sizes(index_revision_count=count)
        return Cause(text, "Compaction frees old revisions.", rows)

    def _watchers(self) -> Cause:
        count = self._new("watchers")
        streams = self.activity.records["watcher_count"].stream_count
        return Cause(
            f"Up to {counted(self.counters.highest['watchers'], 'watcher')} stayed "
            f"open, {self._mostly(self.activity.watched, 'on')}.",
            "A watcher is freed when the client cancels it or disconnects.",
            _sizes(watcher_count=count, stream_count=min(count, streams)),
            count >= _MANY,
        )

    def _leases(self) -> Cause:
        count, row = self._new("leases"), Component.LEASE.label
        text = f"Up to {counted(self.counters.highest['leases'], 'lease')} stayed alive"
        if 2 * self.activity.leased.total >= count:
            text += f", with keys {self._mostly(self.activity.leased, 'under')}."
        else:
            text += ", most of them without a key."
        remedy = "A lease is freed when it expires or is revoked."
        return Cause(text, remedy, {row: self.rises[row]}, count >= _MANY)

    def _connections(self) -> Cause | None:
        if (count := self._new("connections")) < _MANY // 10:
            return None
        return Cause(
            f"Up to {self.counters.highest['connections']:,} connections stayed open.",
            "A connection is freed when its client closes it.",
            _sizes(connection_count=count),
            count >= _MANY,
        )

    def _writes(self) -> str:
        tally, parts = self.activity.written, list[str]()
        for each in tally.sources()[: self.name_count]:
            share = f"{100 * each.amount // tally.total}%"
            verb = "to" if parts else "of the written bytes went to"
            count = "at least " * (not each.is_complete) + counted(each.count, "write")
            mean = rough_size(each.amount / each.count)
            parts.append(f"{share} {verb} {_name(each)} ({count}, mean {mean})")
        return f"{', '.join(parts) or 'No key or prefix stands out among the writes'}."

    def _names(self, tally: KeyTally) -> str:
        names = map(_name, tally.sources()[: self.name_count])
        return " and ".join(names) or "various keys"

    def _mostly(self, tally: KeyTally, preposition: str) -> str:
        if not (amount := sum(s.amount for s in tally.sources()[: self.name_count])):
            return "without a common prefix"
        part = "mostly" if 2 * amount > tally.total else "many"
        return f"{part} {preposition} {self._names(tally)}"

    def _new(self, level: str) -> int:
        return self.counters.highest[level] - self.counters.first[level]

    def _is_large(self, size_bytes: int) -> bool:
        return size_bytes >= max(NOTICED_BYTES, self.rises[_RAFT] // 4)


def _sizes(**counts: int) -> dict[str, int]:
    return {c.label: n for c, n in estimated_bytes(Counts(**counts)).items() if n > 0}


def _name(source: Source) -> str:
    return _text(source.name + b"*" * source.is_prefix)


def _text(name: bytes) -> str:
    text = "all keys" if name == b"*" else key_text(name)
    if text.isalnum():  # a bare word would read as part of the sentence
        text = f'"{text}"'
    if len(text) <= _NAME_LENGTH_MAX:
        return text
    return f"{text[: _NAME_LENGTH_MAX - 23]}...{text[-20:]}"
