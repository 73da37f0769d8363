"""Reads the history of etcd members from Prometheus' HTTP API.

A period of any length is read in `STEPS` steps, far below the API's limit of 11,000.
Steps would miss a short spike, so the highest peaks and the latest restarts are located
in the raw samples, and every scrape around them is read as well.
"""

import json
import math
import re
import time
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from http.client import HTTPException
from itertools import pairwise
from typing import Any
from urllib import request
from urllib.error import HTTPError
from urllib.parse import unquote, urlencode, urlsplit

from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.evidence import series
from miniet.evidence.errors import EvidenceError, LimitError
from miniet.evidence.history import query_range
from miniet.evidence.history.query_range import Labels, Row, Target, samples_of
from miniet.evidence.metrics import STARTED, MetricSample
from miniet.evidence.model import Evidence
from miniet.evidence.series import RESIDENT, time_of
from miniet.units import utc

STEPS = 400
TARGETS_MAX = 50
_PEAKS, _RESTARTS = 3, 5
_SCRAPES_BEFORE, _SCRAPES_AFTER = 40, 10
_STEP_S_MIN = 0.1
_TIMEOUT_S = 120
_RESPONSE_BYTES_MAX = 64 << 20
_SIGNS = ("etcd_server_has_leader", "etcd_mvcc_db_total_size_in_bytes")
"""A target with one of these is an etcd."""
_QUOTED = r""""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`"""
_MATCHER = re.compile(
    rf"""\s*(\w+|{_QUOTED})\s*(=~|!~|!=|=)\s*(?:({_QUOTED})|([^\s,="'`~]+))\s*(?:,|$)"""
)
"""A label, an operator, and a value with or without quotes."""
_HINTS = {
    400: "check --selector",
    401: "pass --prometheus-token-file, or a user and password in the URL",
    403: "check the permissions of the token or user",
    404: "pass the base URL of Prometheus, without /api/v1",
}


@dataclass(frozen=True, slots=True)
class Prometheus:
    """A period in a Prometheus server, as a source of evidence."""

    url: str = field(repr=False)
    """May contain a user and password for basic authentication."""
    since_s: float = 86400
    """Length of the period."""
    until_s: float | None = None
    """End of the period in seconds since 1970; None: now."""
    selector: str = ""
    """Label matchers, such as `job="etcd"`; empty for every etcd."""
    token: str = field(default="", repr=False)
    """A bearer token."""
    tls: Credentials = NO_CREDENTIALS


def read_prometheus(
    source: Prometheus, on_progress: Callable[[int, int], None]
) -> list[Evidence]:
    """Return one part for each member.

    Raises:
        EvidenceError: a query fails, or finds no etcd or too many.
    """
    try:
        api = _Api(source)
    except ValueError:
        raise EvidenceError(
            "the Prometheus URL must be like http://host:9090"
        ) from None
    end_s = source.until_s or time.time()
    if not (source.since_s > 0 and 1 < end_s < series.TIME_S_MAX):
        raise EvidenceError(
            "the period is empty or out of range; check --since and --until"
        )
    start_s = max(1, end_s - source.since_s)
    match = {"match[]": _select(_SIGNS, _parse_selector(source.selector))}
    found = api.get("series", start=start_s, end=end_s, **match)["data"]
    keys = sorted({query_range.target_of(labels) for labels in found})
    if len(keys) > TARGETS_MAX:
        raise LimitError(
            f"{api.url}: more than {TARGETS_MAX} etcd targets; choose with --selector, "
            f"as in '{_matchers(dict(keys[0]))}'"
        )
    targets = []
    for done, key in enumerate(keys):
        on_progress(done, len(keys))
        if target := _TargetReader(api, dict(key)).read(start_s, end_s):
            targets.append(target)
    if not targets:
        missing = f"{RESIDENT} of an etcd" if keys else " or ".join(_SIGNS)
        raise EvidenceError(
            f"{api.url}: found no {missing} from {utc(start_s)} to {utc(end_s)}; check "
            "--selector, --since and the scrape configuration"
        )
    parts = query_range.member_parts(targets, api.url)
    return [part.with_notes(*api.notes) for part in parts]


