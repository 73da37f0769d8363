"""Opens sockets and HTTP connections, and holds the rule for proxies.

miniet obeys `http_proxy` and `https_proxy` only for a Prometheus that is not on
loopback. Connections to etcd never use a proxy.
"""

import os
import socket
import ssl
from contextlib import suppress
from ipaddress import ip_address, ip_network
lazy from urllib.request import BaseHandler, OpenerDirector, ProxyHandler, build_opener

from miniet.client.endpoint import Endpoint

_PROBE_TIMEOUT_S = 2.0


def connect(
    endpoint: Endpoint,
    context: ssl.SSLContext | None = None,
    timeout_s: float = _PROBE_TIMEOUT_S,
) -> socket.socket:
    """Open a TCP or Unix connection, with TLS if there is a `context`.

    Raises:
        OSError: the connection or the handshake failed.
    """
    if not endpoint.path:
        plain = socket.create_connection((endpoint.host, endpoint.port), timeout_s)
    elif hasattr(socket, "AF_UNIX"):
        plain = socket.socket(socket.AF_UNIX)
    else:
        raise OSError("this system has no Unix sockets")
    try:
        if endpoint.path:
            plain.settimeout(timeout_s)
            plain.connect(endpoint.path)
        if context is None:
            return plain
        return context.wrap_socket(plain, server_hostname=endpoint.host)
    except BaseException:
        plain.close()
        raise


def http_opener(server: Endpoint, *handlers: BaseHandler) -> OpenerDirector:
    """Return a urllib opener for `server`, which uses no proxy if that is local."""
    return build_opener(ProxyHandler({} if server.is_local else None), *handlers)


def is_proxied_by_grpc(host: str) -> bool:
    """Return whether a grpcio channel with default options may use a proxy for `host`.

    gRPC exempts only what `no_proxy` lists. It has no exception for loopback, and
    ignores `*` and variables in upper case.
    """
    get = os.environ.get
    for entry in get("no_grpc_proxy", get("no_proxy", "")).split(","):
        with suppress(ValueError):  # the host or the entry is a name
            if entry.strip() == host or ip_address(host) in ip_network(entry.strip()):
                return False
    return bool(get("grpc_proxy", get("https_proxy", get("http_proxy"))))
