"""TLS on client and metrics URLs, with certificates of a CA made for the test."""

import asyncio
import http.client
import logging
import os
import shutil
import socket
import ssl
import subprocess
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest

import miniet
from miniet.server.node import NEW_EVENT_LOOP
from tests.support.api_client import ApiClient, Refusal
from tests.support.binaries import find_binary
from tests.support.http2 import PREFACE, SETTINGS, frame
from tests.support.proc import needs_proc
from tests.support.served import wait_until
from tests.support.tls_files import HTTPS, Files

VERSIONS = '{"etcdserver":"3.6.14","etcdcluster":"3.6.0","storage":"3.6.0"}'


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path / "tls")


def ask(url: str, context: ssl.SSLContext, path: str = "/version") -> int:
    connection = http.client.HTTPSConnection(
        urlsplit(url).netloc, timeout=10, context=context
    )
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        response.read()
        return response.status
    finally:
        connection.close()


def test_grpc_and_http_are_served_over_tls(files: Files) -> None:
    with miniet.Server(config=files.config()) as etcd:
        assert etcd.client_urls == (f"https://{etcd.endpoint}",)
        with ApiClient(files.channel(etcd.endpoint)) as client:
            client.put(b"k", b"v")
            assert client.get(b"k") == b"v"
            [member] = client.call("MemberList").members
            assert list(member.clientURLs) == list(etcd.client_urls)
        assert ask(etcd.client_urls[0], files.context()) == 200


@pytest.mark.parametrize(
    ("offered", "spoken"),
    [
        (["h2"], "h2"),
        (["http/1.1"], "http/1.1"),
        (["h2", "http/1.1"], "http/1.1"),
        ([], None),
    ],
)
def test_alpn_prefers_http1_when_the_client_offers_both(
    files: Files, offered: list[str], spoken: str | None
) -> None:
    context = files.context()
    if offered:
        context.set_alpn_protocols(offered)
    with (
        miniet.Server(config=files.config()) as etcd,
        socket.create_connection(("127.0.0.1", etcd.port), timeout=10) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as line,
    ):
        assert line.selected_alpn_protocol() == spoken
        if spoken == "h2":
            line.sendall(PREFACE + frame(SETTINGS))
            assert line.recv(9)[3] == SETTINGS
        else:
            line.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
            assert line.recv(100).startswith(b"HTTP/1.1 200")


def test_http_and_https_urls_may_be_mixed(files: Files) -> None:
    urls = ("http://127.0.0.1:0", *HTTPS)
    config = files.config(listen_client_urls=urls, listen_metrics_urls=urls)
    with miniet.Server(config=config) as etcd:
        for plain, secure in (etcd.client_urls, etcd.metrics_urls):
            connection = http.client.HTTPConnection(urlsplit(plain).netloc, timeout=10)
            connection.request("GET", "/health")
            assert connection.getresponse().status == 200
            connection.close()
            assert ask(secure, files.context(), "/health") == 200
            assert ask(secure, files.context(), "/metrics") == 200


@pytest.mark.parametrize(
    "setting", ["trusted_ca_file", "trusted_ca_file client_cert_auth"]
)
def test_client_without_a_certificate_is_rejected(files: Files, setting: str) -> None:
    settings: dict[str, object] = {"trusted_ca_file": files.ca}
    if "client_cert_auth" in setting:
        settings["client_cert_auth"] = True
    with miniet.Server(config=files.config(**settings)) as etcd:
        with pytest.raises((OSError, http.client.HTTPException)):
            ask(etcd.client_urls[0], files.context())
        with ApiClient(files.channel(etcd.endpoint)) as client:
            assert client.refusal("Put", key=b"k").code == "UNAVAILABLE"
        assert ask(etcd.client_urls[0], files.context(with_certificate=True)) == 200
        with ApiClient(files.channel(etcd.endpoint, with_certificate=True)) as client:
            client.put(b"k")


