"""Shrinks a failing history in few attempts, since each attempt needs a new server.

Hypothesis's shrinker takes hundreds of attempts, because it cannot know which requests
change nothing, or that dropping a write renumbers all later revisions.
"""

from collections.abc import Callable, Generator, Iterator, Mapping
from dataclasses import replace
from itertools import count
from typing import Any, get_args

from miniet.testing.api import (
    CancelWatcher,
    Compact,
    Defragment,
    DeleteRange,
    Done,
    Grant,
    HashKV,
    History,
    MeasureSpace,
    OpenWatcher,
    Put,
    Range,
    ReadEvents,
    Request,
    Restart,
    Revoke,
    StreamRequest,
    Txn,
    Watch,
    padded_number,
)
from miniet.testing.generator import endless_watchers, has_last_event
from miniet.testing.model import Model
from miniet.testing.properties import Violation

_READS = Range, Watch, HashKV, MeasureSpace, ReadEvents
_OPTIONS = {"prev_kv", "no_put", "no_delete", "ignore_value", "ignore_lease"}
Edits = Mapping[int, Request | None]
"""Replacements by position in a history; None drops the request."""


class Shrinker:
    """Keeps the shortest `violation` so far. Its methods yield after each attempt.

    Args:
        attempt: plays a history on a new server, and returns the same violation if it
            occurs again.
    """

    def __init__(
        self, violation: Violation, attempt: Callable[[History], Violation | None]
    ) -> None:
        self.violation = violation
        self._attempt = attempt
        self._tried = {tuple(violation.history)}

    @property
    def _history(self) -> History:
        return self.violation.history

    def _try(self, *candidates: History) -> Generator[None, None, bool]:
        """Keep the first candidate that still fails; return whether any did."""
        for candidate in candidates:
            if candidate and tuple(candidate) not in self._tried:
                self._tried.add(tuple(candidate))
                found = self._attempt(candidate)
                self.violation = found or self.violation
                yield
                if found:
                    return True
        return False

    def roughly(self) -> Iterator[None]:
        """Drop most of a history in a handful of attempts."""
        is_of_stream = isinstance(self._history[-1], StreamRequest)
        reads = _READS if is_of_stream else (*_READS, *get_args(StreamRequest))
        kinds = (*reads, Defragment, Restart), reads, _READS
        yield from self._try(
            *(without(self._history, k, spare_last=True) for k in kinds)
        )
        yield from self._try(*_without_races(self._history))
        yield from self._try(*(_ending(self._history, count) for count in (4, 8, 16)))

    def fully(self) -> Iterator[None]:
        """Shrink until no request can be dropped or simplified."""
        yield from self.roughly()
        size = len(self._history)
        while (size := min(size, len(self._history)) // 2) > 1:
            yield from self._drop(size)
        before = None
        while before is not self.violation:
            before = self.violation
            yield from self._drop(1)
            yield from self._simplify()
        yield from self._try(_with_late_watchers(self._history))
        *rest, last = self._history
        yield from self._try(*([*rest, read] for read in _reads(last)))
        yield from self._try(_with_numbered_values(self._history))

    def _drop(self, size: int) -> Iterator[None]:
        start = 0
        while start < (last := len(self._history) - 1):
            dropped = dict.fromkeys(range(start, min(start + size, last)))
            if not (yield from self._try(edit(self._history, dropped))):
                start += size

    def _simplify(self) -> Iterator[None]:
        position = 0
        while position < len(history := self._history):
            for simpler in _simpler(history[position]):
                if (yield from self._try(edit(history, {position: simpler}))):
                    break
            else:
                position += 1


def without(
    history: History, kinds: tuple[type, ...], *, spare_last: bool = False
) -> History:
    """Drop all requests of these kinds; `spare_last` keeps the final request."""
    droppable = enumerate(history[:-1] if spare_last else history)
    return edit(history, {n: None for n, each in droppable if isinstance(each, kinds)})


def _ending(history: History, length: int) -> History:
    """Keep the last `length` requests, and earlier requests whose effects remain."""
    model, writers, compacted = Model(), dict[int, int](), -1
    openers = dict[int, int]()
    for position, request in enumerate(history[:-length]):
        if isinstance(model.apply(request), Done) and isinstance(request, Compact):
            compacted = position
        if isinstance(request, OpenWatcher):
            openers[request.watcher_id] = position
        writers.setdefault(model.revision, position)
    revisions = {pair.revision for pair in model.pairs(model.revision)}
    kept = {
        compacted,
        *(openers[watcher_id] for watcher_id in model.watchers),
        *(writers.get(r, -1) for r in {model.compact_revision, *revisions}),
    }
    return edit(history, dict.fromkeys({*range(len(history) - length)} - kept))


def edit(history: History, edits: Edits) -> History:
    """Apply edits, and renumber revisions so each still refers to the same write."""
    old, new = Model(), Model()
    renumbered = {1: 1}
    edited: History = []

    def renumber(revision: int) -> int:
        if revision > old.revision:
            return new.revision + revision - old.revision
        return renumbered.get(revision, revision)

    for position, original in enumerate(history):
        request = edits.get(position, original)
        request = request and _runnable(with_revisions(request, renumber), new)
        if request is not None:
            edited.append(request)
            new.apply(request)
        old.apply(original)
        renumbered.setdefault(old.revision, new.revision)
    return edited


def with_revisions(request: Any, renumber: Callable[[int], int]) -> Any:
    """Return a request with each of its revisions renumbered."""
    match request:
        case Range() | Compact() | HashKV():
            names = (name for name in request.given() if name.endswith("revision"))
            new: dict[str, Any] = {n: renumber(getattr(request, n)) for n in names}
            return replace(request, **new)
        case Watch() | OpenWatcher():
            return replace(request, start_revision=renumber(request.start_revision))
        case Txn():
            return _with_operations(request, lambda o: with_revisions(o, renumber))
    return request


def _with_operations(txn: Txn, change: Callable[[Any], Any]) -> Txn:
    return Txn(
        txn.compare, tuple(map(change, txn.success)), tuple(map(change, txn.failure))
    )


def _runnable(request: Request, model: Model) -> Request | None:
    """Adapt or drop a request that depended on a dropped one."""
    match request:
        case Put() if request.lease not in model.leases:
            return replace(request, lease=0)
        case Revoke() if request.lease_id not in model.leases:
            return None
        case Grant() if request.lease_id in model.leases:
            return None
        case Watch() if not has_last_event(model, request):
            return None
        case ReadEvents() if endless_watchers(model):
            return None
        case CancelWatcher() if request.watcher_id not in model.watchers:
            return None
    return request


def _simpler(request: Any) -> Iterator[Any]:
    match request:
        case Txn() if request.compare:
            yield Txn(success=request.success)
            yield Txn(success=request.failure)
        case Txn():
            operations = request.success
            for n in range(len(operations)):
                rest = operations[:n] + operations[n + 1 :]
                yield Txn(success=rest) if len(operations) > 1 else operations[0]
            for n, operation in enumerate(operations):
                for each in _simpler(operation):
                    yield Txn((), (*operations[:n], each, *operations[n + 1 :]))
        case Compact() if not request.physical:
            yield _physical(request)
        case Restart() if request.kill:
            yield Restart()
        case OpenWatcher() if request.count > 1:
            yield replace(request, count=1)
        case Put() if padded_number(request.value):
            yield replace(request, value=b"v")
        case Range():
            yield Range(request.key, request.range_end, revision=request.revision)
            for name in request.given():
                if name not in ("key", "range_end", "revision", "sort_order"):
                    yield replace(request, **{name: getattr(Range, name)})
    if isinstance(request, Put | DeleteRange) and padded_number(request.key):
        yield replace(request, key=b"k")
    for name in sorted(_OPTIONS & request.given().keys()):
        yield replace(request, **{name: False})


def _physical(request: Request) -> Request:
    """Make a compaction physical, so that later responses do not depend on timing."""
    return replace(request, physical=True) if isinstance(request, Compact) else request


def _without_races(history: History) -> Iterator[History]:
    """Yield variants of a history in which no request races with a compaction.

    etcdctl is too slow to reproduce such a race.
    """
    physical = [*map(_physical, history)]
    yield physical
    if physical != history and isinstance(history[-1], HashKV):
        # Once a compaction has finished, the server may respond to HashKV with a hash
        # that it cached. Add a put, so that the server computes a new hash.
        yield [*physical[:-1], Put(b"z", b"v"), HashKV()]


def _with_late_watchers(history: History) -> History:
    """Move each `OpenWatcher` to just before the next request that uses the stream.

    Each watcher keeps its start revision. Opening it late helps to reproduce a failure
    with etcdctl, whose writes are slow.
    """
    model, waiting, moved = Model(), list[Request](), list[Request]()
    for request in history:
        model.apply(request)
        if isinstance(request, OpenWatcher):
            start = model.watchers[request.watcher_id].start_revision
            waiting.append(replace(request, start_revision=start))
        elif isinstance(request, StreamRequest):
            moved, waiting = [*moved, *waiting, request], []
        else:
            moved.append(request)
    return moved


def _reads(request: Request) -> Iterator[Range]:
    """Yield reads of the keys that a write touches, which may show the same failure."""
    if isinstance(request, Txn):
        for operation in request.success:
            yield from (
                [operation] if isinstance(operation, Range) else _reads(operation)
            )
    elif isinstance(request, Put | DeleteRange):
        yield Range(request.key, getattr(request, "range_end", b""))


def _with_numbered_values(history: History) -> History:
    numbers = count(1)

    def numbered(request: Any) -> Any:
        if isinstance(request, Txn):
            return _with_operations(request, numbered)
        if isinstance(request, Put) and request.value.startswith(b"v"):
            return replace(request, value=b"v%d" % next(numbers))
        return request

    return [*map(numbered, history)]
