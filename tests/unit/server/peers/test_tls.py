"""Which members trust each other, by the flags for their certificates."""

import asyncio
import shutil
import socket
import ssl
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from miniet.raft import Message, MessageType
from miniet.server.errors import ConfigError
from miniet.server.node import NEW_EVENT_LOOP
from miniet.server.peers.client import connect, request
from miniet.server.peers.tls import PeerTls, peer_tls_of
from miniet.server.settings.config import Config
from miniet.server.transport import tls as transport_tls
from miniet.server.transport.own_certificate import with_own_certificate
from tests.support.raft_member import wait_until
from tests.support.tls_files import Files
from tests.unit.server.peers.listeners import pair

HEARTBEAT = Message(MessageType.HEARTBEAT, to=2, sender=1, term=5, entries=[])


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path / "tls")


def tls_of(files: Files, host: str = "127.0.0.1", **settings: Any) -> PeerTls:
    cert, key = files.issue("member", host, common_name="member")
    config = Config(
        peer_cert_file=cert,
        peer_key_file=key,
        peer_trusted_ca_file=files.ca,
        **settings,
    )
    tls = peer_tls_of(config, files.directory)
    assert tls is not None
    return tls


async def connects(directory: Path, tls: PeerTls) -> bool:
    """Tell whether a message of a member arrives at another one."""
    async with pair(directory, tls) as (one, two):
        one.network.send([HEARTBEAT])
        await wait_until(lambda: two.messages or one.unreachable)
        return two.messages == [HEARTBEAT]


def test_peers_authenticate_each_other_with_certificates(
    files: Files, tmp_path: Path
) -> None:
    tls = tls_of(files, peer_client_cert_auth=True)

    async def main() -> None:
        async with pair(tmp_path, tls) as (one, two):
            one.network.send([HEARTBEAT])
            await wait_until(lambda: two.messages)
            stranger = ssl.create_default_context(cafile=files.ca)
            with pytest.raises(OSError, match=r"(?i)certificate|closed|reset"):
                await request(two.url, stranger, "GET", "/version", {})

    asyncio.run(main())


@pytest.mark.parametrize(
    ("settings", "may_connect"),
    [
        ({"peer_cert_allowed_cn": "other,member"}, True),
        ({"peer_cert_allowed_cn": "other"}, False),
        ({"peer_cert_allowed_hostname": "127.0.0.1"}, True),
        ({"peer_cert_allowed_hostname": "a.example"}, False),
    ],
)
def test_peer_is_accepted_only_if_its_certificate_name_is_allowed(
    files: Files, tmp_path: Path, settings: dict[str, str], may_connect: bool
) -> None:
    tls = tls_of(files, **settings)
    assert asyncio.run(connects(tmp_path, tls)) is may_connect


def test_peer_auto_tls_generates_working_certificates(tmp_path: Path) -> None:
    tls = peer_tls_of(Config(peer_auto_tls=True), tmp_path)
    assert tls is not None
    assert tmp_path.joinpath("fixtures/peer/key.pem").exists()
    assert asyncio.run(connects(tmp_path, tls))


def test_without_certificates_members_use_no_tls(tmp_path: Path) -> None:
    assert peer_tls_of(Config(), tmp_path) is None


@pytest.mark.parametrize(
    ("host", "skips_check", "may_connect"),
    [
        ("127.0.0.2", False, False),
        ("127.0.0.2", True, True),
        ("localhost", False, True),
        ("*.etcd.test", False, False),
        ("no-host@etcd.test", False, True),
    ],
)
def test_certificate_must_match_the_peer_address(
    files, tmp_path, host, skips_check, may_connect
):
    tls = tls_of(files, host, peer_skip_client_san_verification=skips_check)
    tls.client_context().check_hostname = False
    assert asyncio.run(connects(tmp_path, tls)) is may_connect


def test_https_peer_url_requires_a_certificate(tmp_path):
    with pytest.raises(ConfigError, match="--peer-cert-file"):
        peer_tls_of(Config(listen_peer_urls=("https://127.0.0.1:0",)), tmp_path)


