"""The self-signed certificates of `--auto-tls` and `--peer-auto-tls`.

They encrypt the traffic, but a client can verify one only if it is given the file.
"""

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from miniet.clock import time
from miniet.common.private_files import open_private
from miniet.server.settings.config import Config
from miniet.server.transport.client_certificates import import_x509


def with_own_certificate(config: Config, data_dir: Path) -> Config:
    """Return `config` with a self-signed certificate, generated if it is missing.

    Args:
        data_dir: the files are stored in its `fixtures/client`, as in etcd.
    Raises:
        ConfigError, OSError: as `own_certificate`.
    """
    cert, key = own_certificate(
        data_dir / "fixtures" / "client",
        config.listen_client_urls + config.listen_metrics_urls,
        config.self_signed_cert_validity_years,
    )
    return replace(config, cert_file=cert, key_file=key)


def own_certificate(
    directory: Path, urls: Iterable[str], validity_years: int, flag: str = "--auto-tls"
) -> tuple[str, str]:
    """Return the paths of a certificate and its key, generating them if missing.

    Args:
        urls: the certificate covers the hosts of these URLs.
        flag: the flag that requested the certificate, for the error message.
    Raises:
        ConfigError: `cryptography` is missing.
        OSError: a file cannot be written.
    Source: etcd v3.6.14 client/pkg/transport/listener.go, SelfCert; tested against
    etcd.
    """
    cert, key = directory / "cert.pem", directory / "key.pem"
    if not (cert.exists() and key.exists()):
        x509 = import_x509(flag)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        hosts = sorted({urlsplit(url).hostname or "" for url in urls})
        certificate, private = _make(x509, hosts, validity_years)
        cert.write_bytes(certificate)
        key.unlink(missing_ok=True)
        with open_private(key, "xb") as file:
            file.write(private)
    return str(cert), str(key)


def _make(x509: Any, hosts: list[str], validity_years: int) -> tuple[bytes, bytes]:
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP521R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "etcd")])
    now = datetime.fromtimestamp(time(), UTC)
    validity_years = min(validity_years, 9999 - now.year)  # X.509's last year
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now)
        .not_valid_after(now + timedelta(days=365 * validity_years))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(
            x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]),
            critical=False,
        )
        .add_extension(
            x509.SubjectAlternativeName([_name_of(x509, host) for host in hosts]),
            critical=False,
        )
        .sign(key, hashes.SHA512())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(
        pem,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    return certificate.public_bytes(pem), private


def _name_of(x509: Any, host: str) -> Any:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)
