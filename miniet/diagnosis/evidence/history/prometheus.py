"""Reads the history of etcd members from Prometheus' HTTP API.

A period of any length is read in `STEPS` steps, far below the API's limit of 11,000.
Steps would miss a short spike, so the highest peaks and the latest restarts are located
in the raw samples, and every scrape around them is read as well.
"""

import json
import math
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise, product

from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.common.units import utc
from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.errors import EvidenceError, LimitError
from miniet.diagnosis.evidence.history import query_range
from miniet.diagnosis.evidence.history.api import Api, RejectedError
from miniet.diagnosis.evidence.history.query_range import (
    LabelPairs,
    Labels,
    Row,
    Target,
    samples_of,
)
from miniet.diagnosis.evidence.model import Evidence
from miniet.diagnosis.evidence.series import RESIDENT, time_of
from miniet.probe.metrics import STARTED, MetricSample

STEPS = 400
TARGETS_MAX = 50
_FAILED_TARGETS_MAX = 3
_PEAKS, _RESTARTS = 3, 5
_SCRAPES_BEFORE, _SCRAPES_AFTER = 40, 10
_STEP_S_MIN = 0.1
_SIGNS = ("etcd_server_has_leader", "etcd_mvcc_db_total_size_in_bytes")
"""Metrics that identify a scrape target as an etcd; either one is enough."""
_QUOTED = r""""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`"""
_MATCHER = re.compile(
    rf"\s*([\w./-]+|{_QUOTED})\s*(=~|!~|!=|=)\s*"
    rf"""(?:({_QUOTED})|([^\s,="'`~]+))\s*(?:,|$)"""
)
"""A label, an operator, and a value with or without quotes."""


@dataclass(frozen=True, slots=True)
class Prometheus:
    """A period in a Prometheus server, as a source of evidence."""

    url: str = field(repr=False)
    """May contain a user and password for basic authentication."""
    since_s: float = 86400
    """Length of the period in seconds, counted back from `until_s`."""
    until_s: float | None = None
    """End of the period in seconds since 1970; None: now."""
    selector: str = ""
    """Label matchers, such as `job="etcd"`; empty for every etcd."""
    token: str = field(default="", repr=False)
    """A bearer token."""
    tls: Credentials = NO_CREDENTIALS
    headers: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)
    """Additional HTTP headers, such as `X-Scope-OrgID`."""


def read_prometheus(
    source: Prometheus, on_progress: Callable[[int, int], None]
) -> list[Evidence]:
    """Query Prometheus, and return partial evidence for each etcd member.

    Raises:
        EvidenceError: a query fails, or finds no etcd or too many.
    """
    api = Api(source.url, source.token, source.headers, source.tls)
    end_s = source.until_s or time.time()
    if not (source.since_s > 0 and 1 < end_s < series.TIME_S_MAX):
        raise EvidenceError(
            "the period is empty or out of range; check --since and --until"
        )
    start_s = max(1, end_s - source.since_s)
    keys = _find_targets(api, _parse_selector(source.selector), start_s, end_s)
    if len(keys) > TARGETS_MAX:
        raise LimitError(
            f"{api.url}: more than {TARGETS_MAX} etcd targets; choose with --selector, "
            f"as in '{_matchers(dict(keys[0]))}'"
        )
    targets, errors = [], []
    for done, key in enumerate(keys):
        on_progress(done, len(keys))
        label = _matchers(dict(key))
        try:
            target = _TargetReader(api, dict(key)).read(start_s, end_s)
        except EvidenceError as error:
            errors.append(error)
            api.notes.append(f"Skipped the target {label}: {error}.")
            if len(errors) == _FAILED_TARGETS_MAX:
                raise
            continue
        if target and target.is_member:
            targets.append(target)
        elif target:
            api.notes.append(f"Skipped the target {label}: it is not an etcd member.")
    if errors and not targets:
        raise errors[0]
    if not targets:
        missing = f"{RESIDENT} of an etcd" if keys else " or ".join(_SIGNS)
        raise EvidenceError(
            f"{api.url}: found no {missing} from {utc(start_s)} to {utc(end_s)}; check "
            "--selector, --since and the scrape configuration"
        )
    parts = query_range.member_parts(targets, api.url)
    return [part.with_notes(*api.notes) for part in parts]


