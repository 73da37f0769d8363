"""A client for the query API of Prometheus and of compatible servers."""

import json
import re
import time
from base64 import b64encode
from collections.abc import Mapping, Sequence
from http.client import HTTPException
from typing import Any
from urllib import request
from urllib.error import HTTPError
from urllib.parse import unquote, urlencode, urlsplit

from miniet.client.connections import http_opener
from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.client.endpoint import Endpoint
from miniet.diagnosis.evidence.errors import EvidenceError, LimitError
from miniet.diagnosis.evidence.history.query_range import Row, rows_of

RETRY_DELAYS_S: Sequence[float] = (1, 2, 4)
"""Seconds to wait before each retry after HTTP 429 or 503, unless the response has
Retry-After."""
_RETRY_AFTER_S_MAX = 30
_TIMEOUT_S = 120
_RESPONSE_BYTES_MAX = 64 << 20
_URL_QUERY_CHARACTERS = 3000
"""Longest query to send. When percent-encoded, it still fits the usual 8 KiB URL limit
of a proxy."""
_NAME_LABEL = "miniet_metric"
_PAGE = re.compile(r"/(?:api/v1(?:/(?:query|query_range|series))?|graph|query|vmui)$")
"""Page paths that users paste after the base URL, and that are stripped. The base URL
itself may contain `/api/v1`."""
_HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_HINTS = {
    400: "check --selector",
    401: "pass --prometheus-token-file, a user and password in the URL, or the tenant "
    "as --prometheus-header 'X-Scope-OrgID: TENANT'",
    403: "check the permissions of the token or user",
    404: "pass the base URL of Prometheus, without /api/v1",
    429: "try again later, or with a shorter --since",
    503: "try again later, or with a shorter --since",
}


class RejectedError(EvidenceError):
    """The server rejected a query. Another form of the query may work."""


class _NoRedirects(request.HTTPRedirectHandler):
    """Disables redirects, which would pass the credentials to another server."""

    def redirect_request(self, *args: Any, **kwargs: Any) -> None:
        return None