def _parse_selector(text: str) -> str:
    """Return label matchers in PromQL. Quotes are optional: a shell removes them."""
    rest, matchers = text.strip().removeprefix("{").removesuffix("}").strip(), []
    while rest:
        found = _MATCHER.match(rest)
        if found is None:
            raise EvidenceError(
                f"{text!r} is not a list of label matchers; check --selector, as in "
                """'job="etcd",pod=~"etcd-.*"'"""
            )
        label, operator, quoted, bare = found.groups()
        matchers.append(label + operator + (quoted or json.dumps(bare)))
        rest = rest[found.end() :]
    return ",".join(matchers)


class _NoRedirects(request.HTTPRedirectHandler):
    """A redirect would pass the credentials to another server."""

    def redirect_request(self, *args: Any, **kwargs: Any) -> None:
        return None


class _Api:
    def __init__(self, source: Prometheus) -> None:
        text = source.url.strip()
        is_secure = source.token or source.tls != NO_CREDENTIALS
        scheme = "https" if is_secure else "http"
        url = urlsplit(text if "://" in text else f"{scheme}://{text}")
        if url.scheme not in ("http", "https") or not url.hostname or url.port == 0:
            raise ValueError("not an HTTP URL")
        path = url.path.partition("/api/v1")[0].rstrip("/")
        path = path.removesuffix("/graph").removesuffix("/query")  # the web UI
        self.url = f"{url.scheme}://{url.netloc.rpartition('@')[2]}{path}"
        self.notes: list[str] = []
        self._opener = request.build_opener(
            _NoRedirects, request.HTTPSHandler(context=source.tls.tls())
        )
        if not (source.token.isascii() and source.token.isprintable()):
            raise EvidenceError("the Prometheus token must be one line of ASCII text")
        if source.token:
            self._opener.addheaders.append(("Authorization", f"Bearer {source.token}"))
        elif url.username:
            login = b64encode(unquote(f"{url.username}:{url.password or ''}").encode())
            self._opener.addheaders.append(("Authorization", f"Basic {login.decode()}"))

    def get(self, path: str, **parameters: str | float) -> dict[str, Any]:
        url = f"{self.url}/api/v1/{path}?{urlencode(parameters)}"
        try:
            with self._opener.open(url, timeout=_TIMEOUT_S) as response:
                document = _json(response.read(_RESPONSE_BYTES_MAX))
        except HTTPError as error:
            with error:
                problem = _json(error.read(1 << 16)).get("error", error.reason)
            hint = _HINTS.get(error.code, "check the URL, or try a shorter --since")
            raise EvidenceError(
                f"{self.url}: HTTP {error.code}: {problem}; {hint}"
            ) from None
        except (OSError, HTTPException, UnicodeError) as error:
            raise EvidenceError(
                f"{self.url}: {getattr(error, 'reason', error)}; check the URL and the "
                "--prometheus-* options"
            ) from None
        if document.get("status") != "success" or "data" not in document:
            raise EvidenceError(f"{self.url}: not a Prometheus API; {_HINTS[404]}")
        self.notes += (f"Prometheus warns: {w}" for w in document.get("warnings") or ())
        return document

    def rows(self, path: str, **parameters: str | float) -> list[Row]:
        try:
            return query_range.rows_of(self.get(path, **parameters))
        except ValueError as error:
            raise EvidenceError(f"{self.url}: {error}") from None


@dataclass(frozen=True, slots=True)
class _Grid:
    """The times of a range query. Whole milliseconds make it reach its end."""

    end_s: float
    step_ms: int
    count: int

    @property
    def parameters(self) -> dict[str, str]:
        end_ms = math.ceil(1000 * self.end_s)
        return {
            "start": f"{(end_ms - self.count * self.step_ms) / 1000:.3f}",
            "end": f"{end_ms / 1000:.3f}",
            "step": f"{self.step_ms}ms",
        }


