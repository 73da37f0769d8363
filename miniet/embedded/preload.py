"""Imports a server's HTTP modules before its first client connects.

A server normally imports them on first use, which keeps its startup short and its
memory small. In a test run on a busy machine, that delay can exceed a client's timeout.
"""

import sys
from importlib import import_module

_HTTP_MODULES = (
    "miniet.server.http.metrics_page",
    "miniet.server.transport.websocket",
    "miniet.server.web",
)


def is_test_run() -> bool:
    """Return whether a new server may belong to a fixture, miniet's or the user's."""
    return "pytest" in sys.modules


def preload_http() -> None:
    """Import the status pages, the JSON gateway and its WebSocket transport."""
    for name in _HTTP_MODULES:
        import_module(name)
