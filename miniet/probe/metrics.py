"""Prometheus metrics: one timed sample of all series, and lookups by name."""

import json
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Self

from prometheus_client.parser import text_string_to_metric_families

from miniet.client.errors import ClientError

STARTED = "process_start_time_seconds"
COLLECTED = "go_memstats_last_gc_time_seconds"
"""The time of the last GC stands in for the time of a saved scrape that has no
timestamp. It is close enough, because Go runs a GC at least every two minutes."""
START_JITTER_S = 1.5
"""Seconds by which the reported start time of one process can vary. It derives from the
boot time, which is rounded to seconds."""
_LABEL = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*")')


@dataclass(frozen=True, kw_only=True)
class MetricSample:
    """The series of one scrape, without histogram buckets."""

    series: Mapping[str, int | float]  # with `int`, loading keeps whole numbers
    """Values by series, named as by `series_name`."""
    time_s: float | None = None
    """Unix time of the scrape; None for a saved scrape without a timestamp. The file's
    date is not used, because it is often the date of a copy."""
    origin: str = ""

    @classmethod
    def parse(cls, text: str, time_s: float | None = None) -> Self:
        """Parse a scrape.

        Raises:
            ClientError: `text` is not in Prometheus' text format.
        """
        try:
            return cls(series=parse_series(text), time_s=time_s)
        except ValueError as error:
            raise ClientError(f"/metrics cannot be parsed: {error}") from None

    def get(self, *names: str, **labels: str) -> float | None:
        """Add up the series that have `labels`; None if the metric does not exist.

        Args:
            names: the metric's current name, then its names in older releases.
        """
        for name in names:
            if rows := self._by_name.get(name):
                return sum(n for own, n in rows if labels.items() <= own.items())
        return None

    def integer(self, *names: str) -> int | None:
        """Like `get`, for a metric that counts something."""
        value = self.get(*names)
        return None if value is None else int(value)

    def by_label(self, name: str, label: str) -> dict[str, float]:
        """Add up a metric's series for each value of a label."""
        sums: dict[str, float] = {}
        for labels, value in self._by_name.get(name, ()):
            if label in labels:
                sums[labels[label]] = sums.get(labels[label], 0.0) + value
        return sums

    def label(self, name: str, label: str) -> str:
        """Return the value of `label` in a metric's last series; empty if none."""
        return next(reversed(self.by_label(name, label)), "")

    def is_same_process(self, other: MetricSample) -> bool:
        """Return False if the start times show a restart between two samples."""
        own, theirs = self.get(STARTED), other.get(STARTED)
        return own is None or theirs is None or abs(own - theirs) < START_JITTER_S

    @cached_property
    def _by_name(self) -> dict[str, list[tuple[dict[str, str], float]]]:
        index: dict[str, list[tuple[dict[str, str], float]]] = {}
        for series, value in self.series.items():
            name, labels = split_series(series)
            index.setdefault(name, []).append((labels, value))
        return index


def series_name(name: str, labels: Mapping[str, str]) -> str:
    """Return `name{label="value",...}` with sorted labels, or `name` without any."""
    pairs = ",".join(f"{key}={json.dumps(labels[key])}" for key in sorted(labels))
    return f"{name}{{{pairs}}}" if pairs else name


@lru_cache(maxsize=1024)
def split_series(series: str) -> tuple[str, dict[str, str]]:
    """Split a series into name and labels.

    The labels are cached: do not modify them.
    """
    name, _, rest = series.partition("{")
    return name, {key: json.loads(text) for key, text in _LABEL.findall(rest)}


def parse_series(text: str) -> dict[str, float]:
    """Parse Prometheus' text format.

    Raises:
        ValueError: `text` has another format.
    """
    # Strip the comments. With TYPE comments, the parser would rename counters that lack
    # `_total`.
    text = re.sub(r"(?m)^#.*", "", text)
    return {
        series_name(sample.name, sample.labels): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if math.isfinite(sample.value)
        and "le" not in sample.labels
        # Drop zero counters for gRPC errors. There is one per method and code, which
        # makes up half of a scrape.
        and (sample.value or sample.labels.get("grpc_code", "OK") == "OK")
    }
