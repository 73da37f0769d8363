"""The HTTP pages of a server: `/metrics`, `/debug/vars`, `/debug/pprof`."""

import time
from collections.abc import Iterable
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from miniet.client.connections import connect
from miniet.client.credentials import Credentials
from miniet.client.endpoint import Endpoint
from miniet.client.errors import ClientError
from miniet.client.probing import AFTER_SILENCE_S
from miniet.probe.metrics import MetricSample

PAGE_TIMEOUT_S = 30.0
"""Long, because a heap profile that first forces a GC of several GB takes seconds."""
PAGE_BYTES_MAX = 64 << 20


class Pages:
    """Reads pages from the client URL, or from the server's other URLs.

    With --listen-client-http-urls, etcd serves all pages at those URLs. With
    --listen-metrics-urls, it also serves /metrics at those. A page that cannot be read
    is not an error. Requests carry no password, use no proxy and follow no redirect.
    """

    def __init__(self, endpoint: Endpoint, credentials: Credentials) -> None:
        self._endpoints = [endpoint]
        self._credentials = credentials
        self._silent: set[Endpoint] = set()

    def look_also_at(self, urls: Iterable[str]) -> None:
        """Add URLs to try after the client URL, in this order."""
        for url in urls:
            with suppress(ClientError):
                self._endpoints.append(Endpoint.parse(url))

    def scrape(self) -> MetricSample:
        """Read `/metrics`; the result is empty if the page is unavailable."""
        return MetricSample.parse(self.read("/metrics") or "", time.time())

    def read(self, path: str, timeout_s: float = PAGE_TIMEOUT_S) -> str | None:
        """Return the text of a page; None if no URL serves it.

        Raises:
            ClientError: a certificate file cannot be read.
        """
        for endpoint in self._endpoints:
            wait_s = AFTER_SILENCE_S if endpoint in self._silent else timeout_s
            self._silent.discard(endpoint)
            try:
                if (text := self._get(endpoint, path, wait_s)) is not None:
                    return text
            except TimeoutError:
                self._silent.add(endpoint)
            except OSError, HTTPException:
                pass
        return None

    def _get(self, endpoint: Endpoint, path: str, timeout_s: float) -> str | None:
        context = self._credentials.tls() if endpoint.is_tls else None
        with closing(HTTPConnection(endpoint.host, endpoint.port)) as connection:
            connection.sock = connect(endpoint, context, timeout_s)
            connection.request("GET", path)
            with connection.getresponse() as response:
                body = response.read(PAGE_BYTES_MAX)
        is_whole = len(body) < PAGE_BYTES_MAX and not response.length
        is_valid = response.status == HTTPStatus.OK and is_whole
        return body.decode(errors="replace") if is_valid else None
