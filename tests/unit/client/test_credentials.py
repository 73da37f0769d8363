"""Certificates and users: what etcdctl must be told, and what is wrong with files."""

from pathlib import Path

import pytest

from miniet.client.credentials import Credentials
from miniet.client.endpoint import Endpoint
from miniet.client.errors import ClientError
from tests.support.tls_files import Files

PLAIN = Endpoint("db", 2379)
TLS = Endpoint("db", 2379, is_tls=True)
CERTIFICATES = Credentials(cacert="ca.pem", cert="a b.pem", key="k.pem")

# (credentials, endpoint, environment, words)
ACCESS = [
    (Credentials(), PLAIN, {}, "--endpoints=db:2379"),
    (CERTIFICATES, TLS, {},
     "--endpoints=https://db:2379 --cacert=ca.pem --cert='a b.pem' --key=k.pem"),
    (Credentials(user="root", password="secret"), PLAIN, {},
     "--endpoints=db:2379 --user=root"),
    (Credentials(insecure_skip_tls_verify=True), TLS, {},
     "--endpoints=https://db:2379 --insecure-transport=false "
     "--insecure-skip-tls-verify=true"),
    (CERTIFICATES, TLS, {"ETCDCTL_CACERT": "ca.pem", "ETCDCTL_ENDPOINTS": "db"},
     "--cert='a b.pem' --key=k.pem"),
]  # fmt: skip


@pytest.mark.parametrize("case", ACCESS)
def test_etcdctl_arguments_include_each_credential_exactly_once(
    case: tuple[Credentials, Endpoint, dict[str, str], str],
) -> None:
    credentials, endpoint, environment, words = case
    assert credentials.access(endpoint, environment) == words


def test_certificates_enable_tls_for_an_address_without_a_scheme() -> None:
    assert CERTIFICATES.endpoint("db:2379") == TLS
    assert CERTIFICATES.endpoint("http://db:2379") == PLAIN


def test_tls_error_names_the_invalid_file(tmp_path: Path) -> None:
    files = Files(tmp_path / "tls")
    text = tmp_path / "text"
    text.write_text("no certificate")
    for message, credentials in {
        "/no/file: No such file": Credentials(cacert="/no/file"),
        f"{text} contains no certificate": Credentials(cacert=str(text)),
        "pass a PEM CA certificate": Credentials(
            cacert=str(text), cert=files.cert, key=files.key
        ),
        "needs both --cert and --key": Credentials(cert=files.cert),
        "are not a PEM certificate and its private key": Credentials(
            cert=files.cert, key=files.client_key
        ),
    }.items():
        with pytest.raises(ClientError, match=message):
            credentials.tls()
