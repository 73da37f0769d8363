"""Parses saved `/metrics` scrapes: complete, filtered with grep, or concatenated."""

import re
from collections.abc import Collection
from dataclasses import replace

from miniet.diagnosis.evidence.errors import ForeignError
from miniet.diagnosis.evidence.history.query_range import target_of
from miniet.diagnosis.evidence.model import Evidence, Kind
from miniet.diagnosis.evidence.series import RESIDENT, identity_of, is_of_member
from miniet.probe.metrics import MetricSample, parse_series

_SERIES = re.compile(
    r"([a-z]+_[\w:]+(?:\{.*\})?)\s+([-+]?(?:[\d.]+(?:[eE][-+]?\d+)?|Inf)|NaN)"
    r"(?:\s+(\d{13}))?"
)
_SCRAPED = re.compile(r"# scraped at (\d{10}(?:\.\d+)?) *$", re.MULTILINE)
"""Matches the timestamp line that the collector script puts first in a saved scrape."""
_LABEL = re.compile(r'[{,] ?(\w+)="((?:[^"\\]|\\.)*)"')
_RESERVED = re.compile(r'(?<=[{,]) ?__\w*="(?:[^"\\]|\\.)*",?')
"""Matches a label such as `__type__`, which the parser of the text format rejects."""
_OF_ETCD = (
    "etcd_server_",
    "etcd_debugging_",
    "etcd_mvcc_",
    "etcd_network_",
    "etcd_disk_",
)
_OF_SERVER = ("etcd_server_", "etcd_mvcc_", "etcd_debugging_mvcc_", "etcd_network_")
_OF_RUNTIME = ("go_", "process_", "grpc_")
_WHOLE = re.compile(r"(?!.*seconds).*_(?:bytes|total|revision|index)(?:_total)?")
"""Names of the metrics whose values are always integers."""
_FLOORS = (
    (re.compile(r"process_(?:resident|virtual)_memory_bytes"), 1 << 20),
    (
        re.compile(r"go_memstats_(?:(?:heap_)?(?:alloc|sys|inuse)|next_gc)_bytes"),
        1 << 19,
    ),
    (re.compile(r".*(?:db_total_size\w*|quota_backend|gomemlimit)_bytes"), 4096),
    (re.compile(r"\w+_(?:start|gc)_time_seconds"), 10**9),
)
"""The lowest plausible value of each metric, other than 0 for none. A lower value
indicates a truncated line."""


def parse_scrapes(text: str, name: str) -> list[Evidence]:
    """Return one part per scrape in `text`.

    Raises:
        ForeignError: the metrics are those of another program.
    """
    by_target: dict[tuple[str, ...], list[dict[str, re.Match[str]]]] = {}
    names = _target_labels(text)
    invalid = []
    truncated = []
    last_line = text.rstrip().rpartition("\n")[2].strip()
    for line in map(str.strip, text.splitlines()):
        found = _SERIES.fullmatch(line)
        if found and line == last_line and _is_truncated(found):
            truncated.append(
                f"{name}: skipped the last line, {line[:80]!r}, because its value "
                "looks truncated. Save the whole scrape again."
            )
        elif found:
            labels = dict(_LABEL.findall(line)) if "instance=" in line else {}
            target = tuple(labels.get(each, "") for each in names)
            scrapes = by_target.setdefault(target, [{}])
            if _starts_next(scrapes[-1], found):
                scrapes.append({})
            scrapes[-1][found[1]] = found
        elif line.startswith(_OF_ETCD + _OF_RUNTIME):
            invalid.append(line)
    dated = _SCRAPED.match(text.lstrip())
    is_single = sum(map(len, by_target.values())) == 1
    time_s = float(dated[1]) if dated and is_single else None
    parts = [
        _part(list(rows.values()), name, target[0], time_s)
        for target, scrapes in by_target.items()
        for rows in scrapes
        if _is_of_etcd(rows)
    ]
    is_scrape = bool(parts or (by_target and "# TYPE " in text))
    parts = [part for part in parts if is_of_member(part.metrics[0])]
    if is_scrape and not parts:
        raise ForeignError(
            f"{name}: these metrics are not etcd's, but those of another program or of "
            "a proxy; scrape an etcd member"
        )
    if invalid:
        note = (
            f"{name}: skipped invalid metric lines ({len(invalid):,}), starting with "
            f"{invalid[0][:80]!r}."
        )
        parts = [part.with_notes(note) for part in parts]
    return [part.with_notes(*truncated) for part in parts]


def _target_labels(text: str) -> list[str]:
    """Return "instance", and the labels that tell apart targets with the same instance.

    In the output of `/federate`, two targets can share an `instance` and differ in a
    label such as `job`. Each target has one series of `process_resident_memory_bytes`,
    so comparing the labels of those series shows which labels differ.
    """
    first: dict[str | None, set[tuple[str, str]]] = {}
    names: set[str] = set()
    for series in re.findall(rf"{RESIDENT}\{{.*\}}", text):
        labels = dict(_LABEL.findall(series))
        own = set(target_of(labels))
        names.update(dict(own ^ first.setdefault(labels.get("instance"), own)))
    return ["instance", *sorted(names)]


def _is_of_etcd(names: Collection[str]) -> bool:
    """Return whether a scrape with these metric names can be etcd's.

    This excludes programs such as dockerd, which use only etcd's WAL and snapshot
    packages.
    """
    return any(name.startswith(_OF_SERVER) for name in names) or all(
        name.startswith(_OF_ETCD + _OF_RUNTIME) for name in names
    )


def _is_truncated(row: re.Match[str]) -> bool:
    """Return whether a metric's value must be the truncated start of a longer one.

    Go prints 72,207,360 as `7.220736e+07`, and most prefixes of that are numbers, too.
    """
    metric, text, timestamp = row[1].partition("{")[0], row[2], row[3]
    if timestamp or not re.fullmatch(r"\d+\.?\d*(?:e[-+]\d)?", text):
        return False
    value = float(text)
    is_mantissa = 1 < value < 10 and not value.is_integer()
    return (
        text.endswith((".", "e+0"))
        or (is_mantissa and bool(_WHOLE.fullmatch(metric)))
        or any(0 < value < low and names.fullmatch(metric) for names, low in _FLOORS)
    )


def _starts_next(rows: dict[str, re.Match[str]], row: re.Match[str]) -> bool:
    """Return whether `row` starts a new scrape after `rows`.

    It does if the first metric recurs, or if a series recurs with another value.
    """
    if not rows:
        return False
    series = next(iter(rows)), next(reversed(rows)), row[1]
    first, last, own = (each.partition("{")[0] for each in series)
    return own == first != last or rows.get(row[1], row)[2] != row[2]


def _part(
    rows: list[re.Match[str]], name: str, instance: str, time_s: float | None
) -> Evidence:
    # After a change of metadata, federation lists the old series too. The newest wins.
    rows = sorted(rows, key=lambda row: row[3] or "")
    text = _RESERVED.sub("", "".join(f"{row[1]} {row[2]}\n" for row in rows))
    sample = MetricSample(
        series=parse_series(text),
        time_s=int(rows[-1][3]) / 1000 if rows[-1][3] else time_s,
        origin=name,
    )
    part = Evidence.part(Kind.METRICS, name, sample.time_s)
    return replace(part, identity=identity_of(sample, instance), metrics=(sample,))
