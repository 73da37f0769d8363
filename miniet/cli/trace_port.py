"""Keeps a traced command from reaching another server on etcd's default port."""

import errno
import socket
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from urllib.parse import urlsplit

from miniet.client.endpoint import DEFAULT_PORT
from miniet.server.errors import StartError

_LOOPBACK = {"127.0.0.1": socket.AF_INET, "::1": socket.AF_INET6}
_CONNECT_S_MAX = 1.0


@contextmanager
def reserving_default_port(own_urls: Iterable[str]) -> Iterator[None]:
    """Keep other servers off the default port's loopback addresses during a block.

    Args:
        own_urls: the traced server's URLs; their addresses are left free for it.
    Raises:
        StartError: another program has the port.
    """
    own = _own_hosts(own_urls)
    with ExitStack() as reserved:
        for host, family in _LOOPBACK.items():
            try:
                held = reserved.enter_context(socket.socket(family))
                _reserve(held, host)
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    continue  # the machine lacks this address
                raise StartError(
                    f"port {DEFAULT_PORT} is in use on {host}, so the command was not "
                    "run: a client with default settings would reach that server. Stop "
                    "it, or run `miniet trace --listen-client-urls=http://127.0.0.1:0` "
                    "without a command, and point your program at the URL that it "
                    "prints"
                ) from None
            if not own.isdisjoint({host, "0.0.0.0", "::"}):
                held.close()
        yield


def _reserve(held: socket.socket, host: str) -> None:
    """Bind the port without listening, so that clients cannot connect."""
    # Binding alone would miss a listener that has SO_REUSEPORT, and on macOS also one
    # on a wildcard address.
    with socket.socket(held.family) as probe:
        probe.settimeout(_CONNECT_S_MAX)
        if probe.connect_ex((host, DEFAULT_PORT)) == 0:
            raise OSError(errno.EADDRINUSE, "a server is listening")
    # SO_REUSEPORT lets traces share the reservation. SO_REUSEADDR ignores connections
    # in TIME_WAIT; if it stayed on, Linux would let a server listen on the port.
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, True)
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
    held.bind((host, DEFAULT_PORT))
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, False)


def _own_hosts(own_urls: Iterable[str]) -> set[str]:
    """Return the IP addresses on which these URLs use the default port."""
    hosts: set[str] = set()
    for url in map(urlsplit, own_urls):
        if url.scheme in ("http", "https") and url.port == DEFAULT_PORT:
            with suppress(OSError):  # the server reports a name that does not resolve
                found = socket.getaddrinfo(
                    url.hostname, url.port, flags=socket.AI_PASSIVE
                )
                hosts.update(str(address[0]) for *_, address in found)
    return hosts
