"""During an alarm, miniet applies entries as etcd does, and checks its own clients."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.conformance.cluster.cluster import Cluster
from tests.conformance.cluster.node import ETCD, MINIET, Kind
from tests.conformance.cluster.test_followed_release import client_of, restart
from tests.support.alarm_histories import (
    HISTORIES,
    add_targets,
    add_users,
    alarm_fields,
    outcomes_after,
    try_requests,
)
from tests.support.api_client import ApiClient

pytestmark = pytest.mark.etcd


def state_of(node):
    """Disarm all alarms, and return the keys, leases and roles."""
    with client_of(node.endpoint, "root") as client:
        for each in client.call("Alarm").alarms:
            fields = {"alarm": each.alarm, "memberID": each.memberID}
            client.call("Alarm", action="DEACTIVATE", **fields)
        pairs = list(client.everything().kvs)
        return pairs, client.leases(), list(client.call("RoleList").roles)


def play(nodes, history):
    for step in history.split():
        if step == "restart":
            # A graceful stop commits the backend, so that no alarm is replayed.
            for node in nodes:
                node.server.stop()
            restart(*nodes)
        else:
            with client_of(nodes[0].endpoint, "root") as client:
                client.call("Alarm", **alarm_fields(step))
            with client_of(nodes[1].endpoint, "root"):  # waits until it is applied
                pass


@pytest.mark.parametrize(
    "release",
    ["3.4", "3.5", *(pytest.param(v, marks=pytest.mark.slow) for v in ("3.6", "3.7"))],
)
def test_members_agree_after_each_history_of_alarms(tmp_path, release):
    # Without `--emulate`, miniet does not join a 3.7 cluster.
    kinds = [Kind(ETCD, release), Kind(MINIET, release if release == "3.7" else "")]
    if not kinds[0].is_here:
        pytest.skip(f"etcd {release} is not installed")
    cluster = Cluster(tmp_path, kinds)
    etcd, own = cluster.nodes
    for node in cluster.nodes:
        node.server.flags += ("--bcrypt-cost=4",)
    with cluster:
        with ApiClient(etcd.endpoint) as client:
            version = client.status().version
            add_users(client)
        for number, history in enumerate(HISTORIES, 1):
            with client_of(etcd.endpoint, "root") as client:
                add_targets(client, number)
            play(cluster.nodes, history)
            for node, rules in ((own, "3.6.0"), (etcd, version)):
                with client_of(node.endpoint, "guest") as client:
                    found = try_requests(client, number)
                assert found == outcomes_after(history, rules), (history, str(node))
            assert state_of(etcd) == state_of(own), history


@pytest.mark.parametrize("restarted", [0, 1], ids=["etcd", "miniet"])
def test_members_agree_on_miniets_entries_if_only_one_has_restarted(
    tmp_path, restarted
):
    cluster = Cluster(tmp_path, [Kind(ETCD, "3.4"), Kind(MINIET, "")])
    etcd, own = cluster.nodes
    for node in cluster.nodes:
        node.server.flags += ("--bcrypt-cost=4",)
    with cluster:
        with ApiClient(etcd.endpoint) as client:
            for number in range(50):
                client.call("Put", key=b"%d" % number)
            add_users(client)
        play(cluster.nodes, "+NOSPACE1")
        cluster.nodes[restarted].server.stop()
        restart(cluster.nodes[restarted])
        with client_of(own.endpoint, "root") as client, ThreadPoolExecutor(4) as pool:
            calls = []
            for number in range(50):  # each new role makes earlier identities stale
                calls.append(pool.submit(client.call, "RoleAdd", name=f"r{number}"))
                calls.append(
                    pool.submit(client.call, "DeleteRange", key=b"%d" % number)
                )
        assert [each.exception() for each in calls] == [None] * 100
        assert state_of(etcd) == state_of(own)
