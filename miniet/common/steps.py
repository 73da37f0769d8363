"""Long work as a sequence of short steps, so that no request stalls the server.

Work that grows with the store is written as a generator of type `Steps`. Wherever it
can be interrupted, it yields the number of items (keys, records, events) that it has
processed since its last yield. Generators compose with `yield from`.

`Work` runs such a generator until the items add up to one step; the server then runs
raft and other clients before it resumes. A small request ends within its first step and
never waits. `finish` runs all steps without interruption.

Steps are measured in items, not in time, so the core stays deterministic.

Any other code may run at a yield. Do not hold a backend view or cursor, or an iterator
of the index, across a yield. Freeing a large list takes time, too: consume it with
`drain`.
"""

from collections.abc import Callable, Generator, Iterator
from heapq import merge
from itertools import islice
from typing import Any, Final

type Steps[T] = Generator[int, None, T]

# The number of items (keys, records, events) per step; each takes 1 to 10 microseconds.
# Not Final: tests lower the value to force interleaving, and compiled code inlines
# constants.
_STEP_ITEMS = 1024

_ITEM_BYTES: Final = 2048
"""Copying this many bytes counts as much toward a step's work as processing one
item."""


_observers: tuple[Callable[[], None], ...] = ()


def checkpoint() -> None:
    """Mark a point at which memory may be at a maximum, for tracing to find the peak.

    Every yield of a `Steps` generator is a checkpoint. In other code, call this just
    before a large temporary object is freed.
    """
    for observer in _observers:
        observer()


def add_observer(observer: Callable[[], None]) -> None:
    """Call `observer` at every checkpoint in the process; it must change no state."""
    global _observers
    _observers = (*_observers, observer)


def remove_observer(observer: Callable[[], None]) -> None:
    """Undo `add_observer`."""
    global _observers
    _observers = tuple(each for each in _observers if each != observer)


def step_items() -> int:
    """Return how many keys, records or events to process before other work runs."""
    return _STEP_ITEMS


def step_bytes() -> int:
    """Return how many bytes to copy at most before other work runs."""
    return _STEP_ITEMS * _ITEM_BYTES


def cost(count: int, size_bytes: int) -> int:
    """Return how much work a `Steps` generator should yield for `count` items.

    The unit of work is one small item. Large items count as several, based on their
    total size, `size_bytes`.
    """
    return max(count, size_bytes // _ITEM_BYTES)


class Work[T]:
    """Runs a `Steps` generator one step at a time.

    result: the generator's return value; set once `step` has returned True.
    """

    result: T

    def __init__(self, steps: Steps[T]) -> None:
        self._steps = steps

    def step(self) -> bool:
        """Run one step; return True if the work is complete."""
        steps, left = self._steps, _STEP_ITEMS
        try:
            while left > 0:
                left -= next(steps)
                if _observers:  # Checked here to save a function call on every put.
                    checkpoint()
        except StopIteration as end:
            self.result = end.value
            return True
        return False

    def close(self) -> None:
        """Abandon the work, and run the cleanup code of its generator."""
        self._steps.close()


def finish[T](steps: Steps[T]) -> T:
    """Run all steps without interruption and return the result."""
    work = Work(steps)
    while not work.step():
        pass
    return work.result


def drain[T](items: list[T]) -> Iterator[list[T]]:
    """Empty a list, yielding its items in order in batches of `step_items()`."""
    items.reverse()  # removing from the front would move all other items
    while items:
        batch = items[-_STEP_ITEMS:]
        del items[-_STEP_ITEMS:]
        batch.reverse()
        yield batch


class Sorter[T]:
    """A stable merge sort in steps: `add` batches, then run `merge_steps`.

    Args:
        key, reverse: as for `sorted`.
        limit: keep only this many items from the start of the result; None: all.
    """

    def __init__(
        self,
        key: Callable[[T], Any] | None = None,
        *,
        reverse: bool = False,
        limit: int | None = None,
    ) -> None:
        self._key: Any = key
        self._reverse = reverse
        self._limit = limit
        self._runs: list[list[T]] = []

    def add(self, batch: list[T]) -> None:
        """Sort and keep a batch of at most `step_items()` items.

        The sorter may modify the list, so do not use it afterwards.
        """
        if self._runs and len(self._runs[-1]) < _STEP_ITEMS:
            batch = self._runs.pop() + batch
        batch.sort(key=self._key, reverse=self._reverse)
        self._runs.append(batch[: self._limit])

    def merge_steps(self) -> Steps[list[T]]:
        """Return all added items in order."""
        runs = self._runs
        if len(runs) == 1:
            return runs.pop()
        result: list[T] = []
        merged = islice(merge(*runs, key=self._key, reverse=self._reverse), self._limit)
        while batch := list(islice(merged, _STEP_ITEMS)):
            result += batch
            yield len(batch)
        for run in runs:
            yield len(run)
            run.clear()
        return result


def sort_steps[T](items: list[T]) -> Steps[list[T]]:
    """Return the items in ascending order; this empties `items`."""
    sorter: Sorter[T] = Sorter()
    for batch in drain(items):
        sorter.add(batch)
        yield len(batch)
    return (yield from sorter.merge_steps())
