"""What `miniet view` shows when a member of a real cluster fails.

Each row is one event. It hits m0, the named endpoint and the leader, or else m1. One
`view` and one `view --cluster` watch it. `m0?` is a member without a current reading,
and `new` is the replacement.
"""

import os
import shutil
import signal
from contextlib import ExitStack

import pytest

from miniet.client import ClientError, EtcdClient
from miniet.pb import rpc_pb2
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until
from tests.support.view import get_json, viewing

ETCD = find_binary("etcd", "3.6")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.etcd,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not ETCD, reason="needs etcd 3.6"),
]

TABLE = [
    # event, victim, view, view --cluster
    ("stop", 0, "m0?", "m0? m1 m2"),
    ("stop", 1, "m0", "m0 m1? m2"),
    ("kill", 0, "m0?", "m0? m1 m2"),
    ("kill", 1, "m0", "m0 m1? m2"),
    ("freeze", 0, "m0?", "m0? m1 m2"),
    ("freeze", 1, "m0", "m0 m1? m2"),
    ("freeze_the_others", 0, "m0", "m0 m1? m2?"),
    ("restart", 0, "m0", "m0 m1 m2"),
    ("restart", 1, "m0", "m0 m1 m2"),
    ("replace", 0, "m0?", "m1 m2 new"),
    ("replace", 1, "m0", "m0 m2 new"),
    ("replace_in_place", 0, "new", "m1 m2 new"),
    ("replace_in_place", 1, "m0", "m0 m2 new"),
    ("start_another_cluster", 0, "new", "m0? m1 m2 new"),
    ("start_another_cluster", 1, "m0", "m0 m1? m2"),
    ("replace_the_cluster", 0, "new", "new"),
]


class Members:
    """Three etcds, and the events of the table."""

    def __init__(self, folder, stack):
        self.folder, self.stack, self.frozen = folder, stack, []
        self.all = [RealEtcd(folder / f"m{n}", binary=ETCD) for n in range(3)]
        for member in self.all:
            self.spawn(member, self.all)
        for member in self.all:
            member.wait_healthy()
        wait_until(self.make_m0_lead, "m0 leads", 60, pause_s=0.2)

    def spawn(self, member, cluster, *flags):
        initial = ",".join(f"{each.data_dir.name}={each.peer_url}" for each in cluster)
        member.flags = [
            f"--name={member.data_dir.name}",
            f"--initial-cluster={initial}",
            "--unsafe-no-fsync",
            "--strict-reconfig-check=false",
            *flags,
        ]
        member.spawn()
        self.stack.callback(member.kill)

    def make_m0_lead(self):
        request = rpc_pb2.MoveLeaderRequest(targetID=self.id_of(self.all[0]))
        for member in self.all:
            with EtcdClient(member.client_url) as client:
                try:
                    return client.call(
                        "Maintenance/MoveLeader", request, rpc_pb2.MoveLeaderResponse
                    )
                except ClientError:  # not the leader
                    continue
        return None

    def id_of(self, member):
        with EtcdClient(member.client_url) as client:
            return client.status().header.member_id

    def successor(self, member=None):
        new = RealEtcd(self.folder / "new", binary=ETCD)
        if member:
            new.client_url = member.client_url
        return new

    def stop(self, member):
        member.stop()

    def kill(self, member):
        member.kill()

    def freeze(self, member):
        member.signal(signal.SIGSTOP)
        self.frozen.append(member)

    def freeze_the_others(self, member):
        for other in set(self.all) - {member}:
            self.freeze(other)

    def restart(self, member):
        member.stop()
        member.spawn()
        member.wait_healthy()

    def replace(self, member, *, is_in_place=False):
        new = self.successor(member if is_in_place else None)
        remove = rpc_pb2.MemberRemoveRequest(ID=self.id_of(member))
        add = rpc_pb2.MemberAddRequest(peerURLs=[new.peer_url])
        member.stop()
        shutil.rmtree(member.data_dir)
        self.all[2].wait_healthy()
        with EtcdClient(self.all[2].client_url) as client:
            client.call("Cluster/MemberRemove", remove, rpc_pb2.MemberRemoveResponse)
            client.call("Cluster/MemberAdd", add, rpc_pb2.MemberAddResponse)
        cluster = [new, *(each for each in self.all if each is not member)]
        self.spawn(new, cluster, "--initial-cluster-state=existing")
        new.wait_healthy()

    def replace_in_place(self, member):
        self.replace(member, is_in_place=True)

    def start_another_cluster(self, member):
        member.kill()
        self.spawn(new := self.successor(member), [new])
        new.wait_healthy()

    def replace_the_cluster(self, member):
        for each in self.all:
            each.kill()
        self.start_another_cluster(member)


def names(update):
    return " ".join(sorted(a["name"] + "?" * a["isStale"] for a in update["ages"]))


def times(update):
    """Return the time of each current reading."""
    pairs = zip(update["ages"], update["tracks"], strict=False)
    return {a["key"]: t["points"][-1]["time"] for a, t in pairs if not a["isStale"]}


def settled(url, expected):
    """Return the update once it shows these members, and has read each of them anew."""
    first, updates = None, []

    def has_settled():
        nonlocal first
        updates.append(update := get_json(f"{url}update"))
        if names(update) != expected:
            first = None
            return False
        first = times(update) if first is None else first
        return all(time_s > first[key] + 2 for key, time_s in times(update).items())

    wait_until(has_settled, f"the page shows {expected}", 120, pause_s=0.3)
    return updates[-1]


@pytest.mark.parametrize(("event", "victim", "alone", "together"), TABLE)
def test_view_shows_each_members_state_after_a_failure(
    tmp_path, event, victim, alone, together
):
    with ExitStack() as stack:
        members = Members(tmp_path, stack)
        named = members.all[0]
        words = [named.client_url, "--interval=1"]
        plain = stack.enter_context(viewing(*words, f"--pid={named.pid}"))
        cluster = stack.enter_context(viewing(*words, "--cluster"))
        assert names(get_json(f"{cluster}update")) == "m0 m1 m2"

        getattr(members, event)(members.all[victim])
        for url, expected in ((plain, alone), (cluster, together)):
            update = settled(url, expected)
            text = str(update["regions"])
            assert bool(update["problem"]) == ("?" in expected)
            assert "?" not in expected or "badge good" not in text
            assert "Several members are leaders" not in text
        if event == "restart":
            (track,) = (t for t in update["tracks"] if t["name"] == f"m{victim}")
            assert {"restart", "oom-kill"} & {e["kind"] for e in track["events"]}
        if event == "freeze":
            os.kill(members.frozen[0].pid, signal.SIGCONT)
            assert settled(plain, "m0")["problem"] == ""
            assert settled(cluster, "m0 m1 m2")["problem"] == ""
