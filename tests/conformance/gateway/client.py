"""A client of the gateway, as small as can be, and what differs between servers."""

import json
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from typing import Any

from tests.conformance.gateway.requests import Body

ANSWER_SECONDS_MAX = 20.0

_OWN = {"cluster_id", "member_id", "raft_term", "memberID"}
"""Numbers that each server has of its own."""


class Gateway:
    """Sends JSON to a server, each request on a connection of its own."""

    def __init__(self, endpoint: str) -> None:
        self._endpoint = endpoint

    @contextmanager
    def open(
        self, path: str, body: Body, method: str = "POST", **headers: str
    ) -> Iterator[HTTPResponse]:
        """Send a request; give the response, unread, and leave at the end."""
        connection = HTTPConnection(self._endpoint, timeout=ANSWER_SECONDS_MAX)
        text = body if isinstance(body, str) else json.dumps(body)
        names = {name.replace("_", "-"): value for name, value in headers.items()}
        data = text.encode(errors="surrogateescape")
        with closing(connection):
            connection.request(method, path, data, headers=names)
            with connection.getresponse() as response:
                yield response

    def post(self, path: str, body: Body) -> tuple[int, Any]:
        """Call a path below `/v3/`; return the status and the document."""
        with self.open(f"/v3/{path}", body) as response:
            return response.status, json.loads(response.read())

    def begin(self, path: str, body: bytes) -> socket.socket:
        """Send a request and return its connection, to leave before the answer."""
        host, _, port = self._endpoint.rpartition(":")
        line = socket.create_connection((host, int(port)), ANSWER_SECONDS_MAX)
        head = f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
        line.sendall(head.encode() + body)
        return line


def line_of(response: HTTPResponse) -> Any:
    """Read the next line of a stream as JSON."""
    return json.loads(response.readline())


def shared(document: Any) -> Any:
    """Return what two servers must have in common."""
    if isinstance(document, list):
        return [shared(each) for each in document]
    if not isinstance(document, dict):
        return document
    return {
        name: "own" if name in _OWN else shared(value)
        for name, value in document.items()
    }