def test_system_cas_are_used_without_a_trusted_ca_file(
    files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", files.ca)  # read by OpenSSL
    with miniet.Server(config=files.config(client_cert_auth=True)) as etcd:
        assert ask(etcd.client_urls[0], files.context(with_certificate=True)) == 200
        with pytest.raises((OSError, http.client.HTTPException)):
            ask(etcd.client_urls[0], files.context())


def test_certificate_of_another_ca_is_rejected(files: Files, tmp_path: Path) -> None:
    others = Files(tmp_path / "others")
    context = files.context()
    context.load_cert_chain(others.client_cert, others.client_key)
    for settings in ({"trusted_ca_file": files.ca}, {"client_cert_auth": True}):
        with (
            miniet.Server(config=files.config(**settings)) as etcd,
            pytest.raises((OSError, http.client.HTTPException)),
        ):
            ask(etcd.client_urls[0], context)


def test_plaintext_connection_is_rejected_and_logged(
    files: Files, caplog: pytest.LogCaptureFixture
) -> None:
    with (
        caplog.at_level(logging.WARNING),
        miniet.Server(config=files.config()) as etcd,
        socket.create_connection(("127.0.0.1", etcd.port), timeout=10) as line,
    ):
        line.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
        assert b"HTTP/1.1" not in line.recv(1000)
        assert ask(etcd.client_urls[0], files.context()) == 200
    [record] = caplog.records
    assert record.getMessage().startswith("rejected connection client=('127.0.0.1', ")


def test_stop_closes_unfinished_handshakes(files: Files) -> None:
    with miniet.Server(config=files.config()) as etcd:
        silent = [
            socket.create_connection(("127.0.0.1", etcd.port), timeout=10)
            for _ in range(3)
        ]
        silent[1].sendall(b"\x16\x03\x01")
        assert ask(etcd.client_urls[0], files.context()) == 200
    for line in silent:
        with line:
            assert line.recv(1) == b""


def test_tls_works_on_the_default_asyncio_loop(files: Files) -> None:
    async def scene() -> None:
        config = files.config(trusted_ca_file=files.ca)
        async with miniet.AsyncServer(config=config) as etcd:
            certified = files.context(with_certificate=True)
            [url] = etcd.client_urls
            assert await asyncio.to_thread(ask, url, certified) == 200
            with pytest.raises((OSError, http.client.HTTPException)):
                await asyncio.to_thread(ask, url, files.context())
            silent = socket.create_connection(("127.0.0.1", etcd.port), timeout=10)
            assert await asyncio.to_thread(ask, url, certified) == 200
        with silent:
            assert silent.recv(1) == b""

    asyncio.run(scene())


@needs_proc
def test_rejected_connections_leak_no_file_descriptors(files: Files) -> None:
    def descriptors() -> int:
        return len(os.listdir("/proc/self/fd"))

    with miniet.Server(config=files.config(trusted_ca_file=files.ca)) as etcd:
        certified = files.context(with_certificate=True)
        assert ask(etcd.client_urls[0], certified) == 200
        before = descriptors()
        for number in range(10):
            with socket.create_connection(("127.0.0.1", etcd.port)) as line:
                line.sendall(b"nonsense\n" if number % 2 else b"\x16\x03\x01")
                line.shutdown(socket.SHUT_WR)
                while line.recv(100):
                    pass
        assert ask(etcd.client_urls[0], certified) == 200
        wait_until(lambda: descriptors() <= before, "all connections are closed")


def test_replaced_certificate_is_used_for_the_next_connection(files: Files) -> None:
    def shown(url: str) -> bytes:
        parts = urlsplit(url)
        with (
            socket.create_connection((parts.hostname, parts.port)) as plain,
            files.context().wrap_socket(plain, server_hostname="127.0.0.1") as line,
        ):
            return line.getpeercert(binary_form=True) or b""

    with miniet.Server(config=files.config()) as etcd:
        [url] = etcd.client_urls
        first = shown(url)
        assert shown(url) == first
        files.issue("server", "127.0.0.1")
        second = shown(url)
        assert second != first
        Path(files.key).unlink()
        with pytest.raises((ssl.SSLError, ConnectionError)):
            shown(url)
        files.issue("server", "127.0.0.1")
        assert shown(url) not in (first, second, b"")


# ---- starts that fail


def missing_certificate(files: Files) -> str:
    os.unlink(files.cert)
    return f"open {files.cert}: no such file or directory"


def missing_key(files: Files) -> str:
    os.unlink(files.key)
    return f"open {files.key}: no such file or directory"


def missing_ca(files: Files) -> str:
    os.unlink(files.ca)
    return f"open {files.ca}: no such file or directory"


def key_of_another(files: Files) -> str:
    files.key = files.client_key
    return "tls: private key does not match public key"


def certificate_that_is_none(files: Files) -> str:
    Path(files.cert).write_text("certificate\n")
    return f"cannot load {files.cert} and {files.key}"


@pytest.mark.parametrize(
    "spoil",
    [
        missing_certificate,
        missing_key,
        missing_ca,
        key_of_another,
        certificate_that_is_none,
    ],
)
def test_unusable_tls_file_fails_startup(
    files: Files, spoil: Callable[[Files], str]
) -> None:
    """Source: the words of etcd 3.4.23, where it is not the library's to say."""
    text = spoil(files)
    with pytest.raises(miniet.StartError) as caught:
        miniet.Server(config=files.config(trusted_ca_file=files.ca)).start()
    assert str(caught.value).startswith(text)


def test_tls_files_are_not_read_without_an_https_url(
    files: Files, caplog: pytest.LogCaptureFixture
) -> None:
    config = files.config(listen_client_urls=("http://127.0.0.1:0",), cert_file="none")
    with caplog.at_level(logging.WARNING), miniet.Server(config=config) as etcd:
        assert etcd.client_urls[0].startswith("http:")
    assert "TLS settings do not apply" in caplog.text


# ---- the field's own clients


@pytest.mark.etcd
def test_etcdctl_connects_with_a_client_certificate(files: Files) -> None:
    etcdctl = find_binary("etcdctl", "3.4")
    if etcdctl is None:
        pytest.skip("no etcdctl 3.4 on this machine")
    config = files.config(trusted_ca_file=files.ca, client_cert_auth=True)
    with miniet.Server(config=config) as etcd:
        command = [
            etcdctl,
            f"--endpoints={etcd.client_urls[0]}",
            f"--cacert={files.ca}",
        ]
        certified = [
            *command, f"--cert={files.client_cert}", f"--key={files.client_key}"
        ]  # fmt: skip
        for words, answer in (
            (["put", "k", "v"], "OK\n"),
            (["get", "k"], "k\nv\n"),
            (["endpoint", "health"], ""),
        ):
            done = run([*certified, *words])
            assert (done.returncode, done.stdout) == (0, answer), done.stderr
        refused = run([*command, "--command-timeout=1s", "get", "k"])
        assert refused.returncode != 0


def test_curl_works_with_any_alpn_setting(files: Files) -> None:
    curl = shutil.which("curl")
    if curl is None:
        pytest.skip("no curl on this machine")
    with miniet.Server(config=files.config()) as etcd:
        url = f"{etcd.client_urls[0]}/version"
        for words in ([], ["--http1.1"], ["--no-alpn"]):
            done = run([curl, "-sS", "--cacert", files.ca, *words, url])
            assert done.stdout == VERSIONS, done


def run(command: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        env={**os.environ, "ETCDCTL_API": "3"},
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"client_cert_auth": True}, None),
        ({}, Refusal("INVALID_ARGUMENT", "etcdserver: user name is empty")),
    ],
)
def test_certificate_common_name_identifies_the_user_if_certificates_are_required(
    files: Files, settings: dict[str, bool], error: Refusal | None
) -> None:
    config = files.config(trusted_ca_file=files.ca, bcrypt_cost=4, **settings)
    with (
        miniet.Server(config=config) as etcd,
        ApiClient(files.channel(etcd.endpoint, with_certificate=True)) as client,
    ):
        client.call("UserAdd", name="root", password="secret")
        client.call("UserGrantRole", user="root", role="root")
        client.call("UserAdd", name="ann", options={"no_password": True})
        client.call("AuthEnable")
        denied = Refusal("PERMISSION_DENIED", "etcdserver: permission denied")
        assert client.refusal("Put", key=b"k") == (error or denied)
        # A token counts more than the certificate.
        client.log_in("root", "secret")
        client.call("UserGrantRole", user="ann", role="root")
        client.metadata = ()
        if error is None:
            client.put(b"k")
            # What a gateway sends with its own certificate is not its own call.
            client.metadata = (("grpcgateway-accept", "*/*"),)
            nobody = Refusal("INVALID_ARGUMENT", "etcdserver: user name is empty")
            assert client.refusal("Put", key=b"k") == nobody