def test_outgoing_connections_use_the_version_and_cipher_flags(files):
    suite = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
    old = tls_of(files, tls_max_version="TLS1.2", cipher_suites=suite).client_context()
    names = [
        each["name"] for each in old.get_ciphers() if each["protocol"] != "TLSv1.3"
    ]
    assert names == ["ECDHE-ECDSA-AES128-GCM-SHA256"]
    assert old.maximum_version == ssl.TLSVersion.TLSv1_2
    new = tls_of(files, tls_min_version="TLS1.3").client_context()
    assert new.minimum_version == ssl.TLSVersion.TLSv1_3


def test_intermediate_ca_is_a_trust_anchor(files, tmp_path):
    files.authority = files.authority.create_child_ca()
    files.authority.cert_pem.write_to_path(files.ca)
    assert asyncio.run(connects(tmp_path, tls_of(files)))


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_ca_without_key_usage_is_accepted(tmp_path, monkeypatch):
    """Python's default context rejects it from 3.13 on."""
    monkeypatch.chdir(tmp_path)
    Path("ext").write_text("subjectAltName=IP:127.0.0.1")
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for command in (
        f"req -x509 {key} -keyout ca.key -out ca -subj /CN=ca",
        f"req {key} -keyout key -out csr -subj /CN=member",
        "x509 -req -in csr -CA ca -CAkey ca.key -set_serial 1 -extfile ext -out cert",
    ):
        subprocess.run(["openssl", *command.split()], check=True, capture_output=True)
    config = Config(
        peer_cert_file="cert", peer_key_file="key", peer_trusted_ca_file="ca"
    )
    assert asyncio.run(connects(tmp_path, peer_tls_of(config, tmp_path)))


def test_cancelling_a_dial_just_as_its_tls_handshake_ends_logs_nothing(files, caplog):
    """The server responds in memory, which is how fast it seems to a starved member."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(*files.issue("server", "127.0.0.1"))

    async def dial(port):
        task, client = asyncio.current_task(), files.context()

        def wrap_bio(incoming, outgoing, **options):
            tls = ssl.SSLContext.wrap_bio(client, incoming, outgoing, **options)
            for side in (tls, server.wrap_bio(outgoing, incoming, server_side=True)):
                with suppress(ssl.SSLWantReadError):
                    side.do_handshake()
            task.cancel()
            return tls

        client.wrap_bio = wrap_bio
        with pytest.raises(asyncio.CancelledError):
            await connect(f"https://127.0.0.1:{port}", client, None)
        await asyncio.sleep(0)

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        asyncio.Runner(loop_factory=NEW_EVENT_LOOP) as runner,
    ):
        runner.run(dial(listener.getsockname()[1]))
    assert not caplog.messages


@pytest.mark.parametrize(
    "flag", ["--auto-tls", "--peer-auto-tls", "--client-crl-file", "--peer-crl-file"]
)
def test_missing_cryptography_error_names_the_flag_that_needs_it(
    files, monkeypatch, flag
):
    cert, key = files.issue("member", "127.0.0.1")
    client = Config(
        listen_client_urls=("https://127.0.0.1:0",),
        cert_file=cert,
        key_file=key,
        client_crl_file=files.ca,
    )
    peer = Config(peer_cert_file=cert, peer_key_file=key, peer_crl_file=files.ca)
    load = {
        "--auto-tls": lambda: with_own_certificate(Config(), files.directory),
        "--peer-auto-tls": lambda: peer_tls_of(
            Config(peer_auto_tls=True), files.directory
        ),
        "--client-crl-file": lambda: transport_tls.tls_of(client),
        "--peer-crl-file": lambda: peer_tls_of(peer, files.directory),
    }[flag]
    monkeypatch.setitem(sys.modules, "cryptography", None)
    with pytest.raises(ConfigError, match=f"^{flag} needs the cryptography package"):
        load()
