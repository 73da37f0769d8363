"""Parses saved `/metrics` scrapes: whole, filtered with grep, or several in a row."""

import re
from dataclasses import replace

from miniet.evidence.metrics import MetricSample, parse_series
from miniet.evidence.model import Evidence, Kind
from miniet.evidence.series import identity_of

_SERIES = re.compile(
    r"([a-z]+_[\w:]+(?:\{.*\})?)\s+([-+]?(?:[\d.]+(?:[eE][-+]?\d+)?|Inf)|NaN)"
    r"(?:\s+(\d{13}))?"
)
_INSTANCE = re.compile(r'[{,] ?instance="([^"]*)"')
_OF_ETCD = (
    "etcd_server_",
    "etcd_debugging_",
    "etcd_mvcc_",
    "etcd_network_",
    "etcd_disk_",
)
_OF_RUNTIME = ("go_", "process_", "grpc_")


def parse_scrapes(text: str, name: str) -> list[Evidence]:
    """Return one part per scrape in `text`.

    Raises:
        ValueError: the metrics are those of another program.
    """
    by_instance: dict[str, list[dict[str, re.Match[str]]]] = {}
    invalid = []
    for line in map(str.strip, text.splitlines()):
        if found := _SERIES.fullmatch(line):
            instance = _INSTANCE.search(line)
            scrapes = by_instance.setdefault(instance[1] if instance else "", [{}])
            if _starts_next(scrapes[-1], found):
                scrapes.append({})
            scrapes[-1][found[1]] = found
        elif line.startswith(_OF_ETCD + _OF_RUNTIME):
            invalid.append(line)
    parts = [
        _part(list(rows.values()), name, instance)
        for instance, scrapes in by_instance.items()
        for rows in scrapes
        if any(series.startswith(_OF_ETCD) for series in rows)
        or all(series.startswith(_OF_RUNTIME) for series in rows)
    ]
    if by_instance and not parts and "# TYPE " in text:
        raise ValueError("these metrics are not etcd's; scrape an etcd member")
    if invalid:
        note = (
            f"{name}: skipped invalid metric lines ({len(invalid):,}), starting with "
            f"{invalid[0][:80]!r}."
        )
        parts = [part.with_notes(note) for part in parts]
    return parts


def _starts_next(rows: dict[str, re.Match[str]], row: re.Match[str]) -> bool:
    """Tell whether the first metric comes again, or a series with another value."""
    if not rows:
        return False
    series = next(iter(rows)), next(reversed(rows)), row[1]
    first, last, own = (each.partition("{")[0] for each in series)
    return own == first != last or rows.get(row[1], row)[2] != row[2]


def _part(rows: list[re.Match[str]], name: str, instance: str) -> Evidence:
    sample = MetricSample(
        series=parse_series("".join(f"{row[1]} {row[2]}\n" for row in rows)),
        time_s=int(rows[0][3]) / 1000 if rows[0][3] else None,
        origin=name,
    )
    part = Evidence.part(Kind.METRICS, name, sample.time_s)
    return replace(part, identity=identity_of(sample, instance), metrics=(sample,))
