"""Opens gRPC channels, plain or TLS, and explains why a connection fails."""

import ssl
import threading
from contextlib import suppress
from pathlib import Path
from traceback import walk_tb
from typing import Any

import grpc

from miniet.client.connections import connect, is_proxied_by_grpc
from miniet.client.credentials import Credentials
from miniet.client.endpoint import Endpoint
from miniet.client.patched import grpc_timeout
from miniet.client.tls_relay import relayed_channel

_BACKOFF_S_MAX = 10.0
_CLOSE_S_MAX = 0.1
_LOCKING = "Condition.__enter__", "Condition.__exit__"
_UNKNOWN_ISSUER = {2, 7, 18, 19, 20, 21}
"""OpenSSL's `X509_V_ERR` codes for a certificate that no trusted CA has signed."""
_OPTIONS: list[tuple[str, Any]] = [
    ("grpc.max_send_message_length", -1),
    ("grpc.max_receive_message_length", -1),
    # By default, channels to the same address share a connection. A load generator must
    # open exactly the number of connections that it was asked for.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
]


def open_channel(
    endpoint: Endpoint,
    credentials: Credentials,
    *,
    has_fixed_window: bool = False,
    is_relayed: bool = False,
) -> grpc.Channel:
    """Prepare a channel; its first call connects.

    Args:
        has_fixed_window: keep the flow-control window at 64 KiB. By default, gRPC
            enlarges it to several MiB on a fast connection.
        is_relayed: use Python's TLS instead of grpcio's; see `tls_relay`. This is
            implied if `credentials` skips verification.
    Raises:
        ClientError: a certificate file cannot be read.
    """
    options = [*_OPTIONS, ("grpc.http2.bdp_probe", 0)] if has_fixed_window else _OPTIONS
    if not endpoint.is_tls:
        return grpc.insecure_channel(endpoint.address, options=options)
    context = credentials.tls()  # raises a clear error if a file is wrong
    if is_relayed or credentials.insecure_skip_tls_verify:
        return relayed_channel(endpoint, context, options)
    # gRPC has its own CA certificates. Use the system's, as HTTP requests do.
    trusted = credentials.cacert or ssl.get_default_verify_paths().cafile
    files = trusted, credentials.key, credentials.cert
    contents = (Path(each).read_bytes() if each else None for each in files)
    if endpoint.path:
        options = [*options, ("grpc.ssl_target_name_override", endpoint.host)]
    return grpc.secure_channel(
        endpoint.address, grpc.ssl_channel_credentials(*contents), options=options
    )


class Closer:
    """Closes channels, even after Ctrl-C. Use it as a `with` block around grpcio calls.

    `KeyboardInterrupt` can be raised anywhere in grpcio's Python code. grpcio may then
    keep a lock, or lose track of a call, and `Channel.close` waits for it forever.
    """

    _ORDINARY = grpc.RpcError, ValueError, StopIteration, GeneratorExit
    _was_interrupted = False

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: Any, error: Any, trace: Any) -> None:
        if error is None or isinstance(error, self._ORDINARY):
            return
        self._was_interrupted = True
        # If Ctrl-C interrupts `__enter__` or `__exit__` of a `threading.Condition` in
        # grpcio, the condition stays locked, and `Channel.close` would wait forever.
        # Only the thread that holds a condition can unlock it, so unlock it here.
        for frame, _ in walk_tb(trace):
            if frame.f_code.co_qualname in _LOCKING:
                with suppress(RuntimeError):  # it was not held
                    frame.f_locals["self"].release()
        if kind is RuntimeError and isinstance(error.__context__, KeyboardInterrupt):
            raise error.__context__  # an interrupted `Condition.wait` has lost its lock

    def close(self, channel: grpc.Channel) -> None:
        """Close a channel; after an interruption, wait only briefly for that."""
        try:
            if not self._was_interrupted:
                with self:
                    channel.close()
        finally:
            if self._was_interrupted:
                # A stuck thread also keeps the channel's finalizer from hanging.
                closing = threading.Thread(target=channel.close, daemon=True)
                with suppress(RuntimeError):  # no thread can start while Python exits
                    closing.start()
                    closing.join(_CLOSE_S_MAX)


