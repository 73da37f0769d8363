"""`ViewServer`: serves the report to a browser on this machine.

The report contains key names and client addresses. The Host check keeps other web
sites from reading it through DNS rebinding; the token in the path keeps out other
users of the machine.
"""

import json
import re
import secrets
import threading
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any, Self
from urllib.parse import parse_qsl

from miniet.report.html.diagnosis import diagnosis_page
from miniet.report.html.writer import page_update, write_page
from miniet.view.form import submit
from miniet.view.monitor import Reading

_LOOPBACK = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?", re.IGNORECASE)
"""Any port is accepted, because an SSH tunnel may change it."""
_QUERY_LENGTH_MAX = 1000
_HEADERS = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}


class ViewServer(ThreadingTCPServer):
    """Responds to GET requests for the page, its updates and predictions.

    Args:
        latest: returns the most recent reading.
        port: 0 for any free one.
        refresh_s: how often the page asks for an update; 0 for never.
    Raises:
        OSError: the port is not available.
    """

    allow_reuse_address = True
    daemon_threads = True

    def __init__(
        self, latest: Callable[[], Reading], *, port: int = 0, refresh_s: float = 0
    ) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.latest = latest
        self.refresh_s = refresh_s
        self.root = f"/{secrets.token_hex(16)}"
        self.url = f"http://127.0.0.1:{self.server_address[1]}{self.root}/"

    def __enter__(self) -> Self:
        """Serve in a thread until the block ends."""
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: ViewServer
    timeout = 30

    def handle(self) -> None:
        with suppress(ConnectionError):  # the user closed the tab
            super().handle()

    def log_message(self, format: str, *args: Any) -> None:
        """Keep requests out of the terminal."""

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        root, _, route = path.rpartition("/")
        is_own = secrets.compare_digest(root.encode(), self.server.root.encode())
        reading = self.server.latest()
        if not _LOOPBACK.fullmatch(self.headers.get("Host", "")):
            self.send_error(HTTPStatus.FORBIDDEN, "Use 127.0.0.1 or localhost")
        elif not is_own or route not in ("", "update", "what-if"):
            self.send_error(
                HTTPStatus.NOT_FOUND, "Open the URL that miniet view printed"
            )
        elif route == "what-if":
            self._send("application/json", json.dumps(_what_if(reading, query)))
        elif route == "update":
            update = page_update(diagnosis_page(reading.members))
            update["problem"] = reading.problem
            self._send("application/json", json.dumps(update))
        else:
            page = diagnosis_page(reading.members)
            text = write_page(page, is_served=True, refresh_s=self.server.refresh_s)
            self._send("text/html; charset=utf-8", text)

    def _send(self, content_type: str, text: str) -> None:
        body = text.encode()
        content = {"Content-Type": content_type, "Content-Length": str(len(body))}
        self.send_response(HTTPStatus.OK)
        for name, value in (_HEADERS | content).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def _what_if(reading: Reading, query: str) -> dict[str, Any]:
    """Return the prediction, or the message that the form shows instead."""
    if len(query) > _QUERY_LENGTH_MAX:
        return {"error": "No prediction: a value is too long."}
    fields = dict(parse_qsl(query))
    members = {str(index): member for index, member in enumerate(reading.members)}
    member = members.get(fields.pop("member", "0"))
    if member is None:
        return {"error": "No prediction: unknown member; reload the page."}
    try:
        return submit(member.evidence, fields)
    except ValueError as error:
        return {"error": f"No prediction: {error}."}