def post(endpoint, context, path, body=b"{}", method="POST", **headers):
    connection = http.client.HTTPSConnection(endpoint, timeout=10, context=context)
    with closing(connection):
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()


LOGIN = b'{"name": "root", "password": "secret"}'


@pytest.mark.parametrize("client_cert_auth", [False, True])
def test_gateway_rejects_a_client_certificate_with_a_common_name_if_auth_is_on(
    files, client_cert_auth
):
    """The responses were taken from etcd 3.4 to 3.7."""
    config = files.config(
        trusted_ca_file=files.ca, bcrypt_cost=4, client_cert_auth=client_cert_auth
    )
    with miniet.Server(config=config) as etcd:
        send = partial(post, etcd.endpoint, files.context(with_certificate=True))
        assert send("/v3/auth/user/add", LOGIN)[0] == 200
        assert send("/v3/auth/user/grant", b'{"user":"root","role":"root"}')[0] == 200
        assert send("/v3/auth/enable")[0] == 200
        assert send("/version", None, "GET")[0] == 200
        if not client_cert_auth:
            assert send("/v3/auth/authenticate", LOGIN)[0] == 200
            return
        rejection = (
            400,
            b"CommonName of client sending a request against gateway will be ignored "
            b"and not used as expected\n",
        )
        for path in ("/v3/auth/authenticate", "/v3beta/kv/range", "/v3/nothing"):
            assert send(path, LOGIN) == rejection
        upgrade = {"Connection": "Upgrade", "Upgrade": "websocket"}
        assert send("/v3/watch", None, "GET", **upgrade) == rejection


