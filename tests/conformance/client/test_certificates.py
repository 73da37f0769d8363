"""The client accepts the certificates that etcdctl accepts, and explains others."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

import miniet
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.embedded.cluster.ports import free_ports
from miniet.probe.capture import read_capture
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.tls_files import Files

ETCD, ETCDCTL = find_binary("etcd", "3.6"), find_binary("etcdctl", "3.6")
REAL = pytest.param(
    "etcd",
    marks=[pytest.mark.etcd, pytest.mark.skipif(not ETCD, reason="needs etcd 3.6")],
)
LOOPBACK = x509.IPAddress(ip_address("127.0.0.1"))
SPIFFE = x509.UniformResourceIdentifier("spiffe://example/etcd")
VALID = {
    "P-521": {"new_key": lambda: ec.generate_private_key(ec.SECP521R1())},
    "Ed25519": {"new_key": ed25519.Ed25519PrivateKey.generate},
    "RSA-1024": {"new_key": lambda: rsa.generate_private_key(65537, 1024)},
    "URI first": {"names": [SPIFFE, LOOPBACK]},
}
INVALID = {
    "expired": ({"days": (-2, -1)}, "has expired; replace it, or pass --insecure-"),
    "not yet valid": ({"days": (1, 2)}, "not yet valid.*; replace it, or pass"),
    "no name": ({"names": []}, "connect with a name in the certificate"),
    "for clients": ({"use": x509.OID_CLIENT_AUTH}, "purpose; replace it, or pass"),
}


@pytest.fixture
def files(tmp_path):
    return Files(tmp_path / "tls")


def replace_certificate(files, new_key=None, names=(LOOPBACK,), days=(-1, 1), use=None):
    """Give the server a new key, and a certificate for it from the same CA."""
    key = new_key() if new_key else ec.generate_private_key(ec.SECP256R1())
    start, end = (datetime.now(UTC) + timedelta(days=each) for each in days)
    builder = x509.CertificateBuilder(
        issuer_name=x509.load_pem_x509_certificate(
            files.authority.cert_pem.bytes()
        ).subject,
        subject_name=x509.Name.from_rfc4514_string("CN=etcd"),
        public_key=key.public_key(),
        serial_number=1,
        not_valid_before=start,
        not_valid_after=end,
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), False)
    if use:
        builder = builder.add_extension(x509.ExtendedKeyUsage([use]), False)
    signer = serialization.load_pem_private_key(
        files.authority.private_key_pem.bytes(), None
    )
    pem, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    (files.directory / "server.pem").write_bytes(
        builder.sign(signer, hashes.SHA256()).public_bytes(pem)
    )
    (files.directory / "server.key").write_bytes(
        key.private_bytes(pem, form, serialization.NoEncryption())
    )


@contextmanager
def real_etcd(directory, *flags):
    """Yield an https URL. etcd also gets an http one, for the check of its health."""
    url = f"https://127.0.0.1:{free_ports(1)[0]}"
    etcd = RealEtcd(directory / "data", binary=ETCD)
    etcd.flags = (f"--listen-client-urls={etcd.client_url},{url}", *flags)
    with etcd:
        yield url


@contextmanager
def serving(program, files):
    if program == "miniet":
        with miniet.Server(config=files.config()) as etcd:
            yield etcd.url
    else:
        flags = f"--cert-file={files.cert}", f"--key-file={files.key}"
        with real_etcd(files.directory, *flags) as url:
            yield url


def put(url, **credentials):
    with EtcdClient(url, credentials=Credentials(**credentials)) as client:
        client.put("key", "value")
        return client.get("key")


def etcdctl_works(url, flag):
    command = [ETCDCTL, f"--endpoints={url}", "--command-timeout=2s", flag, "get", "k"]
    return subprocess.run(command, capture_output=True, timeout=60).returncode == 0


@pytest.mark.parametrize(
    ("kind", "program"),
    [
        *((kind, "miniet") for kind in VALID if kind != "RSA-1024"),
        *(pytest.param(kind, "etcd", marks=REAL.marks) for kind in VALID),
    ],
)
def test_valid_certificate_is_accepted_whatever_its_key(files, kind, program):
    replace_certificate(files, **VALID[kind])
    with serving(program, files) as url:
        assert put(url, cacert=files.ca) == b"value"
        assert put(url, insecure_skip_tls_verify=True) == b"value"
        with pytest.raises(ClientError, match="is not trusted"):
            put(url)
        assert program == "miniet" or etcdctl_works(url, f"--cacert={files.ca}")


@pytest.mark.parametrize("program", ["miniet", REAL])
@pytest.mark.parametrize("kind", INVALID)
def test_invalid_certificate_is_accepted_only_without_verification(
    files, kind, program
):
    details, message = INVALID[kind]
    replace_certificate(files, **details)
    with serving(program, files) as url:
        assert put(url, insecure_skip_tls_verify=True) == b"value"
        with pytest.raises(ClientError, match=message):
            put(url, cacert=files.ca)
        if program == "etcd":
            assert etcdctl_works(url, "--insecure-skip-tls-verify")
            assert not etcdctl_works(url, f"--cacert={files.ca}")


@pytest.mark.parametrize("program", [REAL])
def test_members_and_alarms_are_read_from_an_etcd_with_auto_tls(program, tmp_path):
    unverified = Credentials(insecure_skip_tls_verify=True)
    with real_etcd(tmp_path, "--auto-tls", "--quota-backend-bytes=100000") as url:
        with (
            EtcdClient(url, credentials=unverified) as client,
            pytest.raises(ClientError, match="database space exceeded"),
        ):
            client.put("key", bytes(200_000))
        health = read_capture(url, credentials=unverified).health
    assert "NOSPACE" in str(health.alarms)


def test_own_client_of_a_server_accepts_its_expired_certificate(files):
    replace_certificate(files, days=(-2, -1))
    with miniet.Server(config=files.config()) as etcd:
        assert etcd.client().put("key") == 2


@pytest.mark.parametrize("program", [REAL])
def test_rejected_client_certificate_is_named_with_the_servers_reason(program, files):
    cert, key = files.issue("own", "127.0.0.1")
    replace_certificate(files, days=(-2, -1))
    flags = f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={files.ca}"
    with (
        real_etcd(files.directory, *flags) as url,
        pytest.raises(ClientError, match=f"certificate {files.cert} .*EXPIRED"),
    ):
        put(url, cacert=files.ca, cert=files.cert, key=files.key)


def put_from_threads(client):
    with ThreadPoolExecutor(8) as pool:
        return sorted(pool.map(client.put, "abcdefgh")) == [*range(2, 10)]


def watch_a_put(client):
    with client.watch("key") as events:
        return client.put("key") == next(events).revision


FIRST_CALLS = {
    "threads": put_from_threads,
    "watch": watch_a_put,
    "bulk": lambda client: client.put_all((b"%d" % n, b"") for n in range(50)) == 51,
    "snapshot": lambda client: [*client.snapshot()][-1].remaining_bytes == 0,
}


@pytest.mark.parametrize("user", ["", "root"])
@pytest.mark.parametrize("first_call", FIRST_CALLS.values(), ids=FIRST_CALLS)
def test_first_call_runs_once_although_grpcio_rejects_the_key(files, first_call, user):
    replace_certificate(files, **VALID["Ed25519"])
    credentials = Credentials(cacert=files.ca, user=user, password="secret")
    with (
        miniet.Server(config=files.config(), users=user and {user: "secret"}) as etcd,
        EtcdClient(etcd.url, credentials=credentials) as client,
    ):
        assert first_call(client)


@pytest.mark.parametrize("kind", ["P-521", "Ed25519"])
def test_client_certificate_may_have_a_key_that_grpcio_rejects(files, kind):
    cert, key = files.issue("own", "127.0.0.1")
    replace_certificate(files, **VALID[kind])
    config = files.config(cert_file=cert, key_file=key, trusted_ca_file=files.ca)
    with miniet.Server(config=config) as etcd:
        assert put(etcd.url, cacert=files.ca, cert=files.cert, key=files.key)


ALERT = "SSLV3_ALERT_HANDSHAKE_FAILURE"


@pytest.mark.parametrize(
    ("tls", "message"),
    [
        (True, f"upstream connect error: {ALERT}"),
        (False, f"failed to connect to all addresses; last error: UNKNOWN: a: {ALERT}"),
    ],
)
def test_call_is_not_repeated_if_the_server_reports_a_handshake_failure(tls, message):
    with miniet.Server(tls=tls) as etcd, etcd.failing("Put", message=message) as fault:
        with pytest.raises(ClientError, match=ALERT):
            etcd.client().put("key")
        assert fault.count == 1


def test_channel_that_grpcio_could_not_connect_is_closed(files):
    replace_certificate(files, **VALID["Ed25519"])
    with (
        miniet.Server(config=files.config()) as etcd,
        EtcdClient(etcd.url, credentials=Credentials(cacert=files.ca)) as client,
    ):
        first = client._channel
        client.put("key")
        with pytest.raises(ValueError, match="closed channel"):
            first.unary_unary("/etcdserverpb.KV/Range")(b"")


def test_failed_handshake_does_not_reopen_a_closed_client(files):
    replace_certificate(files, **VALID["Ed25519"])
    with miniet.Server(config=files.config()) as etcd:
        with EtcdClient(etcd.url, credentials=Credentials(cacert=files.ca)) as client:
            future = client.begin_range(b"key")
            future.exception()
        with pytest.raises(ClientError, match="P-521 and Ed25519"):
            client.result(future)
        with pytest.raises(ValueError, match="closed channel"):
            client.get("key")
