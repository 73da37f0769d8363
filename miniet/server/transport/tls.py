"""`Tls`: the server's side of TLS, from `--cert-file`, `--key-file` and related flags.

As in etcd, `--trusted-ca-file` alone requires every client to present a certificate,
and any certificate from that CA is accepted, regardless of its names. If the
certificate or key file changes, the next connection uses the new file. The CA file is
reloaded too, although etcd reads it only once.
"""

import os
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from miniet.common.terminal import get_logger
from miniet.server.settings.config import Config
from miniet.server.settings.tls_options import VERSIONS, openssl_suites
from miniet.server.transport.client_certificates import ClientCheck
from miniet.server.transport.tls_alerts import AlertingContext

logger = get_logger(__name__)

ALPN = ("http/1.1", "h2")
"""Protocols that the server offers, the preferred one first.

A gRPC client offers only h2. A client that offers both, such as curl or a browser,
wants a page, and miniet serves pages over HTTP/1.1.
"""

_VERSIONS = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}

_IN_WORDS_OF_GO = {"KEY_VALUES_MISMATCH": "tls: private key does not match public key"}


@dataclass(slots=True, kw_only=True)
class Tls:
    """The server-side TLS settings and certificate files.

    trusted_ca_file: the CA that signs client certificates. If it is empty and
        `client_cert_auth` is set, the system's CAs are used.
    crl_file, crl_flag, client_hostnames, client_common_names: see `ClientCheck`.
    suites: OpenSSL's names of the cipher suites for TLS 1.2; empty: the defaults.
    versions: the oldest and the newest version of TLS.
    checks_address: a client's certificate must match its address; see `check_address`.
    """

    cert_file: str
    key_file: str
    trusted_ca_file: str = ""
    client_cert_auth: bool = False
    crl_file: str = ""
    crl_flag: str = "--client-crl-file"
    client_hostnames: Sequence[str] = ()
    client_common_names: Sequence[str] = ()
    suites: Sequence[str] = ()
    versions: tuple[str, str] = ("TLS1.2", "TLS1.3")
    checks_address: bool = False
    _context: ssl.SSLContext | None = None
    _clients: ClientCheck | None = None
    _stamps: list[tuple[int, int]] = field(default_factory=list)

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for the current files.

        Cost: one `fstat` per file, and 1 ms if a file has changed.

        Raises:
            OSError: a file is missing or invalid. The error has no errno, only a
                message that names the file.
        """
        stamps = [self._stamp(path) for path in self._files()]
        if self._context is None or stamps != self._stamps:
            self._context, self._stamps = self._load(), stamps
        return self._context

    def check_client(self, connection: ssl.SSLObject) -> None:
        """Check a client's certificates after the handshake.

        Raises:
            PermissionError: as `ClientCheck.check`.
        """
        if self._clients is not None:
            self._clients.check(connection)

    def _files(self) -> list[str]:
        return [
            path
            for path in (
                self.cert_file,
                self.key_file,
                self.trusted_ca_file,
                self.crl_file,
            )
            if path
        ]

    def _stamp(self, path: str) -> tuple[int, int]:
        try:
            with open(path, "rb") as file:
                status = os.fstat(file.fileno())
        except OSError as error:
            text = (error.strerror or str(error)).lower()
            raise OSError(f"open {path}: {text}") from error
        return status.st_mtime_ns, status.st_ino

    def new_context(self, side: ssl._SSLMethod, cert: str, key: str) -> ssl.SSLContext:
        """Return a context with the configured versions, cipher suites and CA.

        Raises:
            OSError: a file is missing or invalid.
        """
        context = AlertingContext(side)
        # As in Go, any certificate in the CA file is a trust anchor, and OpenSSL's
        # strict mode (`create_default_context` from Python 3.13 on) stays off.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        oldest, newest = map(_VERSIONS.__getitem__, self.versions)
        context.minimum_version, context.maximum_version = oldest, newest
        if self.suites:
            context.set_ciphers(":".join(self.suites))
        for path in (cert, key):
            self._stamp(path)  # OpenSSL's error would not name a missing file
        try:
            # Without a password callback, OpenSSL would prompt for one on the terminal.
            context.load_cert_chain(cert, key, lambda: "")
        except ssl.SSLError as error:
            reason = _IN_WORDS_OF_GO.get(error.reason) or (
                f"cannot load {cert} and {key} ({error.reason or 'invalid PEM'}); pass "
                "a PEM certificate and its unencrypted private key"
            )
            raise OSError(reason) from error
        if self.trusted_ca_file:
            try:
                context.load_verify_locations(self.trusted_ca_file)
            except ssl.SSLError as error:
                raise OSError(
                    f"cannot load {self.trusted_ca_file}; pass a PEM CA certificate"
                ) from error
        return context

    def _load(self) -> ssl.SSLContext:
        context = self.new_context(
            ssl.PROTOCOL_TLS_SERVER, self.cert_file, self.key_file
        )
        context.set_alpn_protocols(ALPN)
        if self.client_cert_auth and not self.trusted_ca_file:
            context.load_default_certs(ssl.Purpose.CLIENT_AUTH)
        if self.trusted_ca_file or self.client_cert_auth:
            context.verify_mode = ssl.CERT_REQUIRED
        if self.crl_file:
            # Disable session resumption, because a resumed session does not present all
            # certificates again for the revocation check.
            context.num_tickets = 0
            context.options |= ssl.OP_NO_TICKET
        if self.crl_file or self.client_hostnames or self.client_common_names:
            self._clients = self._client_check()
        return context

    def _client_check(self) -> ClientCheck:
        crl = Path(self.crl_file).read_bytes() if self.crl_file else b""
        try:
            return ClientCheck(
                self.client_hostnames, crl, self.client_common_names, self.crl_flag
            )
        except ValueError as error:
            raise OSError(
                f"{self.crl_file} is not a revocation list; pass a PEM or DER CRL"
            ) from error


def tls_of(config: Config) -> Tls | None:
    """Load the files for https URLs; return None if there are no such URLs.

    Raises:
        OSError: as `Tls.context`.
    """
    for url in config.listen_client_urls:
        if url.startswith("http:") and (config.cert_file or config.client_cert_auth):
            logger.warning("TLS settings do not apply to plain HTTP url=%s", url)
    if not config.https_urls:
        return None
    tls = Tls(
        cert_file=config.cert_file,
        key_file=config.key_file,
        trusted_ca_file=config.trusted_ca_file,
        client_cert_auth=config.client_cert_auth,
        crl_file=config.client_crl_file,
        client_hostnames=split_names(config.client_cert_allowed_hostname),
        suites=openssl_suites(config.cipher_suites),
        versions=versions_of(config),
    )
    tls.context()
    return tls


def versions_of(config: Config) -> tuple[str, str]:
    """Return the oldest and the newest version of TLS that the settings allow."""
    # As in Go, if none of the chosen suites is for TLS 1.2, only TLS 1.3 is allowed.
    only_new = config.cipher_suites and not openssl_suites(config.cipher_suites)
    oldest = VERSIONS[-1] if only_new else config.tls_min_version or VERSIONS[0]
    return oldest, config.tls_max_version or VERSIONS[-1]


def split_names(text: str) -> list[str]:
    """Split a comma-separated list of names, dropping empty ones."""
    return [*filter(None, text.split(","))]