def wait_out_backoff(endpoint: Endpoint) -> None:
    """Wait until this process's grpcio clients can reach a server after an outage.

    Channels with default options share their connections, and the delay before the next
    attempt to reconnect. So if one client stayed open during the outage, even a new
    client fails until that delay has passed.
    """
    # Only a channel with default options shares the other clients' reconnect delay, but
    # such a channel obeys `http_proxy`. Skip the wait if it would go to a proxy.
    if is_proxied_by_grpc(endpoint.host):
        return
    with grpc.insecure_channel(endpoint.address) as channel, suppress(grpc.RpcError):
        check = channel.unary_unary("/grpc.health.v1.Health/Check", None, None)
        check(b"", timeout=grpc_timeout(_BACKOFF_S_MAX), wait_for_ready=True)


def why_unreachable(endpoint: Endpoint, credentials: Credentials) -> str | None:
    """Return an error message that explains why grpcio could not connect to a server.

    grpcio's own errors say too little, so this opens a test connection with Python's
    `ssl`. For a plaintext endpoint, it checks only whether the server requires TLS.

    Returns:
        None if the test connection shows no cause.
    """
    context = credentials.tls() if endpoint.is_tls else _any_certificate()
    try:
        with connect(endpoint, context) as connection:
            # A server that requires a client certificate reports this only after the
            # handshake, or just closes the connection.
            if endpoint.is_tls and not connection.recv(1) and not credentials.cert:
                return _certificate_wanted(endpoint)
    except ssl.SSLCertVerificationError as error:
        reason = error.verify_message.rstrip(".")
        refused = f"the certificate of {endpoint.address} is not trusted: {reason}"
        if "mismatch" in reason:
            return f"{refused}; connect with a name in the certificate"
        if error.verify_code in _UNKNOWN_ISSUER:
            return f"{refused}; pass its CA certificate with --cacert=FILE"
        return f"{refused}; replace it, or pass --insecure-skip-tls-verify"
    except ssl.SSLError as error:
        if "ALERT" in (error.reason or ""):  # only a TLS server sends alerts
            if not endpoint.is_tls:
                return _tls(endpoint)
            if not credentials.cert:
                return _certificate_wanted(endpoint)
            return (
                f"{endpoint.address} rejected the connection with the certificate "
                f"{credentials.cert} ({error.reason}); check its CA, dates and usage"
            )
    except OSError:
        pass  # the server may not speak TLS, or may not be running
    else:
        return None if endpoint.is_tls else _tls(endpoint)
    return _why_no_tls(endpoint) if endpoint.is_tls else None


def _tls(endpoint: Endpoint) -> str:
    return (
        f"{endpoint.address} requires TLS; use https://{endpoint.address} and "
        "--cacert=FILE"
    )


def _certificate_wanted(endpoint: Endpoint) -> str:
    return (
        f"{endpoint.address} requires a trusted client certificate; "
        "pass one with --cert=FILE --key=FILE"
    )


def _any_certificate() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # without loading any CA
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _why_no_tls(endpoint: Endpoint) -> str | None:
    """Return a message if the server cannot be reached, or responds in plaintext."""
    address = endpoint.address
    try:
        connection = connect(endpoint)
    except OSError as error:  # grpcio does not learn this from the relay
        return f"cannot reach {address}: {error.strerror or error}"
    with connection, suppress(OSError):
        connection.sendall(b"GET /version HTTP/1.0\r\n\r\n")
        if connection.recv(5) == b"HTTP/":
            return f"{address} does not use TLS; use http://{address}"
    return None
