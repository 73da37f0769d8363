"""The what-if form: parse its fields, and return the prediction as JSON."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from miniet.common.units import (
    MIB,
    format_seconds,
    number,
    parse_count,
    parse_seconds,
    parse_size,
    size,
)
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.what_if import Outcome, Scenario, present_scenario, what_if
from miniet.diagnosis.doctor.withheld import (
    WRITE_RATE,
    unbounded_files,
    unknown_values,
    unknown_writes,
    withheld_note,
)
from miniet.diagnosis.evidence import Evidence
from miniet.diagnosis.evidence.series import RESIDENT
from miniet.diagnosis.pages.ledger import stack_of
from miniet.diagnosis.pages.limit import limit_verdict
from miniet.diagnosis.pages.steps import step_blocks
from miniet.memory.parts import Part
from miniet.releases import CURRENT, release_of
from miniet.report.document import Block, Paragraph
from miniet.report.html.blocks import write_blocks
from miniet.report.html.chart_data import stack_json


@dataclass(frozen=True, slots=True, kw_only=True)
class _Control:
    """A text field with a slider."""

    label: str
    hint: str
    stops: str
    """The slider's space-separated values. Typed values must lie in their range."""
    parse: Callable[[str], float] = parse_count
    format: Callable[[float], str] = number

    def read(self, text: str) -> float:
        """Parse a typed value. Raises `ValueError` with a message for the user."""
        least, *_, most = self.stops.split()
        try:
            value = self.parse(text)
        except ValueError as error:
            raise ValueError(f"{self.label}: {error}") from None
        if not self.parse(least) <= value <= self.parse(most):
            raise ValueError(
                f"{self.label}: {text!r} is not between {least} and {most}"
            )
        return value

    def to_json(self, value: float | None) -> dict[str, Any]:
        """Return the control as JSON, with its slider as near `value` as possible."""
        stops = self.stops.split()
        nearest = min(stops, key=lambda stop: abs(self.parse(stop) - (value or 0)))
        return {
            "label": self.label,
            "hint": self.hint,
            "stops": stops,
            "position": stops.index(nearest),
            "text": "" if value is None else self.format(value),
        }


def _parse_rate(text: str) -> float:
    text = text.strip().removesuffix("/s")
    try:
        return float(text)
    except ValueError:
        return parse_count(text)


_CONTROLS = {
    "value_bytes": _Control(
        label="Value size",
        hint="Mean size of a write",
        stops="1 64 256 512 1K 2K 4K 8K 16K 32K 64K 128K 256K 512K 1M 1.5M 10M",
        parse=parse_size,
        format=size,
    ),
    "writes_per_s": _Control(
        label="Write rate",
        hint="Writes per second",
        stops="0 1 2 5 10 20 50 100 200 500 1k 2k 5k 10k 20k 50k 100k",
        parse=_parse_rate,
        format=lambda rate: number(round(rate) if rate >= 10 else rate),
    ),
    "retention_s": _Control(
        label="Retention",
        hint="History that compaction keeps",
        stops="10s 1m 2m 5m 10m 30m 1h 2h 6h 12h 1d 3d 7d 30d",
        # A bare number means hours, as in etcd's flag.
        parse=lambda text: parse_seconds(text, unit_s=3600),
        format=format_seconds,
    ),
    "data_bytes": _Control(
        label="Live data",
        hint="Database size without history",
        stops="0 1M 4M 16M 32M 64M 128M 256M 512M 1G 2G 4G 8G 16G 100G",
        parse=parse_size,
        format=size,
    ),
    "snapshot_count": _Control(
        label="Snapshot count",
        hint="Raft entries between snapshots",
        stops="100 200 500 1k 2k 5k 10k 20k 50k 100k 200k 500k 1M",
    ),
    "catch_up_count": _Control(
        label="Catch-up entries",
        hint="Kept for slow followers; configurable from 3.5.14",
        stops="10 100 200 500 1k 2k 5k 10k 20k 50k 100k",
    ),
    "list_count": _Control(
        label="Concurrent lists",
        hint="Unpaginated reads of all keys",
        stops="0 1 2 3 5 10 20 50 100 200 500 1k",
    ),
}
"""The controls, keyed by the name of their `Scenario` field."""


