"""`etcdctl lock` and `elect` with a holder that is killed and two clients that wait."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from tests.conformance.api.conftest import NEEDS_ETCD_3_6
from tests.conformance.api.targets import ETCD, MINIET, Target, running
from tests.support.binaries import find_binary
from tests.support.served import wait_until

ETCDCTL = find_binary("etcdctl", "3.6")


@pytest.fixture(
    scope="module", params=[MINIET, pytest.param(ETCD, marks=NEEDS_ETCD_3_6)]
)
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Target]:
    directory = tmp_path_factory.mktemp("etcdctl")
    binary = find_binary("etcd", "3.6")
    with running(request.param, directory, binary=binary) as target:
        yield target


@contextmanager
def started(server: Target, *command: str) -> Iterator[subprocess.Popen[str]]:
    assert ETCDCTL is not None
    client = subprocess.Popen(
        [ETCDCTL, f"--endpoints={server.endpoint}", *command],
        stdout=subprocess.PIPE,
        text=True,
    )
    with client:
        try:
            yield client
        finally:
            client.kill()


def queue(server: Target) -> list[bytes]:
    """Return the contenders' keys, oldest first."""
    pairs = server.range(b"name/", b"name0").kvs
    return [pair.key for pair in sorted(pairs, key=lambda kv: kv.create_revision)]


def wait_for(server: Target, count: int) -> None:
    wait_until(lambda: len(queue(server)) == count, f"{count} clients are in line")


@pytest.mark.etcd
@pytest.mark.skipif(ETCDCTL is None, reason="no etcdctl 3.6")
@pytest.mark.parametrize(
    # The lease of a living client must outlast a pause of that client.
    "command",
    [("lock", "name", "--ttl=4"), ("elect", "name", "value")],
)
def test_next_waiter_takes_over_from_a_killed_holder(
    server: Target, command: tuple[str, ...]
) -> None:
    with ExitStack() as stack:
        clients = []
        for count in (1, 2, 3):
            clients.append(stack.enter_context(started(server, *command)))
            wait_for(server, count)
        first, second, third = queue(server)
        outputs = [client.stdout for client in clients]
        assert outputs[0] is not None
        assert outputs[1] is not None
        assert outputs[0].readline() == first.decode() + "\n"
        clients[0].kill()
        if command[0] == "elect":  # its lease would last for a minute
            server.call("LeaseRevoke", ID=int(first.rpartition(b"/")[2], 16))
        assert outputs[1].readline() == second.decode() + "\n"
        assert queue(server) == [second, third]
    for key in queue(server):
        server.call("LeaseRevoke", ID=int(key.rpartition(b"/")[2], 16))
