"""Diagnoses a member again after a restart, when most operators first look at it."""

from collections.abc import Collection, Iterator
from pathlib import Path

import miniet
from miniet.diagnosis.doctor.diagnosis import Diagnosis
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.finding import Finding, How
from miniet.diagnosis.evidence import Evidence, collect
from miniet.diagnosis.evidence.merge import merge
from miniet.diagnosis.pages.doctor_page import one_limit
from miniet.memory.predict import MemoryLimit

from .incident import Incident
from .views import collect_live, credentials_for, load_evidence, save_evidence

Printed = dict[str, list[int]]
"""For each view, the limit that each report advised, in bytes; 0 if it advised none."""
SECOND_RESTART = "second-restart"
"""The label of the diagnosis after the second restart.

By then, any memory spike that the first restart caused must be gone.
"""
_VIEWS = ("host", "scrape-and-log")
"""One view that can give a memory limit, and one that gives only findings."""
_LEFT_IN_BACKEND = {
    "uncompacted": "history",
    "compacted": "free-pages",
    "many-entries": "free-pages",
}
"""Maps variants of the `raft-log` load to the finding they cause in the backend."""


def side_effects(incident: Incident) -> set[str]:
    """Return the kinds of finding that are expected after a repeated load or a fix."""
    loads = (each.variant for each in incident.plan.planted if each.cause == "raft-log")
    return {_LEFT_IN_BACKEND[name] for name in loads if name in _LEFT_IN_BACKEND}


class Visits:
    """The doctor's reports on one member, keyed by point in time and evidence view."""

    def __init__(self, incident: Incident, folder: Path, by_view: Printed) -> None:
        """`by_view` collects the limits of all reports on one incident."""
        self._incident, self._folder, self._by_view = incident, folder, by_view
        self.reports: dict[str, Diagnosis] = {}
        self.printed: list[int] = []
        """The memory limit that each report advised, in bytes; 0 if it advised none."""
        self._expected: set[str] = set()

    def diagnose(self, moment: str) -> None:
        """Save the evidence in a folder named `moment`, and diagnose each view."""
        save_evidence(self._incident, self._folder / moment, _VIEWS)
        self._expected |= side_effects(self._incident)
        for view in _VIEWS:
            evidence = load_evidence(self._folder / moment, view)
            self.reports[f"{moment}, {view}"], _ = self._report(evidence, view)

    def diagnose_live(self, moment: str, view: str) -> tuple[Diagnosis, str]:
        """Diagnose one live view; return the report and its text on the memory limit.

        On the host, also read the data directory if the report would ask for it.
        """
        evidence = collect_live(self._incident, view)
        if view == "host" and Facts(evidence).needs_value_sizes:
            evidence = merge([evidence, collect(self._incident.member.data_dir)])
        (self._folder / moment).mkdir(exist_ok=True)
        evidence.save(self._folder / moment / f"{view}.json")
        return self._report(evidence, view)

    def _report(self, evidence: Evidence, view: str) -> tuple[Diagnosis, str]:
        report = miniet.diagnose(evidence, credentials=credentials_for(self._incident))
        limit, text = one_limit(evidence.capture, report)
        self.printed.append(limit)
        self._by_view.setdefault(view, []).append(limit)
        return report, text

    @property
    def kinds(self) -> set[str]:
        """The kinds of finding in any report."""
        return {f.kind for report in self.reports.values() for f in report.findings}

    @property
    def asks_for_restart(self) -> bool:
        """Whether a report needs another restart to find the cause of a spike."""
        reports = self.reports.values()
        return any(_is_open_spike(f) for report in reports for f in report.findings)

    def lowest_limit(self) -> MemoryLimit | None:
        """Return the lowest limit of any report."""
        limits = [each.limits[0] for each in self.reports.values() if each.limits]
        return min(limits, key=lambda limit: limit.limit_bytes, default=None)

    def new_problems(
        self, known: Collection[str], *, has_worked: bool
    ) -> Iterator[str]:
        """Yield the unexpected findings, each with the name of its report.

        A finding is unexpected if its kind is not in `known`, or if it asks to change
        settings although the fix has worked. Expected side effects are skipped, and so
        are spikes that still await a second restart.
        """
        for name, report in self.reports.items():
            for each in report.findings:
                is_followed_up = _is_open_spike(each) and SECOND_RESTART not in name
                if each.kind in self._expected or is_followed_up:
                    continue
                if each.kind not in known or (has_worked and _changes_settings(each)):
                    yield f"{each.kind} ({name})"


def _changes_settings(finding: Finding) -> bool:
    return any(step.how is How.START_WITH for step in finding.steps)


def _is_open_spike(finding: Finding) -> bool:
    is_restart = (step.how is How.BY_HAND and step.restarts for step in finding.steps)
    return finding.kind == "freed-heap" and any(is_restart)
