"""`Lab` and `run_scenario`: run a scenario's variants one after the other."""

import math
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Protocol

from miniet.common.directories import TemporaryDirectory
from miniet.common.units import counted
from miniet.releases import ARTICLE_RELEASE
from miniet.report.chart import Chart
from miniet.report.labels import field_label
from miniet.server.errors import StartError
from miniet.tools.lab import machine
from miniet.tools.lab.errors import LabError
from miniet.tools.lab.figures import etcd_of, leaders
from miniet.tools.lab.machine import Need
from miniet.tools.lab.run import Run, Table, Variant
from miniet.tools.lab.subject import Progress, Subject
from miniet.tools.lab.target import PREFIX, Embedded, Running, Setup, Target


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """The conclusions that a scenario draws from its measurements."""

    verdict: Sequence[str]
    """The answer, in at most three sentences, then paragraphs for the full report."""
    tables: Sequence[Table] = ()
    """Result tables. The first is printed with the answer, so keep it small."""
    not_shown: Sequence[str] = ()
    charts: Sequence[Chart] = ()
    """One or two charts of the main answer."""


class Scenario(Protocol):
    """A module in `scenarios/`; the lab's `__init__.py` explains how to write one."""

    NAME: str
    QUESTION: str
    DISTURBS: str
    MEMBERS: int

    def need(self, scale: float) -> Need:
        """Return the memory and disk that the scenario needs for each member."""

    def run(self, lab: Lab) -> None:
        """Run the workload on each variant's server and capture each stage."""

    def explain(self, variants: Sequence[Variant]) -> Findings:
        """Answer the scenario's question from the measurements."""


class Silent:
    """A `Progress` that shows nothing."""

    def begin(self, text: str, total: int | None) -> None:
        """Show nothing."""

    def advance(self, steps: int) -> None:
        """Show nothing."""

    def tell(self, paragraph: str) -> None:
        """Show nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of an experiment."""

    target: Target = field(default_factory=Embedded)
    scale: float = 1.0
    """The workload multiplier; 1 is the scenario's normal size."""
    emulate: str = ARTICLE_RELEASE
    """miniet's --emulate for variants that do not set their own."""
    members: int = 0
    """The number of members in each cluster; 0 for the scenario's default."""
    idle_s: float = 0.0
    """Seconds without load at the end, to measure memory returned to the OS."""
    progress: Progress = field(default_factory=Silent)
    command: str = ""
    """The command that repeats the experiment."""


class Lab:
    """Gives a scenario its servers, and collects the variants."""

    def __init__(self, options: Options, members: int = 1) -> None:
        self.members = members
        self.scale = options.scale
        self.idle_s = options.idle_s
        self.is_own_server = options.target.is_own
        self.variants: list[Variant] = []
        self.left_out: list[str] = []
        self._options = options
        self.running = ExitStack()
        """Cleans up the current variant's server, directory and client."""

    def scaled(self, count: int, at_least: int = 1) -> int:
        """Multiply a workload count by the scale that the user chose."""
        return max(round(count * self.scale), at_least)

    def subjects(self, setups: Sequence[Setup]) -> Iterator[Subject]:
        """Yield a server for each setup; it is new if the target starts servers.

        A setup that the target does not support is skipped, and the report says why.
        """
        for asked in setups:
            setup = replace(asked, members=self.members)
            reason = self._options.target.refusal(setup)
            if not reason:
                try:
                    subject = self._start(setup)
                except (LabError, StartError) as error:
                    if setup.is_plain:
                        raise
                    reason = str(error)  # perhaps this release lacks a flag
            if reason:
                reason = reason.rstrip(".")
                self.left_out.append(f"Variant {setup.name} was skipped: {reason}.")
                continue
            yield subject
            self.variants += subject.variants()
            self.running.close()

    def tell(self, paragraphs: Iterable[str]) -> None:
        """Print early results, before the remaining variants have run."""
        for paragraph in paragraphs:
            self._options.progress.tell(paragraph)

    def _start(self, setup: Setup) -> Subject:
        options = self._options
        options.progress.begin(f"{setup.name}: starting", None)
        prefix = "" if self.is_own_server else f"{PREFIX}{time.time_ns():x}/"
        enter = self.running.enter_context
        directory = enter(TemporaryDirectory())
        servers = enter(options.target.start(setup, options.emulate, Path(directory)))
        return enter(Subject(setup, servers, options.progress, prefix.encode()))


