"""Failure messages that the checks of several structures share."""

from collections import Counter
from dataclasses import asdict

from miniet.errors import InvariantError

_EXAMPLES = 5


def check_count(what: str, counter: int, actual: int, owner: object = None) -> None:
    """Verify a counter against the value that was recomputed from the contents."""
    if counter != actual:
        where = "" if owner is None else f" in {owner!r}"
        raise InvariantError(
            f"the counter of {what}{where} is {counter}, but there are {actual}"
        )


def difference(found, expected) -> str:
    """Describe two unequal collections, as in `lacks 1, 2 and wrongly has 3`."""
    found, expected = Counter(found), Counter(expected)
    parts = {"lacks": expected - found, "wrongly has": found - expected}
    text = " and ".join(f"{verb} {some(each)}" for verb, each in parts.items() if each)
    return text or f"is out of order, or refers to stale objects: {some(found)}"


def changed_fields(before, after) -> str:
    """Describe two unequal dataclasses, as in `key_count went from 2 to 1`."""
    old, new = asdict(before), asdict(after)
    changed = (name for name in old if old[name] != new[name])
    return ", ".join(f"{name} went from {old[name]} to {new[name]}" for name in changed)


def some(items) -> str:
    """List the first items, and count the rest."""
    items = list(items)
    rest = len(items) - _EXAMPLES
    return ", ".join(map(repr, items[:_EXAMPLES])) + f" and {rest} more" * (rest > 0)
