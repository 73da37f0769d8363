"""Proxies in front of a member's ports, for partitions and network faults."""

import re
import socket
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

UNNAMED = ""
"""The sender of requests that do not identify their member: version queries, and lease
renewals that a follower forwards."""
_FROM = re.compile(rb"^X-PeerURLs: *(\S+?)\r$", re.MULTILINE | re.IGNORECASE)
_CHUNK_BYTES = 1 << 18
_LOOKUP_S = 10.0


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
        self._proxy = _listen(port, self._serve)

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
                _join(client, member)
        finally:
            del self._open[client]


class ClientGate:
    """Forwards client connections to a server, with the network faults of `Server`."""

    def __init__(self, port: int, member_port: int, host: str = "127.0.0.1") -> None:
        """Listen on `port`, and forward to `member_port` of `host`; see `PeerGate`."""
        self._member = host, member_port
        self._is_refusing = False
        self._is_passing = threading.Event()
        self._is_passing.set()
        self._open: set[socket.socket] = set()
        self._own_ports: set[bytes] = set()  # of its connections to the server
        self._proxy = _listen(port, self._serve)

    def port(self) -> int:
        """Return the port that it listens on."""
        return self._proxy.server_address[1]

    def open_lookups(self) -> int:
        """Respond to `is_proxied` on a new UDP port, and return that port."""

        def serve() -> None:
            while True:
                port, asker = lookups.recvfrom(_CHUNK_BYTES)
                lookups.sendto(b"y" if port in self._own_ports else b"n", asker)

        lookups = socket.socket(type=socket.SOCK_DGRAM)
        lookups.bind(("127.0.0.1", 0))
        threading.Thread(target=serve, daemon=True).start()
        return int(lookups.getsockname()[1])

    def set_faults(self, is_refusing: bool, is_silent: bool) -> None:
        """Set whether to drop current and new connections, and to hold back traffic."""
        self._is_refusing = is_refusing
        if is_refusing:
            self.drop()
        if is_silent:
            self._is_passing.clear()
        else:
            self._is_passing.set()

    def drop(self) -> None:
        """Drop the open connections, and discard the data that is held back."""
        for connection in list(self._open):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _serve(self, client: socket.socket) -> None:
        ends, own_port = [client], b""
        self._open.add(client)
        try:
            if self._is_refusing:
                return
            with socket.create_connection(self._member) as member:
                ends.append(member)
                self._open.add(member)
                self._own_ports.add(own_port := b"%d" % member.getsockname()[1])
                for end in ends:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                _join(client, member, self._is_passing)
        finally:
            self._open.difference_update(ends)
            self._own_ports.discard(own_port)


def is_proxied(peer: str, lookup_port: int) -> bool:
    """Ask a `ClientGate` whether a server's client, `host:port`, is that proxy."""
    with socket.socket(type=socket.SOCK_DGRAM) as lookup:
        lookup.settimeout(_LOOKUP_S)
        lookup.connect(("127.0.0.1", lookup_port))
        lookup.send(peer.rpartition(":")[2].encode())
        return lookup.recv(1) == b"y"


def _listen(port: int, serve: Callable[[socket.socket], None]) -> ThreadingTCPServer:
    """Serve each connection on a thread of its own."""

    class Connection(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):  # either side may leave at any time
                serve(self.request)

    class Proxy(ThreadingTCPServer):
        allow_reuse_address = True
        daemon_threads = True
        request_queue_size = socket.SOMAXCONN

    proxy = Proxy(("127.0.0.1", port), Connection)
    threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
    return proxy


def _join(
    one: socket.socket, other: socket.socket, passing: threading.Event | None = None
) -> None:
    back = threading.Thread(target=forward, args=(other, one, passing), daemon=True)
    back.start()
    forward(one, other, passing)
    back.join()


def forward(
    source: socket.socket, target: socket.socket, passing: threading.Event | None = None
) -> None:
    """Copy data from `source` to `target`, until EOF or until a socket is closed.

    Args:
        passing: while this event is not set, data and EOF are held back.
    """
    with suppress(OSError):
        while True:
            try:
                data = source.recv(_CHUNK_BYTES)
            except ConnectionResetError:  # forward the reset as EOF
                data = b""
            if passing is not None:
                passing.wait()
            if not data:
                break
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
