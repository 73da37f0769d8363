"""`Run`: the results of a lab scenario, for all forms of output."""

from dataclasses import dataclass, field

from miniet.common.units import number, rough_size, size
from miniet.memory.capture import Capture
from miniet.memory.inspection.model import Inspection
from miniet.memory.predict.prediction import Prediction

BYTES = "bytes"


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


@dataclass(frozen=True, slots=True)
class Series:
    """Named values of a chart: the points of a line, or one bar per category."""

    name: str
    values: tuple[int | None, ...]
    """None if a bar's value is unknown."""
    positions: tuple[int, ...] = ()
    """For a line, the position of each value on the horizontal axis."""
    is_predicted: bool = False
    part: str = ""
    """The ledger part whose colour the series uses, such as `raft-log`."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A labelled position on the horizontal axis of a line chart."""

    position: int
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Chart:
    """A chart of a lab run's result: bars if it has categories, otherwise lines."""

    title: str
    series: tuple[Series, ...]
    unit: str = BYTES
    categories: tuple[str, ...] = ()
    axis: str = ""
    """The label of a line chart's horizontal axis."""
    marks: tuple[Mark, ...] = ()
    note: str = ""

    @property
    def highest(self) -> int:
        """The largest value of all series."""
        values = (value for series in self.series for value in series.values)
        return max(filter(None, values), default=0)

    def value_text(self, series: Series, value: int) -> str:
        """Return a value with its unit; a predicted size is rounded."""
        if self.unit != BYTES:
            return f"{number(value)} {self.unit}"
        return rough_size(value) if series.is_predicted else size(value)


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
