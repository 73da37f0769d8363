"""`Turns`: name the events that turn a memory curve, and add up what each freed."""

from collections import Counter
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Any

from miniet.memory.components import Component
from miniet.memory.samples import FILE, IN_USE, Label
from miniet.units import KIB, MIB, signed_size, size

TRUNCATION = Label("log truncation")
COMPACTION = Label("compaction")
DEFRAGMENTATION = Label("defragmentation")
EXPIRY = Label("lease expiry")
REVOCATION = Label("lease revocation")
BEHIND = Label("watcher falls behind")
CAUGHT_UP = Label("watcher catches up")
CLOSE = Label("watcher closes")
RESPONSE = Label("large response")
BACKUP = Label("backup begins")
SNAPSHOT_SEND = Label("snapshot send holds the log")

# For each mark that lasts: the mark of its end, and the row that cannot shrink before.
_SPANS = {
    BACKUP: (Label("backup ends"), FILE),
    SNAPSHOT_SEND: (Label("snapshot send releases the log"), Component.RAFT.label),
}
_LARGE_BYTES = MIB
_BEHIND_BYTES = 512 * KIB


@dataclass(slots=True)
class Turn:
    """All occurrences of one mark."""

    count: int = 0
    changes: Counter[str] = field(default_factory=Counter)
    """The change in bytes that it caused, by row; negative for freed memory."""
    size_bytes_max: int = 0
    """The most bytes that requests and their responses, or waiting events, took."""

    def title(self, label: Label) -> str:
        """Return the label and the count."""
        return f"{label.text} x{self.count:,}" if self.count > 1 else label.text

    def describe(self, label: Label) -> str:
        """Return the label, the count and what the mark did."""
        effects = ["your mark"] if label.is_own else []
        for row, change in self.changes.items():
            if label in _SPANS and change >= KIB:
                effects.append(f"{row} {signed_size(change)} meanwhile")
            elif change <= -KIB:
                effects.append(f"{row} {signed_size(change)}")
        if self.size_bytes_max:
            effects.append(f"up to {size(self.size_bytes_max)} held at once")
        return self.title(label) + (f" ({', '.join(effects)})" if effects else "")


