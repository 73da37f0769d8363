"""Parses the matrix that Prometheus' `query_range` returns, live or saved."""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from operator import itemgetter
from typing import Any

from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.deployment import of_labels
from miniet.diagnosis.evidence.model import Evidence, Gap, History
from miniet.diagnosis.evidence.series import RESIDENT, time_of
from miniet.probe.metrics import MetricSample

Labels = Mapping[str, str]
LabelPairs = tuple[tuple[str, str], ...]
CONTAINER_METRICS = {
    "container_spec_memory_limit_bytes": series.LIMIT,
    "container_memory_working_set_bytes": series.WORKING_SET,
    "container_memory_usage_bytes": series.USAGE,
    "container_memory_rss": series.CONTAINER_RSS,
    "kube_pod_container_resource_limits": series.LIMIT,
    "kube_pod_container_status_last_terminated_reason": series.AFTER_OOM_KILL,
}
"""Maps metrics of cAdvisor and kube-state-metrics to miniet's series names."""
POD_LABELS = ("cluster", "namespace", "pod")
_CONTAINER_LABELS = {"resource": "memory", "reason": "OOMKilled"}
_OWN_LABELS = {
    "__name__", "grpc_code", "grpc_method", "grpc_service", "grpc_type", "server_id",
    "server_version", "version", "op", "success", "action", "To", "From", "Local",
    "Remote", "alarm_type",
}  # fmt: skip
"""Labels that etcd sets. All others, except metadata, name the scrape target."""


@dataclass(frozen=True, slots=True)
class Row:
    """One series of a response."""

    labels: Labels
    values: Mapping[float, float]
    """Values by Unix time in seconds."""

    @property
    def name(self) -> str:
        """The metric's name; empty for the result of a PromQL function."""
        return self.labels.get("__name__", "")


@dataclass(frozen=True, slots=True)
class Target:
    """The samples of one scrape target."""

    labels: Labels
    samples: Sequence[MetricSample]
    history: History

    @property
    def is_member(self) -> bool:
        """False for a proxy, or another program that exports etcd's metrics."""
        return any(map(series.is_of_member, self.samples))


def is_response(document: Mapping[str, Any]) -> bool:
    """Return whether a JSON object is a response of Prometheus' query API."""
    data = document.get("data", document)
    return "errorType" in document or (isinstance(data, dict) and "resultType" in data)


def rows_of(document: Mapping[str, Any]) -> list[Row]:
    """Return the series of a response, without NaN and infinite values.

    Raises:
        ValueError: the response is an error, or is invalid.
    """
    if "errorType" in document:
        raise ValueError(f"the Prometheus query failed: {document.get('error')}")
    try:
        rows = [
            Row(
                {key: str(text) for key, text in row["metric"].items()},
                {
                    float(time_s): value
                    for time_s, text in (
                        [row["value"]] if "value" in row else row.get("values", ())
                    )
                    if math.isfinite(value := float(text))
                },
            )
            for row in document.get("data", document)["result"]
        ]
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        raise ValueError(f"invalid Prometheus query result ({error!r})") from None
    if not all(0 < time_s < series.TIME_S_MAX for row in rows for time_s in row.values):
        raise ValueError("timestamps must be seconds since 1970")
    return [row for row in rows if row.values]


def _without_metadata(labels: Labels) -> Labels:
    """Drop the labels with Prometheus' reserved prefix, such as `__type__`.

    Keep the two that identify a series: its name, and its tenant in Mimir or Cortex.
    """
    return {
        key: text
        for key, text in labels.items()
        if not key.startswith("__") or key in ("__name__", "__tenant_id__")
    }


def target_of(labels: Labels) -> LabelPairs:
    """Return the labels that name the scrape target of a series."""
    pairs = _without_metadata(labels).items()
    return tuple(sorted(pair for pair in pairs if pair[0] not in _OWN_LABELS))


def joined(rows: Iterable[Row]) -> list[Row]:
    """Return one row for each series, without its metadata.

    A series has several rows if it was saved in parts, or if its metadata changed.
    """
    found = defaultdict(list)
    for row in rows:
        found[frozenset(_without_metadata(row.labels).items())].append(row)
    return [Row(dict(labels), _current_values(own)) for labels, own in found.items()]


def _current_values(rows: Sequence[Row]) -> dict[float, float]:
    """Return a series' values by timestamp, from `rows` that may overlap in time."""
    if all(row.labels == rows[0].labels for row in rows):
        return {at: value for row in rows for at, value in row.values.items()}
    # For minutes after a change of metadata, Prometheus repeats the old row's last
    # value. So the value that changed last wins, or else the row with more labels.
    runs = []
    for row in rows:
        for _, equal in groupby(sorted(row.values.items()), itemgetter(1)):
            run = list(equal)
            runs.append((run[0][0], len(row.labels), run))
    return {at: value for *_, run in sorted(runs) for at, value in run}