def test_generated_certificates_can_log_in_through_the_gateway():
    with miniet.Server(
        tls=True, client_cert_auth=True, users={"root": "secret"}
    ) as etcd:
        files = etcd.certificates
        context = ssl.create_default_context(cafile=files.ca)
        context.load_cert_chain(files.cert, files.key)
        assert post(etcd.endpoint, context, "/v3/auth/authenticate", LOGIN)[0] == 200


@pytest.mark.parametrize("new_loop", [NEW_EVENT_LOOP, asyncio.new_event_loop])
@pytest.mark.parametrize("version", ["TLS1.2", "TLS1.3"])
def test_untrusted_client_certificate_gets_an_unknown_ca_tls_alert(
    files, tmp_path, caplog, version, new_loop
):
    others, context = Files(tmp_path / "others"), files.context()
    context.load_cert_chain(others.client_cert, others.client_key)
    config = files.config(trusted_ca_file=files.ca, tls_max_version=version)

    async def main():
        async with miniet.AsyncServer(config=config) as etcd:
            with pytest.raises(ssl.SSLError, match="ALERT_UNKNOWN_CA"):
                await asyncio.to_thread(ask, etcd.client_urls[0], context)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())
    [message] = caplog.messages
    assert "certificate verify failed" in message


@pytest.mark.parametrize("host", ["0.0.0.0", "localhost", None])
def test_generated_certificate_names_the_host(host: str | None) -> None:
    with miniet.Server(tls=True, host=host) as etcd:
        assert etcd.client().put("a", "1") == 2


@pytest.mark.parametrize("tls", [False, True])
def test_invalid_host_gets_the_same_error_with_tls(tls: bool) -> None:
    with pytest.raises(miniet.ConfigError, match="expected IP in URL"):
        miniet.Server(tls=tls, host="my_host")
