"""`Run`: the results of a lab scenario, which `run.json` stores.

The JSON has every value of the run. Sizes and bands are in bytes, times in seconds
since 1970. The name of a field ends in its unit if it has one. Within a format version,
fields may be added, but existing fields keep their names and meanings.
"""

from dataclasses import dataclass, field

from miniet.memory.capture import Capture
from miniet.memory.inspection.model import Inspection
from miniet.memory.predict.prediction import Prediction
from miniet.memory.records import Format
from miniet.report.chart import Chart

FORMAT = Format("miniet run", 1, "miniet lab run")


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """One step of a lab workload, and the memory capture taken after it."""

    name: str
    """The stage's name, such as `loaded` or `compacted`."""
    capture: Capture
    prediction: Prediction | None = None
    """The predicted memory of etcd with the same counts."""
    inspection: Inspection | None = None
    """The contents of the server's structures; None for a real etcd."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Variant:
    """One run of a lab workload, with one choice of flags, release or parameters."""

    name: str
    """The variant's name, such as `--snapshot-count=500`."""
    stages: tuple[Stage, ...]
    member: str = ""
    """The member's name, such as `infra1`. In a cluster, each member has its own
    variant."""
    timeline: tuple[Capture, ...] = ()
    """Captures between the stages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A table of results that are not stages, such as a curve fit or a sweep."""

    title: str
    columns: tuple[str, ...]
    rows: tuple[tuple[str | int | float, ...], ...]
    """The cells. Numbers are in the unit given in the column's name."""
    note: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """All results of one `miniet lab run`."""

    scenario: str
    """The scenario's name, such as `case-study`."""
    question: str
    """The question that the scenario answers, as a sentence."""
    command: str
    """The command that repeats the run."""
    target: str
    """The server under test, such as `miniet 0.1.0` or `etcd 3.4.23 at
    127.0.0.1:2379`."""
    time_s: float
    machine: str
    """The OS, processor and Python version, in one line."""
    variants: tuple[Variant, ...]
    tables: tuple[Table, ...] = field(default_factory=tuple)
    verdict: tuple[str, ...] = field(default_factory=tuple)
    """Paragraphs that answer the question, the main answer first."""
    not_shown: tuple[str, ...] = field(default_factory=tuple)
    """Notes on the measurements and variants that are missing, and why."""
    charts: tuple[Chart, ...] = field(default_factory=tuple)
    """The charts that show the main answer."""


def captures_of(variant: Variant) -> list[Capture]:
    """Return all captures, taken after or between the stages, oldest first."""
    found = [*(stage.capture for stage in variant.stages), *variant.timeline]
    return sorted(found, key=lambda capture: capture.time_s)
