"""`LocalServer`: an HTTP server for one user's browser on this machine.

The Host check keeps other web sites from reading a page through DNS rebinding, and the
Origin check keeps them from sending requests. The token in the path keeps out other
users of the machine.
"""

import json
import re
import secrets
import threading
from collections.abc import Collection
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any, Self

_LOOPBACK = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?", re.IGNORECASE)
"""The Host headers that the server accepts. Any port matches, because an SSH tunnel may
change the port."""
_HEADERS = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}


class LocalServer(ThreadingTCPServer):
    """Listens on 127.0.0.1, and serves in a thread during a `with` block.

    Args:
        port: 0 for any free one.
    Raises:
        OSError: the port is not available.
    """

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, handler: type[LocalHandler], port: int) -> None:
        super().__init__(("127.0.0.1", port), handler)
        self.root = f"/{secrets.token_hex(16)}"
        self.url = f"http://127.0.0.1:{self.server_address[1]}{self.root}/"

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.shutdown()
        self.server_close()


class LocalHandler(BaseHTTPRequestHandler):
    """Base class for handlers. Each `do_*` method must call `admit` first."""

    server: LocalServer
    timeout = 30

    def handle(self) -> None:
        """Serve the connection; the user may close the tab at any time."""
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, format: str, *args: Any) -> None:
        """Keep requests out of the terminal."""

    def admit(self, routes: Collection[str]) -> str | None:
        """Return the requested route, or send an error and return None."""
        root, _, route = self.path.partition("?")[0].rpartition("/")
        is_own = secrets.compare_digest(root.encode(), self.server.root.encode())
        host = self.headers.get("Host", "")
        if not _LOOPBACK.fullmatch(host):
            self.send_error(HTTPStatus.FORBIDDEN, "Use 127.0.0.1 or localhost")
        elif self.headers.get("Origin") not in (None, f"http://{host}"):
            self.send_error(HTTPStatus.FORBIDDEN, "Other origins have no access")
        elif not is_own or route not in routes:
            self.send_error(HTTPStatus.NOT_FOUND, "Open the URL that miniet printed")
        else:
            return route
        return None

    def send_page(self, html: str) -> None:
        """Respond with an HTML page."""
        self._send(HTTPStatus.OK, "text/html; charset=utf-8", html)

    def send_json(self, value: object, status: HTTPStatus = HTTPStatus.OK) -> None:
        """Respond with a value as JSON."""
        self._send(status, "application/json", json.dumps(value))

    def _send(self, status: HTTPStatus, content_type: str, text: str) -> None:
        body = text.encode()
        content = {"Content-Type": content_type, "Content-Length": str(len(body))}
        self.send_response(status)
        for name, value in (_HEADERS | content).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)