def submit(evidence: Evidence, fields: Mapping[str, str]) -> dict[str, Any]:
    """Return the measured and predicted ledgers, HTML advice, and control states.

    Args:
        fields: the changed controls; the others take the member's present values.
    Raises:
        ValueError: a field is invalid, or the evidence allows no prediction.
    """
    if unknown := fields.keys() - {*_CONTROLS, "release"}:
        raise ValueError(f"the form has an unknown field {min(unknown)!r}")
    case = Case(evidence)
    present = present_scenario(case, fields.get("release", ""))
    fixed = set() if release_of(present.release).catch_up_flag else {"catch_up_count"}
    changes: dict[str, Any] = {
        name: control.read(fields[name])
        for name, control in _CONTROLS.items()
        if name in fields.keys() - fixed
    }
    scenario = replace(present, **changes)
    outcome = what_if(case, scenario)
    controls = [
        {"name": name, "isFixed": name in fixed} | each.to_json(getattr(scenario, name))
        for name, each in _CONTROLS.items()
    ]
    return {
        "controls": [*controls, _release_control(case, scenario)],
        "measured": stack_json(stack_of(case.ledger)),
        "predicted": stack_json(stack_of(outcome.ledger)),
        "advice": write_blocks(_advice(case, scenario, outcome)),
    }


def _release_control(case: Case, scenario: Scenario) -> dict[str, Any]:
    names = {case.facts.release.name, *(release_of(line).name for line in CURRENT)}
    return {
        "name": "release",
        "label": "etcd release",
        "hint": "Unset flags take the defaults of this release",
        "stops": sorted(names, key=lambda name: [*map(int, name.split("."))]),
        "text": scenario.release,
        "isChoice": True,
    }


def _advice(case: Case, scenario: Scenario, outcome: Outcome) -> Iterator[Block]:
    ledger = outcome.ledger
    text = ["The peak assumes a full raft log, right before a garbage collection."]
    if limit := ledger.limit_bytes:
        fits = ledger.total_bytes - ledger.size(Part.MAPPED_FILE) <= limit
        text.append(
            "Not counting the mapped backend, which the kernel can reclaim, the "
            f"peak {'fits' if fits else 'exceeds'} the current limit of {size(limit)} "
            "(the vertical line)."
        )
    yield Paragraph(" ".join([*text, *outcome.notes]))
    if scenario == present_scenario(case):
        # The user has changed no value, so print no memory limit here. The diagnosis
        # already shows one, which is based on more evidence.
        yield Paragraph(
            "Move a slider, or enter a value, to see that scenario's limit."
        )
        return
    yield Paragraph(" ".join(_limit_advice(case, scenario, outcome)))
    reasons = list(_reasons_for_lower_limit(outcome))
    if reasons and not _why_no_limit(case, scenario, outcome):
        yield Paragraph(" ".join(["The limit is below the predicted peak.", *reasons]))
    yield from step_blocks(outcome.steps)


def _why_no_limit(case: Case, scenario: Scenario, outcome: Outcome) -> str:
    """Return the missing fact that makes the scenario's memory limit unknown, if any.

    The measured writes matter only if the user left the value size unchanged.
    """
    is_measured = scenario.value_bytes == present_scenario(case).value_bytes
    return (
        unbounded_files(case)
        or unknown_values(case)
        or is_measured * unknown_writes(case)
        or outcome.limit.lacks_write_rate * f"{WRITE_RATE}; enter it above"
    )


def _limit_advice(case: Case, scenario: Scenario, outcome: Outcome) -> Iterator[str]:
    """Yield the sentences that state the scenario's limit and when it is safe."""
    if reason := _why_no_limit(case, scenario, outcome):
        yield withheld_note(reason)
        return
    # A restart resets the peak, but earlier samples still show it.
    sampled = (sample.series.get(RESIDENT, 0) for sample in case.evidence.metrics)
    seen = max(case.ledger.peak_bytes or 0, case.ledger.total_bytes, *sampled)
    if seen > outcome.limit.limit_bytes:
        yield (
            "Do not lower the memory limit yet: the member has already used "
            f"{size(seen)}, which exceeds the limit for this scenario."
        )
    verdict = limit_verdict(outcome.limit, listing_clients=scenario.list_count)
    yield f"In this scenario only, {verdict[0].lower()}{verdict[1:]}"
    yield "That includes the full raft log, whichever value you changed."
    yield (
        "It is a prediction, and omits the restart that applies the settings. Lower "
        "the limit only after a new diagnosis under the usual load."
    )


def _reasons_for_lower_limit(outcome: Outcome) -> Iterator[str]:
    """Yield why the recommended memory limit can be below the predicted peak RSS.

    The peak is predicted without memory pressure, so a lower limit can still be safe.
    Nothing is yielded if the limit covers the peak.
    """
    ledger, limit = outcome.ledger, outcome.limit
    if ledger.total_bytes <= limit.limit_bytes:
        return
    mapped, excess = (
        ledger.size(Part.MAPPED_FILE),
        ledger.total_bytes - limit.limit_bytes,
    )
    if excess > mapped:
        yield (
            "It is safe only with that GOMEMLIMIT, which makes Go collect garbage "
            f"earlier; without it, set {limit.without_go_limit_bytes // MIB} MiB."
        )
    if 4 * mapped >= excess:
        yield (
            f"The peak includes {size(mapped)} of backend, which the kernel "
            "reclaims before an OOM kill. Reads then go to disk; to avoid that, add "
            "this size to the limit."
        )
