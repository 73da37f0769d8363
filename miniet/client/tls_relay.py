"""Carries a gRPC channel over Python's `ssl`, where grpcio's own TLS cannot connect.

grpcio cannot skip verification, and rejects Ed25519 keys and, in TLS 1.3, P-521 keys.
It cannot use a socket that Python has opened, either. So a channel sends plaintext to a
relay in this process, as it would to an HTTP proxy, and the relay adds TLS:

    grpcio ── plaintext on loopback ──► relay ── TLS ──► server

Other users of the machine can reach the relay's port, and must not be able to borrow
the client's certificate. The relay therefore serves only a connection that asks for the
secret host name of a channel.
"""

import _thread
import os
import secrets
import selectors
import socket
import ssl
import weakref
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from typing import Any

import grpc

from miniet.client.connections import connect
from miniet.client.endpoint import Endpoint
from miniet.client.patched import start_system_thread
from miniet.common.system import keep_from_forks

_HANDSHAKE_TIMEOUT_S = 20.0  # as in gRPC
_CHUNK_BYTES = 1 << 16
"""More than a TLS record, so that `ssl` keeps no data that a selector would miss."""
_NOT_READY = BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError

_routes: dict[bytes, tuple[Endpoint, ssl.SSLContext]] = {}
"""The server and TLS settings of each channel, by the channel's secret."""


def relayed_channel(
    endpoint: Endpoint, context: ssl.SSLContext, options: Sequence[tuple[str, Any]]
) -> grpc.Channel:
    """Prepare a channel that reaches `endpoint` through the relay."""
    context.set_alpn_protocols(["h2"])
    secret = f"{secrets.token_hex()}.miniet-tls:443"
    through_relay = {
        "grpc.enable_http_proxy": 1,
        "grpc.http_proxy": f"http://127.0.0.1:{_relay_port(os.getpid())}",
        "grpc.default_authority": endpoint.host if endpoint.path else endpoint.address,
    }
    channel = grpc.insecure_channel(secret, [*(dict(options) | through_relay).items()])
    _routes[secret.encode()] = endpoint, context
    weakref.finalize(channel, _routes.pop, secret.encode()).atexit = False
    return channel


@cache
def _relay_port(process_id: int) -> int:
    """Return the relay's port, and start the relay on the first call.

    `process_id` is only the cache key: a forked child has no thread of its parent's.
    """
    listener = socket.create_server(("127.0.0.1", 0), backlog=socket.SOMAXCONN)
    port: int = listener.getsockname()[1]
    # Threads get descriptors, because gevent ties a socket object to one thread.
    start_system_thread(_accept, listener.detach())
    return port


def _accept(descriptor: int) -> None:
    listener = keep_from_forks(socket.socket(fileno=descriptor))
    listener.setblocking(True)
    while True:
        # Nothing restarts this thread, so it must survive even a mock of `socket`.
        with suppress(Exception):
            connection, _ = listener.accept()
            _thread.start_new_thread(_serve, (connection.detach(),))


def _serve(descriptor: int) -> None:
    """Relay one connection. After a failure, grpcio sees only that it is closed."""
    plain = keep_from_forks(socket.socket(fileno=descriptor))
    with plain, suppress(OSError, UnicodeError):  # UnicodeError: an invalid host name
        plain.settimeout(_HANDSHAKE_TIMEOUT_S)
        request = plain.recv(_CHUNK_BYTES).removeprefix(b"CONNECT ")
        if route := _routes.get(request.partition(b" ")[0]):
            endpoint, context = route
            plain.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
            # Keep the short default timeout, so that a silent address is soon skipped.
            with connect(endpoint) as server:
                server.settimeout(_HANDSHAKE_TIMEOUT_S)
                secure = context.wrap_socket(server, server_hostname=endpoint.host)
            with keep_from_forks(secure):
                _copy(plain, secure)


def _copy(one: socket.socket, other: socket.socket) -> None:
    """Copy data in both directions, until either side closes.

    One thread does both, because a TLS connection is not thread-safe. It never blocks
    on one direction, because a server may stop reading until its own data is read.
    """
    targets = {one: other, other: one}
    unsent = dict.fromkeys(targets, b"")  # by source
    for each in targets:
        each.setblocking(False)
        if each.family != getattr(socket, "AF_UNIX", None):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Unlike the default selector, these two are cheap to create for each wait.
    new_selector = getattr(selectors, "PollSelector", selectors.SelectSelector)
    while True:
        with new_selector() as selector:
            for each, target in targets.items():
                events = 0 if unsent[each] else selectors.EVENT_READ
                events |= selectors.EVENT_WRITE if unsent[target] else 0
                if events:
                    selector.register(each, events)
            selector.select()
        for source, target in targets.items():
            with suppress(*_NOT_READY):
                data = unsent[source] = unsent[source] or source.recv(_CHUNK_BYTES)
                if not data:
                    return
                unsent[source] = data[target.send(data) :]
