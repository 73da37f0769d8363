"""Makes a failing history short, with few attempts: each one needs a new server.

Hypothesis's shrinker takes hundreds of attempts, because it cannot know which requests
change nothing, or that dropping a write renumbers all later revisions.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from itertools import count
from typing import Any

from miniet.testing.api import (
    Compact,
    Defragment,
    DeleteRange,
    Done,
    Grant,
    HashKV,
    History,
    Put,
    Range,
    Request,
    Restart,
    Revoke,
    Txn,
    Watch,
)
from miniet.testing.generator import has_last_event
from miniet.testing.model import Model
from miniet.testing.properties import Violation

_READS = Range, Watch, HashKV
Edits = Mapping[int, Request | None]
"""Replacements by position in a history; None drops the request."""


def shrink(
    violation: Violation, attempt: Callable[[History], Violation | None]
) -> Iterator[Violation]:
    """Yield the best violation so far after each attempt; stop whenever you like.

    Args:
        attempt: plays a history on a new server, and returns the same violation if it
            occurs again.
    """
    tried = {tuple(violation.history)}

    def improves(candidate: History) -> bool:
        nonlocal violation
        if not candidate or tuple(candidate) in tried:
            return False
        tried.add(tuple(candidate))
        found = attempt(candidate)
        violation = found or violation
        return found is not None

    for kinds in ((*_READS, Defragment, Restart), _READS):
        improves(without(violation.history, kinds, spare_last=True))
        yield violation
    for length in (4, 8, 16):
        improves(_ending(violation.history, length))
        yield violation
    size, before = len(violation.history) // 2, None
    while size > 1 or before != violation:
        before, start, size = violation, 0, max(size, 1)
        while start < len(violation.history) - 1:
            end = min(start + size, len(violation.history) - 1)
            if not improves(edit(violation.history, dict.fromkeys(range(start, end)))):
                start += size
            yield violation
        position = 0
        while size == 1 and position < len(violation.history):
            history = violation.history
            simpler = (
                edit(history, {position: r}) for r in _simpler(history[position])
            )
            position += not any(map(improves, simpler))
            yield violation
        if size > 1:
            size, before = min(size, len(violation.history)) // 2, None
    *rest, last = violation.history
    for part in _reads(last):
        if improves([*rest, part]):
            break
    improves(_with_numbered_values(violation.history))
    yield violation


def without(
    history: History, kinds: tuple[type, ...], *, spare_last: bool = False
) -> History:
    """Return the history without these kinds of requests."""
    droppable = enumerate(history[:-1] if spare_last else history)
    return edit(history, {n: None for n, each in droppable if isinstance(each, kinds)})


def _ending(history: History, length: int) -> History:
    """Keep the last requests, and of the others those that left a key or a boundary."""
    model, writers, compacted = Model(), dict[int, int](), -1
    for position, request in enumerate(history[:-length]):
        if isinstance(model.apply(request), Done) and isinstance(request, Compact):
            compacted = position
        writers.setdefault(model.revision, position)
    revisions = {pair.revision for pair in model.pairs(model.revision)}
    kept = {
        compacted,
        *(writers.get(r, -1) for r in {model.compact_revision, *revisions}),
    }
    return edit(history, dict.fromkeys({*range(len(history) - length)} - kept))


def edit(history: History, edits: Edits) -> History:
    """Apply edits; each revision in a request still means the same point in time."""
    old, new = Model(), Model()
    renumbered = {1: 1}
    edited: History = []

    def renumber(revision: int) -> int:
        if revision > old.revision:
            return new.revision + revision - old.revision
        return renumbered.get(revision, revision)

    for position, original in enumerate(history):
        request = edits.get(position, original)
        request = request and _runnable(_with_revisions(request, renumber), new)
        if request is not None:
            edited.append(request)
            new.apply(request)
        old.apply(original)
        renumbered.setdefault(old.revision, new.revision)
    return edited


def _with_revisions(request: Any, renumber: Callable[[int], int]) -> Any:
    match request:
        case Range() | Compact() | HashKV():
            return replace(request, revision=renumber(request.revision))
        case Watch():
            return replace(request, start_revision=renumber(request.start_revision))
        case Txn():
            return _with_operations(request, lambda o: _with_revisions(o, renumber))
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
    return request


def _simpler(request: Request) -> Iterator[Request]:
    match request:
        case Txn() if request.compare:
            yield Txn(success=request.success)
            yield Txn(success=request.failure)
        case Txn():
            operations = request.success
            for n in range(len(operations)):
                rest = operations[:n] + operations[n + 1 :]
                yield Txn(success=rest) if len(operations) > 1 else operations[0]
        case Compact() if not request.physical:
            yield replace(request, physical=True)  # it does not depend on timing
        case Restart() if request.kill:
            yield Restart()
        case DeleteRange() | Watch() if request.prev_kv:
            yield replace(request, prev_kv=False)
        case Range() if request.limit:
            yield replace(request, limit=0)


def _reads(request: Request) -> Iterator[Range]:
    """Yield reads of the keys that a write touches; one may show the same failure."""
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
        if isinstance(request, Put):
            return replace(request, value=b"v%d" % next(numbers))
        return request

    return [*map(numbered, history)]
