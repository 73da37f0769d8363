"""`check_invariants`, with which the other modules register a check for each class."""

from functools import singledispatch


@singledispatch
def check_invariants(structure: object) -> None:
    """Recompute a structure's counts and verify its invariants; raise if one fails."""
    raise TypeError(f"no invariants are registered for {type(structure).__name__}")
