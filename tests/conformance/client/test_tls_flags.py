"""What `--auto-tls`, revocation lists, host names, versions and suites let in."""

import socket
import ssl
import urllib.request
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.error import URLError

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

import miniet
from miniet.server.errors import ConfigError, StartError
from tests.support.tls_files import HTTPS, Files

REFUSED = (ConnectionError, URLError)


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Files:
    return Files(tmp_path_factory.mktemp("tls") / "files")


def get(etcd: miniet.Server, context: ssl.SSLContext) -> bytes:
    url = f"https://{etcd.endpoint}/version"
    with urllib.request.urlopen(url, timeout=5, context=context) as response:
        return bytes(response.read())


def revocation_list(files: Files, *revoked: str) -> str:
    """Write a list that is out of date already: etcd does not mind."""
    now = datetime.now(UTC)
    authority = x509.load_pem_x509_certificate(Path(files.ca).read_bytes())
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(authority.subject)
        .last_update(now - timedelta(days=2))
        .next_update(now - timedelta(days=1))
    )
    for path in revoked:
        certificate = x509.load_pem_x509_certificate(Path(path).read_bytes())
        builder = builder.add_revoked_certificate(
            x509.RevokedCertificateBuilder()
            .serial_number(certificate.serial_number)
            .revocation_date(now)
            .build()
        )
    key = serialization.load_pem_private_key(
        files.authority.private_key_pem.bytes(), None
    )
    crl = builder.sign(key, hashes.SHA256())  # type: ignore[arg-type]
    file = files.directory / "crl.pem"
    file.write_bytes(crl.public_bytes(serialization.Encoding.PEM))
    return str(file)


def test_crl_changes_take_effect_without_a_restart(
    files: Files,
) -> None:
    crl = revocation_list(files)
    config = files.config(trusted_ca_file=files.ca, client_crl_file=crl)
    client = files.context(with_certificate=True)
    with miniet.Server(config=config) as etcd:
        assert b"etcdserver" in get(etcd, client)
        revocation_list(files, files.client_cert)
        with pytest.raises(REFUSED):
            get(etcd, client)
        revocation_list(files, files.cert)
        assert b"etcdserver" in get(etcd, client)


def test_client_needs_a_certificate_for_an_allowed_hostname(files: Files) -> None:
    for allowed, is_served in (
        ("x.example,client.example", True),
        ("x.example", False),
    ):
        config = files.config(
            trusted_ca_file=files.ca, client_cert_allowed_hostname=allowed
        )
        with miniet.Server(config=config) as etcd:
            client = files.context(with_certificate=True)
            if is_served:
                assert b"etcdserver" in get(etcd, client)
            else:
                with pytest.raises(REFUSED):
                    get(etcd, client)


@pytest.mark.parametrize(
    ("settings", "version", "cipher"),
    [
        ({"tls_max_version": "TLS1.2"}, "TLSv1.2", ""),
        ({"tls_min_version": "TLS1.3"}, "TLSv1.3", ""),
        (
            {
                "tls_max_version": "TLS1.2",
                "cipher_suites": "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,"
                "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            },
            "TLSv1.2",
            "AES256-GCM-SHA384",
        ),
    ],
)
def test_server_negotiates_the_configured_version_and_cipher_suite(
    files: Files, settings: dict[str, str], version: str, cipher: str
) -> None:
    with miniet.Server(config=files.config(**settings)) as etcd:
        pem = ssl.create_default_context(cafile=files.ca)
        host, port = etcd.endpoint.split(":")
        with (
            socket.create_connection((host, int(port)), timeout=5) as plain,
            pem.wrap_socket(plain, server_hostname=host) as connection,
        ):
            chosen = connection.cipher()
            assert chosen is not None
            assert connection.version() == version
            assert chosen[0].endswith(cipher)


@pytest.mark.parametrize("is_durable", [True, False])
def test_auto_tls_generates_a_certificate_that_clients_can_trust(
    tmp_path: Path, is_durable: bool
) -> None:
    config = miniet.Config(listen_client_urls=HTTPS, auto_tls=True)
    data_dir = tmp_path / "data" if is_durable else None
    with miniet.Server(data_dir, config=config) as etcd:
        host, port = etcd.endpoint.split(":")
        pem = ssl.get_server_certificate((host, int(port)))
        assert b"etcdserver" in get(etcd, ssl.create_default_context(cadata=pem))
    if is_durable:
        files = tmp_path / "data/fixtures/client"
        assert (files / "cert.pem").read_text() == pem
        assert (files / "key.pem").stat().st_mode & 0o777 == 0o600
        with miniet.Server(data_dir, config=config):
            assert (files / "cert.pem").read_text() == pem


def test_invalid_crl_file_fails_startup(files: Files) -> None:
    config = files.config(trusted_ca_file=files.ca, client_crl_file=files.key)
    with pytest.raises(StartError, match="is not a revocation list"):
        miniet.Server(config=config).start()


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        (
            {"tls_min_version": "TLS1.1"},
            'unexpected TLS version "TLS1.1" (must be one of: TLS1.2, TLS1.3)',
        ),
        (
            {"tls_min_version": "TLS1.3", "tls_max_version": "TLS1.2"},
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            {"tls_min_version": "TLS1.3", "cipher_suites": "TLS_AES_128_GCM_SHA256"},
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        ({"cipher_suites": "NOPE"}, 'unexpected TLS cipher suite "NOPE"'),
        (
            {"cipher_suites": "TLS_RSA_WITH_RC4_128_SHA"},
            "cipher suite TLS_RSA_WITH_RC4_128_SHA is not supported by miniet: it is "
            "insecure; remove it from --cipher-suites",
        ),
    ],
)
def test_invalid_tls_settings_are_rejected(settings: dict[str, str], text: str) -> None:
    with pytest.raises(ConfigError) as caught:
        miniet.Config(**settings)  # type: ignore[arg-type]
    assert str(caught.value) == text


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_revoked_client_cannot_resume_its_tls_session(
    files: Files, version: ssl.TLSVersion
) -> None:
    config = files.config(
        trusted_ca_file=files.ca, client_crl_file=revocation_list(files)
    )
    client = files.context(with_certificate=True)
    client.maximum_version = version

    def ask(session: ssl.SSLSession | None) -> tuple[bytes, ssl.SSLSession | None]:
        host, port = etcd.endpoint.split(":")
        with (
            socket.create_connection((host, int(port)), timeout=5) as plain,
            client.wrap_socket(plain, server_hostname=host, session=session) as line,
        ):
            line.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
            return line.recv(1000), line.session

    with miniet.Server(config=config) as etcd:
        response, session = ask(None)
        assert response.startswith(b"HTTP/1.1 200")
        revocation_list(files, files.client_cert)
        try:
            response, _ = ask(session)
        except OSError:
            response = b""
        assert response == b""
