"""A closing connection on a link that loses packets, between two network namespaces."""

import ctypes
import shutil
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import miniet
from miniet.server.transport import closing
from tests.integration.embedded.test_closing import (
    GET,
    PUT,
    connect,
    expect_new_sockets,
    sockets,
)
from tests.support.proc import needs_proc

pytestmark = [needs_proc, pytest.mark.extended]

CLONE_NEWNET = 0x40000000
SERVER, CLIENT = "192.0.2.1", "192.0.2.2"
CLIENT_MAC, UNUSED_MAC = "02:00:00:00:00:02", "02:00:00:00:00:03"


class Host(ThreadPoolExecutor):
    """A thread whose network namespace disappears with it."""

    def run(self, function, *arguments):
        return self.submit(function, *arguments).result()

    def ip(self, command):
        self.run(subprocess.check_call, ["ip", *command.split()])


class Link:
    def __init__(self, near, far):
        self.near, self.far = near, far
        if not shutil.which("ip"):
            pytest.skip("needs iproute2")
        if any(
            host.run(ctypes.CDLL(None).unshare, CLONE_NEWNET) for host in (near, far)
        ):
            pytest.skip("needs root, to create network namespaces")
        peer = f"eth0 address {CLIENT_MAC} netns {far.run(threading.get_native_id)}"
        try:
            near.ip(f"link add eth0 type veth peer name {peer}")
        except subprocess.CalledProcessError:
            pytest.skip("needs veth devices")
        for host, address in (near, SERVER), (far, CLIENT):
            host.ip(f"address add {address}/24 dev eth0")
            host.ip("link set eth0 up")
            host.ip("link set lo up")

    def lose_responses(self, is_lossy=True):
        """Address the server's packets so that the client's interface drops them."""
        mac = UNUSED_MAC if is_lossy else CLIENT_MAC
        self.near.ip(f"neighbour replace {CLIENT} lladdr {mac} dev eth0")


@pytest.fixture
def link():
    with Host(1) as near, Host(1) as far:
        yield Link(near, far)


@pytest.fixture(params=[False, True], ids=["plain", "tls"])
def server(request, link):
    server = miniet.Server(host=SERVER, tls=request.param)
    link.near.run(server.start)
    yield server
    link.near.run(server.stop)


@pytest.fixture
def closed(monkeypatch):
    """An event that is set once a transport has left its socket to linger."""
    event, connection_lost = threading.Event(), closing._Lingering.connection_lost

    def spy(self, error):
        connection_lost(self, error)
        event.set()

    monkeypatch.setattr(closing._Lingering, "connection_lost", spy)
    return event


def read_all(client):
    return b"".join(iter(lambda: client.recv(2**16), b""))


def test_lost_response_is_retransmitted(link, server, closed, monkeypatch):
    monkeypatch.setattr(closing, "_ACK_S_MAX", 60)
    before = sockets()
    with link.far.run(connect, server, GET) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link.lose_responses()
        client.sendall(PUT)
        assert closed.wait(30)
        client.sendall(b"\r\n")  # a closed socket would reset the connection
        link.lose_responses(False)
        assert b'"revision":"2"' in read_all(client)
        expect_new_sockets(1, before, "the acknowledgment")


def test_connection_to_a_vanished_client_closes_after_the_ack_timeout(
    link, server, monkeypatch
):
    monkeypatch.setattr(closing, "_ACK_S_MAX", 0.05)
    before = sockets()
    with link.far.run(connect, server, GET) as client:
        link.lose_responses()
        client.sendall(PUT)
        expect_new_sockets(1, before, "no acknowledgment")


def test_client_sees_end_of_stream_even_while_the_server_waits_for_acks(
    link, server, monkeypatch
):
    monkeypatch.setattr(closing, "unsent_bytes", lambda *_, **__: 100)
    with link.far.run(connect, server, PUT) as client:
        client.settimeout(10)
        assert b'"revision":"2"' in read_all(client)
    monkeypatch.undo()


def test_close_does_not_wait_for_the_ack_of_a_local_client(link, server, monkeypatch):
    monkeypatch.setattr(closing, "_FIRST_POLL_S", 60)
    before = sockets()
    with link.near.run(connect, server, GET) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        client.sendall(PUT)
        expect_new_sockets(1, before, "a delayed acknowledgment")
