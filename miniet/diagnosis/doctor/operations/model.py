"""`Operation`: an entry of `OPERATIONS`; `Activity`: the evidence that it ran."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from miniet.diagnosis.doctor.facts import Facts
from miniet.memory.parts import Part


@dataclass(frozen=True, slots=True, kw_only=True)
class Activity:
    """Bounds on an operation's memory, and how firm the evidence for it is."""

    held_bytes_max: float = 0
    """The most heap that the operation can have held at the last garbage collection."""
    peak_bytes_max: float = 0
    """The largest heap spike that the operation can have caused since startup."""
    measured_bytes: int = 0
    """Heap that the operation certainly held at one time, from a log or a profile."""
    estimated_bytes: int = 0
    """Values that one logged request read from the backend but did not return."""
    is_shown: bool = False
    """Whether the evidence shows the operation, rather than merely not excluding it."""
    is_current: bool = False
    """Whether the evidence shows that the operation ran at the last garbage
    collection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """A kind of work that holds memory while it runs."""

    part: Part
    kind: str
    """The `Finding.kind` for this operation."""
    name: str
    """The operation's name within a sentence, such as `a defragmentation`."""
    title: str
    """The title of the operation's finding, with `{}` for the size."""
    activity: Callable[[Facts], Activity]
    signs: Callable[[Facts], Iterable[str]]
    """Returns sentences on what metrics, logs and profiles show of the operation."""
    cost: str
    remedy: Callable[[Facts], str]
    price: str = ""
    is_routine: bool = False
    """Whether healthy members also run this operation, so that a past peak is
    normal."""
