"""`PeerGate`: a proxy in front of a member's peer port, for partitions."""

import re
import socket
import threading
from collections.abc import Iterable
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

UNNAMED = ""
"""Stands for requests that do not say which member sends them: questions about the
version, and lease renewals that a follower forwards."""
_FROM = re.compile(rb"^X-PeerURLs: *(\S+?)\r$", re.MULTILINE | re.IGNORECASE)
_CHUNK_BYTES = 1 << 18


class PeerGate:
    """Forwards peer connections to one member, unless their sender is blocked.

    Each raft request names its sender's peer URLs. To isolate a member, block all
    others at its gate, and block it at theirs.

    url: peer URL that the member behind the gate advertises.
    """

    def __init__(self, port: int, member_port: int) -> None:
        """Listen on `port`, and forward to `member_port`; both are on this machine.

        Raises:
            OSError: the port is in use.
        """
        self.url = f"http://127.0.0.1:{port}"
        self._member_port = member_port
        self._shut_out: frozenset[str] = frozenset()
        self._open: dict[socket.socket, str] = {}
        """Each open connection, and the peer URLs of the member that opened it."""
        gate = self

        class Connection(BaseRequestHandler):
            def handle(self) -> None:
                with suppress(OSError):  # either side may leave at any time
                    gate._serve(self.request)

        class Proxy(ThreadingTCPServer):
            allow_reuse_address = True
            daemon_threads = True

        self._proxy = Proxy(("127.0.0.1", port), Connection)
        threading.Thread(
            target=self._proxy.serve_forever, args=(0.01,), daemon=True
        ).start()

    def shut_out(self, senders: Iterable[str]) -> None:
        """Block these senders, and unblock all others.

        Args:
            senders: peer URLs as the members advertise them, or `UNNAMED`.
        """
        self._shut_out = frozenset(senders)
        for connection, sender in list(self._open.items()):
            if sender in self._shut_out:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Stop listening, and drop all connections."""
        self.shut_out({UNNAMED, *self._open.values()})
        self._proxy.shutdown()
        self._proxy.server_close()

    def _serve(self, client: socket.socket) -> None:
        head = b""
        while b"\r\n\r\n" not in head:
            data = client.recv(_CHUNK_BYTES)
            if not data:
                return
            head += data
        found = _FROM.search(head)
        sender = found[1].decode("latin-1") if found else UNNAMED
        self._open[client] = sender
        try:
            if sender in self._shut_out:
                return
            with socket.create_connection(("127.0.0.1", self._member_port)) as member:
                member.sendall(head)
                back = threading.Thread(
                    target=forward, args=(member, client), daemon=True
                )
                back.start()
                forward(client, member)
                back.join()
        finally:
            del self._open[client]


def forward(source: socket.socket, target: socket.socket) -> None:
    """Send on what arrives, until the source ends or one of the two is closed."""
    with suppress(OSError):
        while data := source.recv(_CHUNK_BYTES):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
