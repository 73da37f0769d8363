"""Three real members follow the advised flags and limit, and survive routine events."""

import os
import subprocess
import time
from contextlib import ExitStack

import pytest

import miniet
from miniet.client import EtcdClient
from tests.support.binaries import find_binary
from tests.support.cgroup import can_create_cgroups, new_cgroup
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

VALUE = os.urandom(500_000)
WRITES_PER_S = 10
PAUSE_S = 35
"""A leader does not truncate its log until 30 s after it has sent a snapshot."""
ETCDCTL = find_binary("etcdctl", "3.6")

pytestmark = [
    pytest.mark.slow,
    pytest.mark.etcd,
    pytest.mark.skipif(not can_create_cgroups(), reason="cannot create a cgroup"),
]


class LimitedCluster:
    """Three members, each in its own cgroup."""

    def __init__(self, stack, binary, folder):
        self.cgroups = [stack.enter_context(new_cgroup()) for _ in range(3)]
        self.members = [
            RealEtcd(folder / f"m{n}", binary=group.wrap(binary, folder / f"etcd{n}"))
            for n, group in enumerate(self.cgroups)
        ]
        peers = ",".join(f"m{n}={m.peer_url}" for n, m in enumerate(self.members))
        for n, member in enumerate(self.members):
            member.flags = [
                f"--name=m{n}",
                f"--initial-cluster={peers}",
                "--election-timeout=3000",
            ]
            member.spawn()
            stack.callback(member.kill)
        for member in self.members:
            member.wait_healthy()

    def by_role(self):
        """Return the running members, the leader last."""

        def leads(member):
            with EtcdClient(member.client_url) as client:
                status = client.status()
            return status.leader == status.header.member_id

        return sorted((m for m in self.members if m.is_running), key=leads)

    def write(self, leader, seconds, *, is_paced=True):
        """Write the load of `seconds`, in real time or as fast as possible."""
        with EtcdClient(leader.client_url, timeout_s=60) as client:
            for _ in range(seconds):
                due = time.monotonic() + is_paced
                puts = ((b"k%d" % (n % 5), VALUE) for n in range(WRITES_PER_S))
                client.compact(client.put_all(puts, in_flight=1))
                time.sleep(max(0, due - time.monotonic()))

    def restart_all(self, flags=(), **variables):
        for member in self.by_role():
            member.stop()
            member.flags = [*member.flags, *flags]
            member.environment |= variables
            member.spawn()
            member.wait_healthy()


def etcdctl(member, *words):
    command = [ETCDCTL, f"--endpoints={member.client_url}", "--command-timeout=1m"]
    subprocess.run([*command, *words], env={}, check=True, capture_output=True)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("release", ["3.5", "3.6"])
def test_no_member_is_oom_killed_under_the_advised_memory_limit(release, tmp_path):
    if not (binary := find_binary("etcd", release)) or not ETCDCTL:
        pytest.skip(f"no etcd {release}")
    with ExitStack() as stack:
        cluster = LimitedCluster(stack, binary, tmp_path)
        *_, leader = cluster.by_role()
        cluster.write(leader, 20)
        diagnosis = miniet.diagnose(leader.client_url)
        [finding] = (each for each in diagnosis.findings if each.kind == "raft-log")
        advice = diagnosis.limit_after_remedies
        assert advice.limit_bytes <= diagnosis.limit_during_fixes.limit_bytes
        full_log_s = sum(finding.flags.values()) // WRITES_PER_S + 15

        cluster.restart_all(
            finding.steps[0].arguments, GOMEMLIMIT=str(advice.go_limit_bytes)
        )
        for cgroup in cluster.cgroups:
            cgroup.set_limit(advice.limit_bytes)

        follower, _, leader = cluster.by_role()
        follower.stop()
        cluster.write(leader, full_log_s, is_paced=False)  # more than the log keeps
        follower.spawn()
        cluster.write(leader, PAUSE_S)
        wait_until(
            lambda: "sent merged snapshot" in leader.log_path.read_text(), "sent"
        )
        etcdctl(leader, "snapshot", "save", str(tmp_path / "backup.db"))
        for member in cluster.by_role():
            etcdctl(member, "defrag")
        cluster.write(leader, 2)

        assert not any(cgroup.is_oom_killed() for cgroup in cluster.cgroups)
        for member in cluster.members:
            member.wait_healthy()