def samples_of(rows: Iterable[Row]) -> list[MetricSample]:
    """Turn the rows of one target and its container into samples, oldest first."""
    steps: dict[float, dict[str, float]] = defaultdict(dict)
    container = []
    for row in rows:
        if name := series.kept_name(row.name, row.labels):
            for time_s, value in row.values.items():
                step = steps[time_s]
                step[name] = step.get(name, 0.0) + value
        elif _is_of_container(row):
            container.append(row)
    # After a restart, the old container's series lingers for minutes. Apply the oldest
    # series first, so that the new container's values win.
    for row in sorted(container, key=lambda row: min(row.values)):
        for time_s in row.values.keys() & steps.keys():
            if row.values[time_s]:
                steps[time_s][CONTAINER_METRICS[row.name]] = row.values[time_s]
    times = [time_s for time_s, step in steps.items() if RESIDENT in step] or steps
    return [MetricSample(series=steps[at], time_s=at) for at in sorted(times)]


def _is_of_container(row: Row) -> bool:
    """Return whether a row is a memory metric of the `etcd` container itself.

    This excludes sidecars, and the pod's own cgroup, which has no container label.
    """
    get = row.labels.get
    return (
        row.name in CONTAINER_METRICS
        and get("container", get("container_name")) == "etcd"
        and all(get(key, text) == text for key, text in _CONTAINER_LABELS.items())
    )


def history_of(samples: Sequence[MetricSample], rows: Iterable[Row]) -> History:
    """Find the gaps in evenly spaced samples, and any failed scrapes after them."""
    ups = (pair for row in rows if row.name == "up" for pair in row.values.items())
    failed = [at for at, is_up in ups if not is_up and at > time_of(samples[-1])]
    return History(gaps=series.gaps_in(samples), down_s=max(failed, default=None))


def parse_responses(documents: Iterable[Any], name: str) -> list[Evidence]:
    """Return partial evidence for each etcd member in saved query responses.

    Raises:
        ValueError: a response is invalid, or none has metrics that the doctor reads.
    """
    rows = joined(row for document in documents for row in rows_of(document))
    groups = defaultdict(list)
    for row in rows:
        groups[target_of(row.labels)].append(row)
    containers = [row for row in rows if row.name in CONTAINER_METRICS]
    targets = []
    for key, own in groups.items():
        labels = dict(key)
        pod = [row for row in containers if _is_same(row.labels, labels, POD_LABELS)]
        if samples := samples_of([*own, *pod]):
            targets.append(Target(labels, samples, history_of(samples, own)))
    targets = [target for target in targets if target.is_member]
    if not targets:
        raise ValueError(
            f"the query result has no etcd metrics; query {RESIDENT} and the etcd_* "
            "and go_* metrics, without functions or aggregation, for a period with data"
        )
    return member_parts(
        [t for t in targets if any("etcd_" in key for key in t.samples[-1].series)]
        or [t for t in targets if "etcd" in " ".join(t.labels.values())]
        or targets,
        name,
    )


def member_parts(targets: Sequence[Target], name: str) -> list[Evidence]:
    """Return partial evidence for each member, joining the targets of one member.

    A member has several targets if it moved, or if it is scraped twice.
    """
    members: list[Target] = []
    for new in sorted(targets, key=lambda target: time_of(target.samples[0])):
        for index, old in enumerate(members):
            if _is_same_member(old, new):
                members[index] = _continued(old, new)
                break
        else:
            members.append(new)
    names = [each.labels.get("instance", "") for each in members]
    if len(set(names)) < len(names):
        names = [",".join(each.labels.values()) for each in members]
    by_name = sorted(zip(names, members, strict=True), key=itemgetter(0))
    return [_part(name, each, instance) for instance, each in by_name]


def _part(name: str, target: Target, instance: str) -> Evidence:
    part = series.series_part(name, target.samples, target.history, instance)
    return replace(part, context=of_labels(target.labels, "its Prometheus target"))


def _is_same(one: Labels, other: Labels, keys: Iterable[str]) -> bool:
    return all(one.get(key) == other.get(key) for key in keys)


def _is_same_member(old: Target, new: Target) -> bool:
    """Return whether two scrape targets are the same etcd member.

    Equal member IDs are not enough: all servers with the default peer URL have the same
    ID.
    """
    a, b = old.samples[-1], new.samples[-1]
    member = series.identity_of(a).member_id
    if not member or member != series.identity_of(b).member_id:
        return False
    if time_of(a) < time_of(new.samples[0]):
        return _is_same(old.labels, new.labels, ("cluster", "namespace", "job"))
    return _is_same(old.labels, new.labels, ["instance"]) and a.is_same_process(b)


def _continued(old: Target, new: Target) -> Target:
    end_s = time_of(old.samples[-1])
    later = [sample for sample in new.samples if time_of(sample) > end_s]
    if not later:
        return old
    gaps = (*old.history.gaps, *(g for g in new.history.gaps if g.start_s > end_s))
    if time_of(later[0]) - end_s > series.GAP_STEPS * series.step_of(old.samples):
        gaps += (Gap(end_s, time_of(later[0])),)
    return Target(new.labels, [*old.samples, *later], replace(new.history, gaps=gaps))
