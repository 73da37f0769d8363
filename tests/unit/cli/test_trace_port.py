"""A traced command cannot reach another server on the default port."""

import socket
from contextlib import ExitStack

import pytest

from miniet.cli import trace_port
from miniet.cli.trace_port import reserving_default_port
from miniet.common.system import reserve_port
from miniet.server.errors import StartError
from miniet.server.transport.listening import listen

OTHER_PORT = ["http://127.0.0.1:0"]
IPV6 = pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6")
HOSTS = ["127.0.0.1", "0.0.0.0", *(pytest.param(h, marks=IPV6) for h in ("::1", "::"))]


@pytest.fixture
def port(monkeypatch):
    """A free port that stands in for 2379."""
    with reserve_port(0) as held:
        monkeypatch.setattr(trace_port, "DEFAULT_PORT", held.getsockname()[1])
        yield held.getsockname()[1]


def server(host, port, **options):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family, **options)


@pytest.mark.parametrize("reuse_port", [False, True])
@pytest.mark.parametrize("host", HOSTS)
def test_listener_on_the_default_port_is_refused_with_any_url(port, host, reuse_port):
    with server(host, port, reuse_port=reuse_port):
        for url in (*OTHER_PORT, f"http://localhost:{port}", "unix://etcd:1"):
            with (
                pytest.raises(StartError, match=f"port {port} is in use"),
                reserving_default_port([url]),
            ):
                pass


@pytest.mark.parametrize("host", HOSTS)
def test_no_server_can_take_the_default_port_until_the_last_trace_ends(port, host):
    with ExitStack() as first:
        first.enter_context(reserving_default_port(OTHER_PORT))
        with reserving_default_port(OTHER_PORT):
            first.close()
            with pytest.raises(OSError, match="in use"), server(host, port):
                pass
    server(host, port).close()


@pytest.mark.parametrize(
    "host",
    ["localhost", "127.0.0.1", "127.1", "0.0.0.0", pytest.param("[::1]", marks=IPV6)],
)
def test_traced_server_can_listen_on_the_default_port(port, host):
    urls = [f"http://{host}:{port}"]
    with reserving_default_port(urls):
        for listener in listen(urls)[0].sockets:
            listener.close()


@IPV6
def test_address_that_the_traced_server_does_not_use_stays_reserved(port):
    with (
        reserving_default_port([f"http://127.0.0.1:{port}"]),
        pytest.raises(OSError, match="in use"),
        server("::1", port),
    ):
        pass


def test_connection_in_time_wait_does_not_count_as_a_server(port):
    with (
        server("127.0.0.1", port) as listener,
        socket.create_connection(("127.0.0.1", port)),
    ):
        listener.accept()[0].close()
    with reserving_default_port(OTHER_PORT):
        pass


def test_machine_without_ipv6_is_accepted(port, monkeypatch):
    monkeypatch.setitem(trace_port._LOOPBACK, "::1", socket.AF_UNSPEC)
    with reserving_default_port(OTHER_PORT):
        pass