def check_run(scenario: Scenario, options: Options) -> None:
    """Check, without writing, that an experiment can run.

    Raises:
        LabError: the machine is too small, the scale is not above 0, the idle time is
            negative, or several members are requested with a running server. A running
            server also must hold only the lab's keys, and have room in its quota.
        ClientError: a running server stops responding.
    """
    if not 0 < options.scale < math.inf:
        raise LabError(f"--scale must be greater than 0, not {options.scale:g}")
    if not 0 <= options.idle_s < math.inf:
        raise LabError(f"--idle must be 0 or more, not {options.idle_s:g} s")
    members = options.members or scenario.MEMBERS
    if members > 1 and not options.target.is_own:
        raise LabError(
            "an experiment with several members cannot use a running server; pass "
            "--target=embedded or the path of an etcd binary"
        )
    need = scenario.need(options.scale)
    if isinstance(options.target, Running):
        options.target.check(need.backend_bytes)
    need.times(members).check()


def run_scenario(scenario: Scenario, options: Options) -> Run:
    """Run an experiment and return its results.

    Raises:
        LabError: `check_run` fails.
        StartError: a server does not start.
        ClientError: a server rejected a request.
    """
    check_run(scenario, options)
    lab = Lab(options, options.members or scenario.MEMBERS)
    with lab.running:
        scenario.run(lab)
    findings = scenario.explain(lab.variants)
    return Run(
        scenario=scenario.NAME,
        question=scenario.QUESTION,
        command=options.command,
        target=_target_text(lab.variants),
        time_s=time.time(),
        machine=machine.describe(),
        variants=tuple(lab.variants),
        tables=tuple(findings.tables),
        charts=tuple(findings.charts),
        verdict=(*findings.verdict, " ".join(_sources(lab, findings))),
        not_shown=(*findings.not_shown, *lab.left_out, *_unseen(lab.variants)),
    )


def _target_text(variants: Sequence[Variant]) -> str:
    products = dict.fromkeys(
        stage.capture.product for variant in variants for stage in variant.stages
    )
    return ", ".join(products) or "nothing"


def _sources(lab: Lab, findings: Findings) -> Iterator[str]:
    """Yield notes on what was measured, predicted and skipped."""
    cluster = f" with {lab.members} members" if lab.members > 1 else ""
    yield f"Measured on {_target_text(lab.variants)}{cluster}."
    headings = (heading for table in findings.tables for heading in table.columns)
    if any("derived" in text for text in (*findings.verdict, *headings)):
        yield "Derived figures follow from the load, the flags and the WAL."
    predicted = [
        v for v in leaders(lab.variants) if any(s.prediction for s in v.stages)
    ]
    if predicted:
        first = etcd_of(predicted[0])
        others = (v for v in predicted if etcd_of(v) != first)
        rest = "".join(f'; in variant "{v.name}", for {etcd_of(v)}' for v in others)
        yield f"Predictions are for {first}{rest}."
    if lab.left_out:
        yield f"Skipped {counted(len(lab.left_out), 'variant')}; the report says why."


def _unseen(variants: Sequence[Variant]) -> Iterator[str]:
    """Yield notes on which server counts were estimated or unavailable."""
    captures = [stage.capture for variant in variants for stage in variant.stages]
    estimated: dict[str, dict[str, None]] = {}
    for capture in captures:
        for name, basis in capture.estimated.items():
            estimated.setdefault(basis, {})[field_label(name)] = None
    for basis, names in estimated.items():
        yield f"Estimated from {basis}: {', '.join(names)}."
    unseen = dict.fromkeys(
        field_label(name) for capture in captures for name in capture.unseen
    )
    if unseen:
        yield f"Not reported by etcd: {', '.join(unseen)}."