class _TargetReader:
    def __init__(self, api: _Api, labels: Labels) -> None:
        self._api = api
        self._labels = labels
        self._matchers = _matchers(labels)
        self._resident = f"{RESIDENT}{{{self._matchers}}}"

    def read(self, start_s: float, end_s: float) -> Target | None:
        step_s = max(_STEP_S_MIN, (end_s - start_s) / STEPS)
        grid = _Grid(end_s, round(1000 * step_s), round((end_s - start_s) / step_s))
        highs = self._values(f"max_over_time({self._resident}[{grid.step_ms}ms])", grid)
        if not highs:
            return None
        # Spend the steps on the part with data, and on the failed scrapes after it.
        first_s, last_s = min(highs) - step_s, min(end_s, max(highs) + step_s + 120)
        if last_s - first_s < (end_s - start_s) / 2 and step_s > _STEP_S_MIN:
            return self.read(max(start_s, first_s), last_s)
        steps = self._samples(grid)
        samples = {time_of(sample): sample for sample in steps}
        for around in self._close_ups(steps, highs, step_s):
            samples |= {time_of(sample): sample for sample in self._samples(around)}
        inside = [samples[at] for at in sorted(samples) if start_s <= at <= end_s]
        if not inside:
            return None
        ups = self._range(f"up{{{self._matchers}}}", grid)
        history = query_range.history_of(inside, ups)
        most_s = series.GAP_STEPS * max(step_s, series.step_of(steps))
        history = replace(history, gaps=series.gaps_in(inside, most_s))
        return Target(self._labels, inside, history)

    def _close_ups(
        self, steps: Sequence[MetricSample], highs: dict[float, float], step_s: float
    ) -> Iterator[_Grid]:
        """Yield the scrapes around peaks, restarts and the last sample."""
        restarts = [a for a, b in pairwise(steps) if series.has_restarted(a, b)]
        # The rise since the step before also finds a spike that a later leak exceeds.
        rises = {b: highs[b] - highs[a] for a, b in pairwise(sorted(highs))}
        peaks = sorted(rises, key=rises.__getitem__)[1 - _PEAKS :]
        peaks.append(max(highs, key=highs.__getitem__))
        ends = [time_of(each) + 2 * step_s for each in restarts[-_RESTARTS:]]
        centers: dict[float, float] = {}
        for end_s in {*peaks, *ends, max(highs)}:
            query = _select([RESIDENT, STARTED], self._matchers)
            query += f"[{math.ceil(2000 * step_s) + 1}ms]"
            raw = samples_of(self._rows("query", query=query, time=end_s))
            if len(raw) < 2:
                continue  # the steps include every scrape
            found = [a for a, b in pairwise(raw) if series.has_restarted(a, b)]
            found = found[:1] + found[-1:]
            if end_s in peaks:
                found.append(max(raw, key=lambda each: each.series.get(RESIDENT, 0)))
            if not found or end_s == max(highs):
                found.append(raw[-1])
            centers |= dict.fromkeys(map(time_of, found), series.step_of(raw))
        for center_s, interval_s in centers.items():
            yield _Grid(
                center_s + (_SCRAPES_AFTER + 0.25) * interval_s,
                math.ceil(1000 * interval_s),
                _SCRAPES_BEFORE + _SCRAPES_AFTER,
            )

    def _samples(self, grid: _Grid) -> list[MetricSample]:
        """Read all metrics, dated by their scrape: a step repeats the latest one."""
        methods = f'grpc_method=~"{"|".join(series.METHODS)}",{self._matchers}'
        queries = [
            _select(series.METRICS, self._matchers),
            _select(sorted({*series.CALL_METRICS} - {series.HANDLED}), methods),
            f"{series.HANDLED}{{{methods}}} > 0",
        ]
        if "pod" in self._labels:
            pod = {key: self._labels.get(key, "") for key in query_range.POD_LABELS}
            queries.append(_select(query_range.CONTAINER_METRICS, _matchers(pod)))
        scraped = self._values(f"timestamp({self._resident})", grid)
        rows = [row for query in queries for row in self._range(query, grid)]
        by_scrape = {scraped.get(time_of(each)): each for each in samples_of(rows)}
        return [replace(each, time_s=at) for at, each in by_scrape.items() if at]

    def _values(self, query: str, grid: _Grid) -> dict[float, float]:
        rows = self._range(query, grid)
        return {at: value for row in rows for at, value in row.values.items()}

    def _range(self, query: str, grid: _Grid) -> list[Row]:
        return self._rows("query_range", query=query, **grid.parameters)

    def _rows(self, path: str, **parameters: str | float) -> list[Row]:
        # The matchers also select a target that has the same labels and more.
        return [
            row
            for row in self._api.rows(path, **parameters)
            if dict(query_range.target_of(row.labels)) == self._labels
            or row.name in (*query_range.CONTAINER_METRICS, "kubernetes_build_info")
        ]


def _select(names: Iterable[str], matchers: str) -> str:
    return f'{{__name__=~"{"|".join(names)}",{matchers}}}'


def _matchers(labels: Labels) -> str:
    return ",".join(
        f"{key}={json.dumps(text, ensure_ascii=False)}" for key, text in labels.items()
    )


def _json(body: bytes) -> dict[str, Any]:
    try:
        document = json.loads(body)
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}