def _find_targets(
    api: Api, matchers: str, start_s: float, end_s: float
) -> list[LabelPairs]:
    found: list[Labels] = []
    for sign in _SIGNS:
        selector = f"{sign}{{{matchers}}}"
        try:
            match = {"match[]": selector}
            found += api.get("series", start=start_s, end=end_s, **match)["data"] or ()
        except RejectedError:  # a managed service may limit the period of `series`
            query = f"last_over_time({selector}[{math.ceil(end_s - start_s)}s])"
            found += (row.labels for row in api.rows("query", query=query, time=end_s))
    return sorted(set(map(query_range.target_of, found)))


def _parse_selector(text: str) -> str:
    """Convert --selector to PromQL. Quotes are optional, since shells remove them."""
    rest, matchers = text.strip().removeprefix("{").removesuffix("}").strip(), []
    while rest:
        found = _MATCHER.match(rest)
        if found is None:
            raise EvidenceError(
                f"{text!r} is not a list of label matchers; check --selector, as in "
                """'job="etcd",pod=~"etcd-.*"'"""
            )
        label, operator, quoted, bare = found.groups()
        label = label if label[0] in "\"'`" else _label(label)
        matchers.append(label + operator + (quoted or json.dumps(bare)))
        rest = rest[found.end() :]
    return ",".join(matchers)


@dataclass(frozen=True, slots=True)
class _Grid:
    """The evaluation times of a range query: multiples of the step, up to `end_s`.

    The times are aligned here because several Prometheus-compatible servers would
    otherwise round them down themselves, and so drop the newest samples.
    """

    end_s: float
    step_ms: int
    count: int

    @property
    def parameters(self) -> dict[str, str]:
        end_ms = math.floor(1000 * self.end_s) // self.step_ms * self.step_ms
        return {
            "start": f"{max(end_ms - self.count * self.step_ms, 0) / 1000:.3f}",
            "end": f"{end_ms / 1000:.3f}",
            "step": f"{self.step_ms}ms",
        }


