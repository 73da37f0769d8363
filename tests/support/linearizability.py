"""A linearizability checker for histories of concurrent calls.

Each call has a start time, an end time and a response. A history is linearizable if
each call can be assigned an instant between its start and its end, such that running
the calls sequentially in that order gives the observed responses. A call without a
response (its client was disconnected) may take effect at any time after its start, or
never.

The search is Wing and Gong's algorithm with Lowe's memoization. It picks a call that no
remaining call must precede, applies it if its response matches, and backtracks at a
dead end. Each combination of applied calls and resulting state is tried only once.

Sources: J. Wing, C. Gong, Testing and Verifying Concurrent Objects, 1993; G. Lowe,
    Testing for Linearizability, 2017. Porcupine (Go) and Knossos (Clojure) do the same
    job. No published Python checker is maintained.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Any


@dataclass(frozen=True, slots=True)
class Operation:
    """One call as its client saw it.

    answer: the response, in any form that the specification understands, or None if no
        response arrived.
    ended_s: when the response arrived, or `inf` if it never did.
    """

    client: str
    call: Any
    begun_s: float
    ended_s: float = inf
    answer: Any = None

    @property
    def is_answered(self) -> bool:
        return self.ended_s != inf


@dataclass(frozen=True)
class Specification[State]:
    """The behavior of a sequential server.

    step: returns the state after an operation, without mutating its argument. It must
        return the same object if nothing changes, and None if the server would have
        responded differently. For an operation without a response, it returns the state
        after the operation takes effect, or None if it would have no effect now.
    key: returns a hashable value that identifies a state.
    """

    initial: State
    step: Callable[[State, Operation], State | None]
    key: Callable[[State], Hashable]


@dataclass
class Verdict[State]:
    """The result of the search.

    order: a valid linearization or, if there is none, the longest valid partial one.
    state: the state after the operations in `order`.
    stuck: the completed operations that were candidates to follow `order`, none of
        which fits.
    is_decided: False if the search reached its step limit.
    steps: how many operations the search applied to find this result.
    """

    order: list[Operation]
    state: State
    stuck: list[Operation] = field(default_factory=list)
    is_decided: bool = True
    steps: int = 0

    @property
    def is_linearizable(self) -> bool:
        return self.is_decided and not self.stuck


def check[State](
    operations: Sequence[Operation],
    specification: Specification[State],
    steps_max: int = 20_000,
) -> Verdict[State]:
    """Search for a linearization of the operations.

    Args:
        steps_max: give up after applying this many operations, because the search can
            take exponential time.
    """
    search = _Search(operations, specification)
    best: Verdict[State] = Verdict([], specification.initial)
    # A stack with one iterator per search depth, over the possible next operations.
    open_choices = [search.next_steps(0, specification.initial)]
    order: list[Operation] = []
    done, answered_best, steps = [0], -1, 0
    states = [specification.initial]
    while open_choices:
        found = next(open_choices[-1], None)
        if found is None:
            answered = search.answered_count(done[-1])
            if answered > answered_best:
                answered_best = answered
                stuck = search.candidates(done[-1])
                best = Verdict(list(order), states[-1], stuck)
                best.steps = steps
            if not best.stuck:
                return best
            open_choices.pop()
            done.pop()
            states.pop()
            if order:
                order.pop()
            continue
        position, state = found
        steps += 1
        if steps > steps_max:
            best.is_decided = False
            return best
        order.append(search.operations[position])
        done.append(done[-1] | 1 << position)
        states.append(state)
        open_choices.append(search.next_steps(done[-1], state))
    return best


class _Search[State]:
    """Finds the operations that may come next, and remembers the visited states."""

    def __init__(
        self, operations: Sequence[Operation], specification: Specification[State]
    ) -> None:
        self.operations = sorted(operations, key=lambda o: o.begun_s)
        self._specification = specification
        self._seen: set[tuple[int, Hashable]] = set()
        each = list(enumerate(self.operations))
        self._answered = [position for position, o in each if o.is_answered]
        self._unanswered = [position for position, o in each if not o.is_answered]
        self._answered_mask = sum(1 << position for position in self._answered)

    def answered_count(self, done: int) -> int:
        """Count the operations in the bit mask `done` that have a response."""
        return (done & self._answered_mask).bit_count()

    def candidates(self, done: int) -> list[Operation]:
        """Return the operations that have a response and may be linearized next."""
        positions, _ = self._next_answered(done)
        return [self.operations[position] for position in positions]

    def next_steps(self, done: int, state: State) -> Iterator[tuple[int, State]]:
        """Yield (position, new state) for each operation that can be applied next.

        Operations without a response are tried last, because they are needed only if no
        other choice works. After a matching operation that changes nothing (a read), no
        alternative is tried: any valid order stays valid if that read is moved here.
        """
        positions, latest_s = self._next_answered(done)
        if not positions:
            return
        step, key = self._specification.step, self._specification.key
        operations = self.operations
        unanswered = (
            position
            for position in self._unanswered
            if not done >> position & 1 and operations[position].begun_s <= latest_s
        )
        for position in (*positions, *unanswered):
            after = step(state, operations[position])
            if after is None:
                continue
            seen = (done | 1 << position, key(after))
            if seen not in self._seen:
                self._seen.add(seen)
                yield position, after
            if after is state:
                return

    def _next_answered(self, done: int) -> tuple[list[int], float]:
        """Return the positions of the `candidates`, and their earliest end time.

        An operation qualifies if no remaining operation ended before it began.
        """
        positions: list[int] = []
        first_end_s = inf
        # The applied operations form a prefix, except for a few concurrent ones.
        left = ~done & self._answered_mask
        while left:
            position = (left & -left).bit_length() - 1
            left &= left - 1
            operation = self.operations[position]
            if operation.begun_s > first_end_s:
                break
            positions.append(position)
            first_end_s = min(first_end_s, operation.ended_s)
        return positions, first_end_s
