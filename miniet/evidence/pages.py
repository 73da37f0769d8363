"""The status pages of a server: `/metrics`, `/debug/vars`, `/debug/pprof`."""

from collections.abc import Iterable
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import BaseHandler, HTTPSHandler, ProxyHandler, build_opener

from miniet.client.credentials import Credentials
from miniet.client.endpoint import Endpoint

PAGE_TIMEOUT_S = 30.0
"""Long, because a heap profile that first collects some GB of garbage takes seconds."""


class Pages:
    """Reads pages from the client URL, or from the server's other URLs.

    With --listen-client-http-urls etcd serves all pages at other URLs, with
    --listen-metrics-urls also /metrics. A page that cannot be read is not an error: the
    server may still work well.
    """

    def __init__(self, endpoint: Endpoint, credentials: Credentials) -> None:
        """Prepare the reader.

        Raises:
            ClientError: a certificate cannot be read.
        """
        self._roots = [endpoint.url]
        # Request the pages directly, even if the system has a proxy.
        handlers: list[BaseHandler] = [ProxyHandler({})]
        if endpoint.is_tls:
            handlers.append(HTTPSHandler(context=credentials.tls()))
        self._open = build_opener(*handlers).open

    def look_also_at(self, urls: Iterable[str]) -> None:
        """Add URLs to try after the client URL, in this order."""
        self._roots += [url.rstrip("/") for url in urls if url.startswith("http")]

    def read(self, path: str) -> str | None:
        """Return the text of a page; None if no URL answers with it."""
        for root in self._roots:
            try:
                with self._open(f"{root}{path}", timeout=PAGE_TIMEOUT_S) as answer:
                    text: bytes = answer.read()
            except HTTPError as error:
                error.close()
            except (OSError, HTTPException):
                pass
            else:
                return text.decode(errors="replace")
        return None