class Turns:
    """Compares each `ServerStatistics` of a trace with the one before.

    by_label: the marks so far, in the order of their first occurrence.
    """

    def __init__(self, statistics: Any) -> None:
        self.by_label: dict[Label, Turn] = {}
        self._last = statistics
        self._is_behind = False
        self._freeing_commit = -1
        self._spans: Set[Label] = frozenset()
        self._request_bytes = self._request_bytes_max = self._detached_bytes = 0
        self._delivered_bytes = 0  # of the backlog of a watcher that is still behind

    def add(self, label: Label, count: int = 1) -> None:
        """Count occurrences of a mark."""
        self.by_label.setdefault(label, Turn()).count += count

    def step(
        self, now: Any, changes: Mapping[str, int], spans: Set[Label]
    ) -> Counter[Label]:
        """Return the marks since the last step, in their likely order.

        Args:
            changes: each row's change in bytes.
            spans: `BACKUP` and `SNAPSHOT_SEND`, if they are in progress.
        """
        last, self._last = self._last, now
        expired = now.lease.expired_total - last.lease.expired_total
        revoked = now.lease.revoked_total - last.lease.revoked_total
        response_bytes = now.requests.response_in_flight_bytes
        # The first truncation often drops only the entry of the member's startup.
        first_index = max(last.raft.storage.first_index, 2)
        closed = last.watch.watcher_count - now.watch.watcher_count
        # The events that cause a sample come last.
        counts = {
            **dict.fromkeys(self._step_backlog(now.watch, closed > 0), 1),
            CLOSE: closed,
            **{_SPANS[label][0]: 1 for label in self._spans - spans},
            DEFRAGMENTATION: now.backend.defragment_count
            - last.backend.defragment_count,
            EXPIRY: expired,
            REVOCATION: revoked - expired,
            **dict.fromkeys(spans - self._spans, 1),
            TRUNCATION: now.raft.storage.first_index > first_index,
            COMPACTION: now.store.compact_revision > last.store.compact_revision,
            RESPONSE: response_bytes - last.requests.response_in_flight_bytes
            >= _LARGE_BYTES,
        }
        marks = Counter({label: int(n) for label, n in counts.items() if n > 0})
        for label, count in marks.items():
            self.add(label, count)
        is_compacting = last.store.compaction_count or COMPACTION in marks
        if is_compacting:  # the running commit or the next one frees its last pages
            self._freeing_commit = now.backend.commit_count + 1
        is_freeing = last.backend.commit_count <= self._freeing_commit
        if is_freeing and changes[IN_USE] < 0 and COMPACTION in self.by_label:
            self.by_label[COMPACTION].changes[IN_USE] += changes[IN_USE]
        if marks or is_compacting or self._is_behind:
            self._attribute(marks, changes, bool(is_compacting))
        self._step_leases(marks, changes, now.store.put_total > last.store.put_total)
        for label in self._spans:
            row = _SPANS[label][1]
            self.by_label[label].changes[row] += max(changes[row], 0)
        self._spans = spans
        # The counts lack the responses that are still being built.
        self._request_bytes += changes[Component.SERVER.label]
        self._request_bytes_max = max(self._request_bytes_max, self._request_bytes)
        self._note_size(RESPONSE, self._request_bytes_max)
        self._note_size(BEHIND, now.watch.held_event_bytes)
        return marks

    def _step_leases(
        self, marks: Counter[Label], changes: Mapping[str, int], has_puts: bool
    ) -> None:
        """Credit the end of a lease with its keys, which go in the steps before."""
        row, label = Component.LEASE.label, EXPIRY if EXPIRY in marks else REVOCATION
        change_bytes = changes[row] + (0 if has_puts else self._detached_bytes)
        self._detached_bytes = 0 if label in marks else min(change_bytes, 0)
        if label in marks:
            self.by_label[label].changes[row] += change_bytes

    def _step_backlog(self, watch: Any, has_closed: bool) -> list[Label]:
        if not self._is_behind:
            # A single large event is no backlog.
            is_large = watch.held_event_bytes >= _BEHIND_BYTES
            if watch.victim_count or (is_large and watch.held_event_count > 1):
                self._is_behind = True
                return [BEHIND]
        elif not watch.victim_count and watch.held_event_bytes < _BEHIND_BYTES // 8:
            self._is_behind = False
            return [] if has_closed else [CAUGHT_UP]
        return []

    def _attribute(
        self, marks: Counter[Label], changes: Mapping[str, int], is_compacting: bool
    ) -> None:
        def credit(label: Label, row: str, change_bytes: int | None = None) -> None:
            if turn := self.by_label.get(label):
                turn.changes[row] += (
                    changes[row] if change_bytes is None else change_bytes
                )

        watchers, connections = Component.WATCH.label, Component.SERVER.label
        for label, row in (
            (TRUNCATION, Component.RAFT.label),
            (DEFRAGMENTATION, FILE),
            (CLOSE, watchers),
            (CLOSE, connections),
        ):
            if label in marks:
                credit(label, row)
        if is_compacting:
            credit(COMPACTION, Component.MVCC.label)
        if CLOSE not in marks and (self._is_behind or CAUGHT_UP in marks):
            # Events that have only moved to their connection are not freed.
            moved_bytes = max(changes[connections], 0)
            self._delivered_bytes += min(changes[watchers] + moved_bytes, 0)
        if not self._is_behind:
            if CAUGHT_UP in marks:
                credit(CAUGHT_UP, watchers, self._delivered_bytes)
            self._delivered_bytes = 0

    def _note_size(self, label: Label, size_bytes: int) -> None:
        if turn := self.by_label.get(label):
            turn.size_bytes_max = max(turn.size_bytes_max, size_bytes)