class _TargetReader:
    def __init__(self, api: Api, labels: Labels) -> None:
        self._api = api
        self._labels = labels
        self._matchers = _matchers(labels)

    def read(self, start_s: float, end_s: float) -> Target | None:
        step_s = max(_STEP_S_MIN, (end_s - start_s) / STEPS)
        grid = _Grid(end_s, round(1000 * step_s), round((end_s - start_s) / step_s))
        highs = self._highest(f"max_over_time(%s[{grid.step_ms}ms])", grid)
        # The range query's last step ends before the period does, so read the newest
        # raw samples separately.
        newest = self._raw([RESIDENT, "up"], end_s, step_s)
        sizes = [n for row in newest if row.name != "up" for n in row.values.values()]
        if sizes:
            highs[end_s] = max(sizes)
        if not highs:
            return None
        # If the target has data for less than half of the period, read it again at a
        # finer resolution. The new period covers only the data and the failed scrapes
        # just after it.
        first_s, last_s = min(highs) - step_s, min(end_s, max(highs) + step_s + 120)
        if last_s - first_s < (end_s - start_s) / 2 and step_s > _STEP_S_MIN:
            return self.read(max(start_s, first_s), last_s)
        steps = self._samples(grid)
        samples = {time_of(sample): sample for sample in steps}
        for around in self._close_ups(steps, highs, step_s, end_s):
            samples |= {time_of(sample): sample for sample in self._samples(around)}
        inside = [samples[at] for at in sorted(samples) if start_s <= at <= end_s]
        if not inside:
            return None
        ups = self._range(f"up{{{self._matchers}}}", grid)
        history = query_range.history_of(inside, [*ups, *newest])
        most_s = series.GAP_STEPS * max(step_s, series.step_of(steps))
        history = replace(history, gaps=series.gaps_in(inside, most_s))
        return Target(self._labels, inside, history)

    def _close_ups(
        self,
        steps: Sequence[MetricSample],
        highs: dict[float, float],
        step_s: float,
        until_s: float,
    ) -> Iterator[_Grid]:
        """Yield fine-grained query times around RSS peaks, restarts and the end."""
        restarts = [a for a, b in pairwise(steps) if series.has_restarted(a, b)]
        # Rank peaks by their rise since the previous step, not by height. Otherwise a
        # later leak that grows higher would hide a short spike.
        rises = {b: highs[b] - highs[a] for a, b in pairwise(sorted(highs))}
        peaks = sorted(rises, key=rises.__getitem__)[1 - _PEAKS :]
        peaks.append(max(highs, key=highs.__getitem__))
        ends = [min(time_of(a) + 2 * step_s, until_s) for a in restarts[-_RESTARTS:]]
        centers: dict[float, float] = {}
        for end_s in {*peaks, *ends, max(highs)}:
            raw = samples_of(self._raw([RESIDENT, STARTED], end_s, 2 * step_s))
            if len(raw) < 2:
                continue  # the coarse steps already include every scrape
            found = [a for a, b in pairwise(raw) if series.has_restarted(a, b)]
            found = found[:1] + found[-1:]
            if end_s in peaks:
                found.append(max(raw, key=lambda each: each.series.get(RESIDENT, 0)))
            if not found or end_s == max(highs):
                found.append(raw[-1])
            centers |= dict.fromkeys(map(time_of, found), series.step_of(raw))
        for center_s, interval_s in centers.items():
            # Use two steps per scrape interval, so that jitter cannot hide a scrape.
            yield _Grid(
                center_s + (_SCRAPES_AFTER + 1) * interval_s,
                math.ceil(500 * interval_s),
                2 * (_SCRAPES_BEFORE + _SCRAPES_AFTER + 1),
            )

    def _raw(self, names: Sequence[str], end_s: float, length_s: float) -> list[Row]:
        """Read every sample of some metrics in the period that ends at `end_s`."""
        selector = f"{{{self._matchers}}}[{math.ceil(1000 * length_s) + 1}ms]"
        return [
            row
            for name in names
            for row in self._rows("query", query=name + selector, time=end_s)
        ]

    def _samples(self, grid: _Grid) -> list[MetricSample]:
        """Query all metrics at the times of `grid`; return one sample per scrape.

        Prometheus returns the latest scrape at each of those times, so a scrape may
        appear repeatedly. Each sample gets the time of its scrape, not the time of the
        query step.
        """
        methods = f'grpc_method=~"{"|".join(series.METHODS)}",{self._matchers}'
        calls = sorted({*series.CALL_METRICS} - {series.HANDLED})
        rows = self._select(series.METRICS, self._matchers, grid)
        rows += self._select(calls, methods, grid)
        rows += self._range(f"{series.HANDLED}{{{methods}}} > 0", grid)
        if "pod" in self._labels:
            pod = {key: self._labels.get(key, "") for key in query_range.POD_LABELS}
            rows += self._select([*query_range.CONTAINER_METRICS], _matchers(pod), grid)
        scraped = self._highest("timestamp(%s)", grid)
        by_scrape = {scraped.get(time_of(each)): each for each in samples_of(rows)}
        return [replace(each, time_s=at) for at, each in by_scrape.items() if at]

    def _highest(self, function: str, grid: _Grid) -> dict[float, float]:
        """Apply a function to the RSS; return its highest result at each time."""

        def query(*more: str) -> list[Row]:
            matchers = ",".join(filter(None, (self._matchers, *more)))
            return self._range(function % f"{RESIDENT}{{{matchers}}}", grid)

        try:
            rows = query()
        except RejectedError:
            # Prometheus rejects the query if two series differ only in their type or
            # unit, as after it began to add these labels. Query each kind separately.
            types = '__type__=""', '__type__!=""'
            units = '__unit__=""', '__unit__!=""'
            rows = [row for kind in product(types, units) for row in query(*kind)]
        return dict(sorted(pair for row in rows for pair in row.values.items()))

    def _range(self, query: str, grid: _Grid) -> list[Row]:
        return self._rows("query_range", query=query, **grid.parameters)

    def _select(self, names: Sequence[str], matchers: str, grid: _Grid) -> list[Row]:
        return self._own(self._api.select(names, matchers, grid.parameters))

    def _rows(self, path: str, **parameters: str | float) -> list[Row]:
        return self._own(self._api.rows(path, **parameters))

    def _own(self, rows: list[Row]) -> list[Row]:
        # Keep only this target's rows. The matchers also select any target with a
        # superset of its labels.
        return [
            row
            for row in query_range.joined(rows)
            if dict(query_range.target_of(row.labels)) == self._labels
            or row.name in (*query_range.CONTAINER_METRICS, "kubernetes_build_info")
        ]


def _matchers(labels: Labels) -> str:
    return ",".join(f"{_label(key)}={_quoted(text)}" for key, text in labels.items())


def _label(name: str) -> str:
    """Quote a label name if needed, as Prometheus 3 allows for `k8s.pod.name`."""
    return name if name.isascii() and name.isidentifier() else _quoted(name)


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
