"""`Run`: the results of a lab scenario, for all forms of output."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from miniet.memory.capture import Capture
from miniet.predict.prediction import Prediction


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """One step of a variant, and the capture after it."""

    name: str
    """`loaded`, `compacted`."""
    capture: Capture
    prediction: Prediction | None = None
    """The predicted memory of etcd with the same counts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Variant:
    """The same load under one set of flags, profile or parameters."""

    name: str
    """`--snapshot-count=500`."""
    stages: Sequence[Stage]
    member: str = ""
    """`infra1`, if a cluster took the load: then each member has a variant."""
    timeline: Sequence[Capture] = ()
    """Captures between the stages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A result that is not a stage: a fit, a sweep."""

    title: str
    columns: Sequence[str]
    rows: Sequence[Sequence[str | int | float]]
    """The cells; numbers are in the unit that the column's name says."""
    note: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """All results of one `miniet lab run`."""

    scenario: str
    """`case-study`."""
    question: str
    """The question that the scenario answers, as a sentence."""
    command: str
    """The command that repeats the run."""
    target: str
    """`miniet 0.1.0`, `etcd 3.4.23 at 127.0.0.1:2379`."""
    time_s: float
    machine: str
    """System, processor, Python, as one line."""
    variants: Sequence[Variant]
    tables: Sequence[Table] = field(default_factory=tuple)
    verdict: Sequence[str] = field(default_factory=tuple)
    """Paragraphs that answer the question, the main answer first."""
    not_shown: Sequence[str] = field(default_factory=tuple)
    """Figures and variants that are missing, and why."""
