"""The relay that adds TLS to the client's connections where grpcio cannot."""

import gc
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from random import Random
from traceback import walk_stack

import pytest

import miniet
from miniet.client import ClientError, Credentials, EtcdClient, tls_relay
from miniet.embedded.cluster.ports import free_ports
from tests.support.served import wait_until


@pytest.fixture
def etcd():
    with miniet.Server(tls=True, client_cert_auth=True) as server:
        yield server


def client_of(etcd, url=None):
    files = etcd.certificates
    credentials = Credentials(
        insecure_skip_tls_verify=True, cert=files.cert, key=files.key
    )
    return EtcdClient(url or etcd.url, credentials=credentials)


def test_large_requests_and_responses_cross_on_one_connection(etcd):
    values = {b"key%02d" % n: Random(n).randbytes(1 << 20) for n in range(12)}
    with client_of(etcd) as client, client.watch("key", prefix=True) as events:
        client.put_all(values.items())
        ranges = [client.begin_range(b"key", b"kez") for _ in range(3)]
        client.put_all((b"other" + key, value) for key, value in values.items())
        for future in ranges:
            assert {kv.key: kv.value for kv in client.result(future).kvs} == values
        assert dict(next(events)[1:3] for _ in values) == values


def test_neither_direction_blocks_the_other():
    (client, one), (other, server) = socket.socketpair(), socket.socketpair()
    data = Random(0).randbytes(4 << 20)
    with ThreadPoolExecutor() as pool, one, other, client, server:
        pool.submit(tls_relay._copy, one, other)
        pool.submit(client.sendall, data)  # the server does not read this yet
        sending = pool.submit(server.sendall, data)
        assert client.recv(len(data), socket.MSG_WAITALL) == data
        sending.result()
        assert server.recv(len(data), socket.MSG_WAITALL) == data


def test_connection_without_a_secret_is_not_relayed(etcd):
    with client_of(etcd) as client:
        client.put("key")
        for host in etcd.endpoint, "0.miniet-tls:443", "":
            relay = "127.0.0.1", tls_relay._relay_port(os.getpid())
            with socket.create_connection(relay, timeout=30) as stranger:
                stranger.sendall(f"CONNECT {host} HTTP/1.0\r\n\r\n".encode())
                assert stranger.recv(100) == b""


def relaying_threads():
    return {
        thread
        for thread, top in sys._current_frames().items()
        for frame, _ in walk_stack(top)
        if frame.f_code is tls_relay._serve.__code__
    }


def test_closed_client_leaves_no_connection_and_no_secret(etcd):
    earlier, others = set(tls_relay._routes), relaying_threads()
    with client_of(etcd) as client:
        client.put("key")
        (own,) = relaying_threads() - others
    wait_until(lambda: own not in relaying_threads(), "the end of the connection")
    del client
    gc.collect()
    assert set(tls_relay._routes) <= earlier


def test_client_reconnects_after_its_connection_is_dropped(etcd):
    with client_of(etcd) as client, client.watch("key") as events:
        etcd.drop_connections()
        with pytest.raises(ClientError, match=f"cannot reach {etcd.endpoint}"):
            next(events)
        assert client.put("key") == 2


def test_error_names_the_server_and_not_the_relay(etcd):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with client_of(etcd, address) as client, pytest.raises(ClientError) as error:
        client.status()
    assert str(error.value) == f"cannot reach {address}: Connection refused"
    assert error.value.code == "UNAVAILABLE"


def test_ordinary_verified_connection_needs_no_python_socket(monkeypatch):
    with miniet.Server(tls=True, process=True) as etcd, monkeypatch.context() as patch:
        patch.setattr(socket, "socket", None)
        credentials = Credentials(cacert=etcd.certificates.ca)
        with EtcdClient(etcd.url, credentials=credentials) as client:
            assert client.put("key") == 2


def test_relay_outlives_a_mock_of_socket(etcd, monkeypatch):
    def refuse(*arguments, fileno, **options):
        os.close(fileno)
        raise RuntimeError("this test may not use sockets")

    with client_of(etcd) as client:
        client.put("key")
    relay = "127.0.0.1", tls_relay._relay_port(os.getpid())
    with socket.socket() as stranger, monkeypatch.context() as patch:
        patch.setattr(socket, "socket", refuse)
        stranger.connect(relay)
        assert stranger.recv(1) == b""
    with client_of(etcd) as client:
        assert client.put("key") == 3


GEVENT = "from gevent import monkey; monkey.patch_all()\n"
PROGRAM = """
import atexit, os, sys
from miniet.client import Credentials, EtcdClient

def put():
    url, cert, key = sys.argv[1:]
    credentials = Credentials(insecure_skip_tls_verify=True, cert=cert, key=key)
    with EtcdClient(url, credentials=credentials, timeout_s=30) as client:
        print(client.put("key"), flush=True)
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (GEVENT, "put(); put()"),
        (
            f"{GEVENT}import grpc.experimental.gevent as g; g.init_gevent()",
            "put(); put()",
        ),
        ("import eventlet; eventlet.monkey_patch()", "put(); put()"),
        ("", "atexit.register(put); put()"),
        ("", "put()\nif child := os.fork(): os.waitpid(child, 0)\nelse: put()"),
    ],
    ids=["gevent", "gevent with grpcio", "eventlet", "atexit", "fork"],
)
def test_relay_works_in_unusual_processes(etcd, before, after, monkeypatch):
    monkeypatch.setenv("GRPC_ENABLE_FORK_SUPPORT", "1")
    files = etcd.certificates
    command = [sys.executable, "-c", before + PROGRAM + after]
    command += [etcd.url, files.cert, files.key]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert (done.returncode, done.stdout.split()) == (0, ["2", "3"]), done.stderr
