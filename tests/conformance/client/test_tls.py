"""Servers that speak TLS, and what is said where the two sides do not."""

from collections.abc import Iterator

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.client import NO_CREDENTIALS, ClientError, Credentials, EtcdClient
from miniet.probe.capture import read_capture
from tests.support.tls_files import Files


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Files:
    return Files(tmp_path_factory.mktemp("tls") / "files")


@pytest.fixture(scope="module")
def endpoint(files: Files) -> Iterator[str]:
    """Address of a TLS server."""
    with miniet.Server(config=files.config()) as etcd:
        yield etcd.endpoint


@pytest.fixture(scope="module")
def strict(files: Files) -> Iterator[str]:
    """Address of a TLS server that wants client certificates."""
    with miniet.Server(config=files.config(trusted_ca_file=files.ca)) as etcd:
        yield etcd.endpoint


def refusal(endpoint: str, credentials: Credentials = NO_CREDENTIALS) -> str:
    with (
        pytest.raises(ClientError) as refused,
        EtcdClient(endpoint, credentials=credentials) as client,
    ):
        client.status()
    return str(refused.value)


def test_memory_capture_can_be_read_over_tls(endpoint: str, files: Files) -> None:
    capture = read_capture(endpoint, credentials=Credentials(cacert=files.ca))
    assert capture.product.startswith("miniet")
    assert capture.health is not None
    assert capture.health.members[0].applied_index


def test_insecure_skip_tls_verify_connects_without_a_ca(
    strict: str, files: Files
) -> None:
    credentials = Credentials(
        insecure_skip_tls_verify=True, cert=files.client_cert, key=files.client_key
    )
    with EtcdClient(f"https://{strict}", credentials=credentials) as client:
        assert client.put(b"key") == 2


def test_plaintext_client_error_suggests_https(endpoint: str) -> None:
    assert refusal(endpoint) == (
        f"{endpoint} requires TLS; use https://{endpoint} and --cacert=FILE"
    )


def test_tls_client_error_suggests_http_for_a_plaintext_server(files: Files) -> None:
    with miniet.Server() as etcd:
        said = refusal(etcd.endpoint, Credentials(cacert=files.ca))
        assert said == (f"{etcd.endpoint} does not use TLS; use http://{etcd.endpoint}")


def test_untrusted_certificate_error_suggests_cacert(endpoint: str) -> None:
    said = refusal(f"https://{endpoint}")
    assert "is not trusted" in said
    assert said.endswith("pass its CA certificate with --cacert=FILE")


def test_missing_client_certificate_error_suggests_cert_and_key(
    strict: str, files: Files
) -> None:
    said = refusal(strict, Credentials(cacert=files.ca))
    assert said.endswith("pass one with --cert=FILE --key=FILE")


def test_hostname_mismatch_error_suggests_a_name_in_the_certificate(
    files: Files,
) -> None:
    cert, key = files.issue("other", "db.example")
    with miniet.Server(config=files.config(cert_file=cert, key_file=key)) as etcd:
        said = refusal(etcd.endpoint, Credentials(cacert=files.ca))
    assert said.endswith("connect with a name in the certificate")


@pytest.mark.extended
def test_commands_read_etcdctl_environment_variables(
    endpoint: str, files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ETCDCTL_CACERT", files.ca)
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", f"https://{endpoint}")
    page = CliRunner().invoke(main, ["doctor"])
    assert page.exit_code == 0, page.output
