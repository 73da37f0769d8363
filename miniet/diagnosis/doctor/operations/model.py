"""`Operation`: one row of the table; `Activity`: what the evidence shows of it."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.parts import Part


@dataclass(frozen=True, slots=True, kw_only=True)
class Activity:
    """Bounds for an operation's memory, and how firmly the evidence shows it."""

    held_bytes_max: float = 0
    """The most that it can have held at the last garbage collection."""
    peak_bytes_max: float = 0
    """The largest spike of the heap that it can have caused since startup."""
    measured_bytes: int = 0
    """What it certainly held at one time, according to a log or a profile."""
    is_shown: bool = False
    """Whether the evidence has a sign of it, rather than only failing to exclude it."""
    is_current: bool = False
    """Whether that sign dates it to the last garbage collection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """A kind of work that holds memory while it runs."""

    part: Part
    kind: str
    """The kind of its finding."""
    name: str
    """Its name in a sentence, such as `a defragmentation`."""
    title: str
    """The title of its finding, with `{}` for the size."""
    activity: Callable[[Facts], Activity]
    signs: Callable[[Facts], Iterable[str]]
    """Returns what metrics, logs and profiles show of it, as sentences."""
    cost: str
    remedy: Callable[[Facts], str]
    price: str = ""
    is_routine: bool = False
    """Whether a healthy member does this too, so that a past peak is no fault."""