class Api:
    """Sends queries, and collects the server's warnings in `notes`.

    Raises:
        EvidenceError: the URL, the token or a header is invalid.
    """

    def __init__(
        self, url: str, token: str, headers: Mapping[str, str], tls: Credentials
    ) -> None:
        is_secure = token or tls != NO_CREDENTIALS
        is_secure = is_secure or "authorization" in map(str.lower, headers)
        scheme, url = "https" if is_secure else "http", url.strip()
        try:
            parts = urlsplit(url if "://" in url else f"{scheme}://{url}")
            is_valid = parts.scheme in ("http", "https") and parts.port != 0
        except ValueError:
            is_valid = False
        if not (is_valid and parts.hostname):
            raise EvidenceError("the Prometheus URL must be like http://host:9090")
        path = _PAGE.sub("", parts.path.rstrip("/"))
        self.url = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{path}"
        self.notes: list[str] = []
        self._needs_exact_names = False
        server = Endpoint(parts.hostname, parts.port or 0)
        https = request.HTTPSHandler(context=tls.tls())
        self._opener = http_opener(server, _NoRedirects(), https)
        self._headers = _checked(headers)
        if not _is_one_line(token):
            raise EvidenceError("the Prometheus token must be one line of ASCII text")
        if token:
            self._headers["Authorization"] = f"Bearer {token}"
        elif parts.username:
            login = unquote(f"{parts.username}:{parts.password or ''}").encode()
            self._headers["Authorization"] = f"Basic {b64encode(login).decode()}"

    def get(self, path: str, **parameters: str | float) -> dict[str, Any]:
        """Return the response to `/api/v1/PATH`.

        Raises:
            EvidenceError: the request failed.
        """
        body = self._fetch(f"{self.url}/api/v1/{path}?{urlencode(parameters)}")
        if len(body) > _RESPONSE_BYTES_MAX:
            raise LimitError(
                f"{self.url}: a response is larger than {_RESPONSE_BYTES_MAX >> 20} "
                "MiB; narrow --selector"
            )
        document = _json(body)
        if document.get("status") != "success" or "data" not in document:
            raise EvidenceError(f"{self.url}: not a Prometheus API; {_HINTS[404]}")
        self.notes += (f"Prometheus warns: {w}" for w in document.get("warnings") or ())
        if document.get("isPartial"):
            self.notes.append(
                f"{self.url} returned a partial result, so samples may be missing."
            )
        return document

    def rows(self, path: str, **parameters: str | float) -> list[Row]:
        """Like `get`, but return the series."""
        try:
            return rows_of(self.get(path, **parameters))
        except ValueError as error:
            raise EvidenceError(f"{self.url}: {error}") from None

    def select(
        self, names: Sequence[str], matchers: str, times: Mapping[str, str]
    ) -> list[Row]:
        """Run a range query for several metrics."""
        if not self._needs_exact_names:
            query = f'{{__name__=~"{"|".join(names)}",{matchers}}}'
            try:
                return self.rows("query_range", query=query, **times)
            except RejectedError:  # managed services reject a regex for the metric name
                self._needs_exact_names = True
        # Copy each metric's name into a label. PromQL's `or` ignores names, and would
        # keep only one of the series with equal labels.
        terms = [
            f'label_replace({name}{{{matchers}}},"{_NAME_LABEL}","{name}","","")'
            for name in names
        ]
        count = max(_URL_QUERY_CHARACTERS // max(map(len, terms)), 1)
        queries = (
            " or ".join(terms[n : n + count]) for n in range(0, len(terms), count)
        )
        return [
            _renamed(row)
            for query in queries
            for row in self.rows("query_range", query=query, **times)
        ]

    def _fetch(self, url: str) -> bytes:
        delays_s = iter(RETRY_DELAYS_S)
        while True:
            try:
                sent = request.Request(url, headers=self._headers)
                with self._opener.open(sent, timeout=_TIMEOUT_S) as response:
                    return bytes(response.read(_RESPONSE_BYTES_MAX + 1))
            except HTTPError as error:
                with error:
                    delay_s = next(delays_s, None) if error.code in (429, 503) else None
                    if delay_s is None:
                        raise self._failure(error) from None
                asked = error.headers.get("Retry-After", "")
                is_asked = asked.isdecimal() and len(asked) < 10
                time.sleep(min(int(asked), _RETRY_AFTER_S_MAX) if is_asked else delay_s)
            except (OSError, HTTPException, UnicodeError) as error:
                raise EvidenceError(
                    f"{self.url}: {getattr(error, 'reason', error)}; check the URL and "
                    "the --prometheus-* options"
                ) from None

    def _failure(self, error: HTTPError) -> EvidenceError:
        problem = _json(error.read(1 << 16)).get("error", error.reason)
        hint = _HINTS.get(error.code, "check the URL, or try a shorter --since")
        kind = RejectedError if error.code in (400, 422, 501) else EvidenceError
        return kind(f"{self.url}: HTTP {error.code}: {problem}; {hint}")


def _checked(headers: Mapping[str, str]) -> dict[str, str]:
    for name, value in headers.items():
        # The message omits the header's name and value, because either may be a
        # mistyped secret.
        if not (_HEADER_NAME.fullmatch(name) and _is_one_line(value)):
            raise EvidenceError(
                "a Prometheus header must be one line of ASCII text, such as "
                "'X-Scope-OrgID: TENANT'"
            )
    return dict(headers)


def _is_one_line(text: str) -> bool:
    return text.isascii() and text.isprintable()


def _renamed(row: Row) -> Row:
    labels = dict(row.labels)
    labels["__name__"] = labels.pop(_NAME_LABEL, row.name)
    return Row(labels, row.values)


def _json(body: bytes) -> dict[str, Any]:
    try:
        document = json.loads(body)
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}
