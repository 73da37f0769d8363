"""`Timeline`: a member's ledger over time, with the events of that period.

Times are seconds since 1970. A single moment is a timeline with one point.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from miniet.diagnosis.doctor.ledger import Ledger


@dataclass(frozen=True, slots=True)
class Point:
    """The member's memory at one time."""

    time_s: float
    ledger: Ledger
    database_bytes: int | None = None


class EventKind(StrEnum):
    """The type of an event; the value is its name in JSON."""

    RESTART = "restart"
    OOM_KILL = "oom-kill"
    SPIKE = "spike"
    COMPACTION = "compaction"
    DEFRAGMENTATION = "defragmentation"
    RAFT_SNAPSHOT = "raft-snapshot"
    ALARM = "alarm"
    GAP = "gap"
    """A period without samples."""


@dataclass(frozen=True, slots=True)
class Event:
    """Something that happened at a time, or lasted until `end_s`."""

    kind: EventKind
    time_s: float
    text: str
    """A short description, without the time."""
    end_s: float | None = None


@dataclass(frozen=True, slots=True)
class Forecast:
    """A prediction of when a limit is reached if the present growth continues."""

    subject: str
    """`memory` or `database`."""
    bytes_per_s: float
    limit_bytes: int | None
    """The memory limit or the quota; None if unknown."""
    reached_s: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeline:
    """A member's memory over time."""

    points: Sequence[Point] = ()
    """Oldest first, not evenly spaced. A long series is thinned but keeps its peaks."""
    events: Sequence[Event] = ()
    """Oldest first."""
    forecasts: Sequence[Forecast] = ()
    summary: str = ""
    """One sentence on how RSS changed during the period; empty for a single moment."""
