"""The summary of a trace: what the clients did, and what that would cost etcd."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from miniet.embedded.etcd_growth import heap_bytes, peak_growth
from miniet.embedded.trace_activity import Activity
from miniet.embedded.trace_table import line_count
from miniet.keys import key_text
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.key_tally import KeyTally, Source
from miniet.memory.samples import FILE, HEAP_ROWS, MAPPED
from miniet.releases import Truncation
from miniet.units import KIB, MIB, counted, rough_size, size

LINES_MAX = 8
_NAME_LENGTH_MAX = 56
_NOTICED_BYTES = 2 * MIB
_MANY = 200
"""More watchers, leases or connections than this deserve a sentence."""
_RAFT, _INDEX, _LEASES, _WATCHERS, _REQUESTS = (
    Component[name].label for name in ("RAFT", "MVCC", "LEASE", "WATCH", "SERVER")
)


@dataclass(frozen=True, slots=True)
class _Cause:
    rows: Mapping[str, int]
    """Roughly its bytes in each row, to choose among the causes of a row."""
    text: str
    """What the clients did."""
    remedy: str
    """What frees that memory."""
    is_notable: bool = False
    """Whether to name it even if another row is larger."""


@dataclass(frozen=True, slots=True)
class Summary:
    """Writes the summary from the results of a trace."""

    activity: Activity
    rises: Mapping[str, int]
    """The maximum of each row, relative to the start."""
    estimated_rows: frozenset[str]
    first: Mapping[str, int]
    highest: Mapping[str, int]
    """The levels of `Counters` at the start, and their maxima."""
    release: str
    truncation: Truncation
    has_alarm: bool

    def paragraphs(self) -> list[str]:
        """Return the fullest text that fits into `LINES_MAX` lines."""
        ending = [self._levels(), self._estimate()]
        for name_count, other_count in ((3, 2), (1, 2), (3, 1), (1, 1), (1, 0)):
            text = [*filter(None, (*self._findings(name_count, other_count), *ending))]
            if line_count(text) <= LINES_MAX:
                break
        return text

    def _findings(self, name_count: int, other_count: int) -> list[str]:
        causes = sorted(
            self._causes(name_count), key=lambda cause: -sum(cause.rows.values())
        )
        row = max(HEAP_ROWS, key=self.rises.__getitem__)
        # Until its truncation, the raft log has the same values as the backend.
        if (
            self.rises[FILE] > max(2 * self.rises[row], _NOTICED_BYTES)
            or self.has_alarm
        ):
            row = FILE
        amount = "~ " * (row in self.estimated_rows) + size(self.rises[row])
        main = max(
            (c for c in causes if row in c.rows),
            key=lambda c: c.rows[row],
            default=None,
        )
        name = {_REQUESTS: "Connections and requests", FILE: "The backend"}.get(
            row, f"The {row}"
        )
        if self.has_alarm:
            opening = f"The backend grew by {amount} and raised the NOSPACE alarm."
        elif self.rises[row] >= _NOTICED_BYTES or (main and main.is_notable):
            opening = f"{name} grew most: {amount}."
        else:
            opening, main = (
                f"miniet's memory grew little: no component by more than {amount}.",
                None,
            )
        others = [c for c in causes if c.is_notable and c is not main][:other_count]
        if main:
            return [f"{opening} {main.text}", main.remedy, *(c.text for c in others)]
        return [opening, *(f"{cause.text} {cause.remedy}" for cause in others)]

    def _causes(self, name_count: int) -> Iterator[_Cause]:
        yield from self._writes(name_count)
        yield from self._reads(name_count)
        yield from self._clients(name_count)

    def _writes(self, name_count: int) -> Iterator[_Cause]:
        activity, rule = self.activity, self.truncation
        text = "No key or prefix stands out among the writes."
        if sources := activity.written.sources()[:name_count]:
            total, (first, *rest) = activity.written.total, sources
            parts = [
                f"{_share(first, total)} of the written bytes went to {_written(first)}"
            ]
            parts += [f"{_share(each, total)} to {_written(each)}" for each in rest]
            text = f"{', '.join(parts)}."
        when = (
            ""
            if rule.memory_snapshot_count
            else f" every {rule.snapshot_count:,} entries"
        )
        remedy = (
            f"Compaction does not free it; etcd {self.release} truncates it{when} "
            f"to the last {rule.catchup_entries:,}{'' if when else ' entries'}."
        )
        if activity.written.total < self._new("log_bytes") / 10:
            keyless = "Most of its new entries have no key, as with lease grants."
            yield _Cause({_RAFT: 1}, keyless, remedy)
        yield _Cause({_RAFT: 0}, text, remedy)
        remedy = (
            "Compaction frees old revisions, and defragmentation then shrinks the file."
        )
        yield _Cause({FILE: 0}, text, remedy)
        keys, revisions = map(self._new, ("keys", "revisions"))
        remedy = "Compaction frees old revisions."
        rows = _sizes(index_revision_count=revisions)
        yield _Cause(rows, f"It gained {revisions:,} revisions.", remedy)
        names = _mostly(activity.created, name_count, "under")
        yield _Cause(
            _sizes(index_key_count=keys, index_generation_count=keys),
            f"The number of keys rose by {keys:,}, {names}.",
            "A key stays in the keyIndex until it is deleted and then compacted.",
            self.rises[_INDEX] >= max(_NOTICED_BYTES, self.rises[_RAFT] / 4),
        )
        if sources and self._new("log_bytes") >= _NOTICED_BYTES:
            remedy = "A request's copies of its values are freed with its response."
            yield _Cause(
                {_REQUESTS: self.highest["requests"] * first.amount // first.count},
                text,
                remedy,
            )

    def _reads(self, name_count: int) -> Iterator[_Cause]:
        activity, least = self.activity, max(_NOTICED_BYTES, self.rises[_RAFT] // 4)
        if reads := activity.reads:
            tally = KeyTally()
            for read in reads:
                tally.add(read.name, read.loaded_bytes)
            largest = max(reads, key=lambda read: read.loaded_bytes)
            count = sum(4 * read.loaded_bytes > largest.loaded_bytes for read in reads)
            ranges = f"{count:,} concurrent ranges" if count > 1 else "A range"
            ranges += f" of {_names(tally.sources()[:name_count]) or 'various keys'}"
            each = " each" if count > 1 else ""
            text = f"{ranges} returned up to {size(largest.sent_bytes)}{each}"
            if largest.loaded_bytes > 2 * largest.sent_bytes:
                loaded = f"about {rough_size(largest.loaded_bytes)} of values"
                text += f", but etcd would load {loaded} for{each or ' it'}"
            remedy = "A range's memory is freed when the client has read its response."
            yield _Cause(
                {_REQUESTS: heap_bytes(reads)}, f"{text}.", remedy, tally.total >= least
            )
        backlog_bytes = self._new("event_bytes")
        remedy = "Events are freed when the client reads them or closes its stream."
        replayed = activity.replayed
        if is_replayed := replayed.loaded_bytes >= max(least, backlog_bytes // 4):
            text = (
                f"A watcher of {_text(replayed.name)} started at an old revision, "
                f"so etcd would load about {rough_size(replayed.loaded_bytes)} "
                "of history."
            )
            rows = {_WATCHERS: replayed.loaded_bytes, _REQUESTS: backlog_bytes}
            yield _Cause(rows, text, remedy, True)
        if backlog_bytes >= 64 * KIB and not is_replayed:
            names = _names(activity.unread.sources()[:name_count]) or "various keys"
            waiting = f"up to {size(backlog_bytes)} of events waited unread"
            text = f"Watchers of {names} fell behind: {waiting}."
            is_backlog = activity.records["held_event_bytes"].held_event_count > 8
            rows = dict.fromkeys((_WATCHERS, _REQUESTS), backlog_bytes)
            yield _Cause(rows, text, remedy, is_backlog and backlog_bytes >= MIB)

    def _clients(self, name_count: int) -> Iterator[_Cause]:
        activity, highest = self.activity, self.highest
        new = {name: self._new(name) for name in highest}
        if new["watchers"]:
            names = _mostly(activity.watched, name_count, "on")
            text = (
                f"Up to {counted(highest['watchers'], 'watcher')} stayed open, {names}."
            )
            remedy = "A watcher is freed when the client cancels it or disconnects."
            streams = activity.records["watcher_count"].stream_count
            rows = _sizes(watcher_count=new["watchers"], stream_count=streams)
            yield _Cause(rows, text, remedy, new["watchers"] >= _MANY)
        text = f"Up to {counted(highest['leases'], 'lease')} stayed alive"
        if 2 * activity.leased.total > new["leases"]:
            text += f", with keys {_mostly(activity.leased, name_count, 'under')}."
        else:
            text += ", most of them without a key."
        remedy = "A lease is freed when it expires or is revoked."
        yield _Cause(
            {_LEASES: self.rises[_LEASES]}, text, remedy, new["leases"] >= _MANY
        )
        if new["connections"] >= _MANY // 2:
            text = f"Up to {highest['connections']:,} connections stayed open."
            remedy = "A connection is freed when its client closes it."
            yield _Cause(
                _sizes(connection_count=new["connections"]), text, remedy, True
            )

    def _new(self, level: str) -> int:
        return self.highest[level] - self.first[level]

    def _levels(self) -> str:
        names = ("connections", "watchers", "leases", "requests")
        levels = [
            f"{self.highest[name]:,} {name}" for name in names if self.highest[name] > 1
        ]
        return f"At most: {', '.join(levels)} at once." if levels else ""

    def _estimate(self) -> str:
        activity = self.activity
        grown_bytes, reads = peak_growth(
            self.release,
            activity.start,
            {*activity.records.values()},
            [activity.reads, [activity.history]],
            self.rises.get(MAPPED, 0),
        )
        # Go's smallest heap and the first use of etcd's code hide anything smaller.
        if grown_bytes < 5 * MIB:
            return f"etcd {self.release} would grow by a few MiB (estimate)."
        text = f"etcd {self.release} would grow by about {rough_size(grown_bytes)}"
        if reads:
            text += f", mostly for {'ranges' if reads is activity.reads else 'history'}"
        return f"{text} (estimate)."


def _sizes(**counts: int) -> dict[str, int]:
    return {c.label: n for c, n in estimated_bytes(Counts(**counts)).items() if n > 0}


def _text(name: bytes) -> str:
    text, half = key_text(name), _NAME_LENGTH_MAX // 2
    if len(text) > _NAME_LENGTH_MAX:
        return f"{text[: half + 5]}...{text[8 - half :]}"
    return "all keys" if name == b"*" else text


def _names(sources: list[Source]) -> str:
    return " and ".join(_text(each.name + b"*" * each.is_prefix) for each in sources)


def _mostly(tally: KeyTally, name_count: int, preposition: str) -> str:
    if not (sources := tally.sources()[:name_count]):
        return "without a common prefix"
    is_most = 2 * sum(each.amount for each in sources) > tally.total
    return f"{'mostly' if is_most else 'many'} {preposition} {_names(sources)}"


def _share(source: Source, total: int) -> str:
    return f"{100 * source.amount // total}%"


def _written(source: Source) -> str:
    count = "at least " * (not source.is_complete) + counted(source.count, "write")
    return f"{_names([source])} ({count} of {rough_size(source.amount / source.count)})"
