"""`listen`: open listening sockets for URLs.

`miniet serve` listens before it imports the rest of the server, which takes half a
second. So this module imports nothing of the server but `errors`. As with etcd, clients
can connect immediately and wait. If their connection were refused, they would retry
only after a back-off.
"""

import os
import socket
import stat
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

from miniet.server.errors import StartError

_BACKLOG = 1024
_ANY_ADDRESS = ("0.0.0.0", "::")


@dataclass(slots=True, frozen=True)
class Listening:
    """A URL with its listening sockets.

    url: the URL, with the real port instead of port 0.
    sockets: one socket for each address of the URL's host.
    """

    url: str
    sockets: tuple[socket.socket, ...]


def listen(urls: Iterable[str]) -> list[Listening]:
    """Listen on some URLs; the caller must close the sockets.

    Raises:
        StartError: an address cannot be used; all sockets are closed again.
    """
    with ExitStack() as opened:
        listening = [Listening(*_listen_on(url, opened)) for url in urls]
        opened.pop_all()
        return listening


def _listen_on(url: str, opened: ExitStack) -> tuple[str, tuple[socket.socket, ...]]:
    """Listen on every address of a URL's host, with the same port."""
    parts = urlsplit(url)
    if parts.scheme == "unix":
        return url, (opened.enter_context(_open_file(parts.netloc + parts.path)),)
    if parts.scheme == "unixs":
        raise StartError(f"cannot listen on {url}: unixs is not supported; use https")
    port = parts.port or 0
    sockets = []
    try:
        found = socket.getaddrinfo(
            parts.hostname, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        for family, _, _, _, place in dict.fromkeys(found):
            try:
                listener = _open(str(place[0]), port, family)
            except OSError:
                # `localhost` may resolve to ::1 on a machine without IPv6.
                if family == socket.AF_INET6 and len(found) > 1:
                    continue
                raise
            sockets.append(opened.enter_context(listener))
            port = listener.getsockname()[1]
    except OSError as error:
        raise StartError(f"cannot listen on {parts.netloc}: {error}") from error
    return f"{url.rpartition(':')[0]}:{port}", tuple(sockets)


def _open_file(path: str) -> socket.socket:
    """Listen on a Unix socket, replacing a stale socket file from a killed server."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        with suppress(FileNotFoundError):
            if stat.S_ISSOCK(os.stat(path).st_mode):
                os.unlink(path)
        listener.bind(path)
        listener.listen(_BACKLOG)
    except OSError as error:
        listener.close()
        raise StartError(f"cannot listen on {path}: {error}") from error
    return listener


def _open(host: str, port: int, family: int) -> socket.socket:
    if host in _ANY_ADDRESS and socket.has_dualstack_ipv6():
        # In Go, either address means all addresses of the machine, IPv4 and IPv6.
        return socket.create_server(
            ("::", port),
            family=socket.AF_INET6,
            backlog=_BACKLOG,
            dualstack_ipv6=True,
        )
    return socket.create_server((host, port), family=family, backlog=_BACKLOG)
