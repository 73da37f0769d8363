"""Bounded loops for rigs that run until nothing is left to do.

pytest's timeout does not end an endless loop in a property: it fires once, and
Hypothesis then runs the failing example again.
"""

ROUNDS_MAX = 20_000


def rounds(has_work, what, rounds_max=ROUNDS_MAX):
    """Yield the result of `has_work()` while it is true; fail if that never ends."""
    for _ in range(rounds_max):
        if not (work := has_work()):
            return
        yield work
    raise AssertionError(f"{what} did not settle within {rounds_max:,} rounds")


def settle(step, what, rounds_max=ROUNDS_MAX):
    """Call `step` until it returns False; fail if that never happens."""
    for _ in rounds(step, what, rounds_max):
        pass


def pauses(work, what):
    """Run a `Work` to its end, and yield between its steps."""
    return rounds(lambda: not work.step(), what)
