"""`PeerTls`: both sides of TLS between members."""

import ssl
from dataclasses import dataclass
from pathlib import Path

from miniet.server.errors import ConfigError
from miniet.server.settings.config import Config
from miniet.server.settings.tls_options import openssl_suites
from miniet.server.transport.own_certificate import own_certificate
from miniet.server.transport.tls import Tls, split_names, versions_of


@dataclass(slots=True)
class PeerTls:
    """A member is a server for the others, and their client.

    server: the server's side, with its files.
    cert_file, key_file: what the client shows; empty: the same as the server.
    checks_servers: whether another member's certificate must be of a trusted CA, and
        for the host of its URL.
    """

    server: Tls
    cert_file: str = ""
    key_file: str = ""
    checks_servers: bool = True
    _client: ssl.SSLContext | None = None
    # The server's context when `_client` was made; a new one means new files.
    _server: ssl.SSLContext | None = None

    def client_context(self) -> ssl.SSLContext:
        """Return the client's side of TLS for the current files.

        Raises:
            OSError: as `Tls.context`.
        """
        server = self.server.context()
        if self._client is None or self._server is not server:
            self._client, self._server = self._load(), server
        return self._client

    def _load(self) -> ssl.SSLContext:
        files = self.server
        # No ALPN: members speak HTTP/1.1 to each other.
        context = files.new_context(
            ssl.PROTOCOL_TLS_CLIENT,
            self.cert_file or files.cert_file,
            self.key_file or files.key_file,
        )
        if not files.trusted_ca_file:
            context.load_default_certs()
        if not self.checks_servers:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def peer_tls_of(config: Config, data_dir: Path) -> PeerTls | None:
    """Load the files for connections between members; None: they use no TLS.

    Args:
        data_dir: a certificate that `peer_auto_tls` makes is kept there.
    Raises:
        ConfigError: an https URL has no certificate, or `cryptography` is missing.
        OSError: a file is missing or invalid.
    """
    cert, key = config.peer_cert_file, config.peer_key_file
    makes_certificate = config.peer_auto_tls and not cert and not key
    if makes_certificate:
        cert, key = own_certificate(
            data_dir / "fixtures" / "peer",
            config.listen_peer_urls,
            config.self_signed_cert_validity_years,
        )
    for url in config.listen_peer_urls:
        if url.startswith("https:") and not (cert and key):
            raise ConfigError(
                f"cannot listen on TLS for {url.partition('//')[2]}: KeyFile and "
                "CertFile are not presented; set --peer-cert-file and "
                "--peer-key-file, or --peer-auto-tls"
            )
    if not cert and not key:
        return None
    server = Tls(
        cert_file=cert,
        key_file=key,
        trusted_ca_file=config.peer_trusted_ca_file,
        client_cert_auth=config.peer_client_cert_auth,
        crl_file=config.peer_crl_file,
        client_hostnames=split_names(config.peer_cert_allowed_hostname),
        client_common_names=split_names(config.peer_cert_allowed_cn),
        suites=openssl_suites(config.cipher_suites),
        versions=versions_of(config),
        checks_address=not config.peer_skip_client_san_verification,
    )
    tls = PeerTls(
        server,
        config.peer_client_cert_file,
        config.peer_client_key_file,
        checks_servers=not makes_certificate,
    )
    tls.client_context()
    return tls
