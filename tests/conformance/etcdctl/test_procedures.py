"""Maintenance and recovery procedures end as they do on etcd.

They use etcdctl with its default flags. On miniet, they never wait between two
commands. On a busy machine, etcd can defragment a member before that member has begun
its compaction, so the reference sizes come from an etcd that has finished it.
"""

import json
import random
import re
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice

import pytest

from miniet import Cluster
from miniet.client import ClientError, EtcdClient
from miniet.embedded.cluster.cluster import MINIET, Address
from miniet.embedded.cluster.member import is_miniet
from miniet.embedded.cluster.ports import free_ports
from tests.support.binaries import find_binary

pytestmark = pytest.mark.etcd

MIB = 2**20
BATCH_LIMIT = 1000


@dataclass(frozen=True)
class Load:
    puts: int
    keys: int
    value_bytes: int
    puts_per_txn: int = 1

    def pairs(self):
        draw = random.Random(1)
        for number in range(self.puts):
            yield b"/app/%d" % (number % self.keys), draw.randbytes(self.value_bytes)


TINY = Load(puts=10, keys=3, value_bytes=100)
LARGE = Load(puts=300, keys=3, value_bytes=MIB // 4)
SMALL = Load(puts=20_000, keys=1000, value_bytes=400, puts_per_txn=100)


class Operator:
    """Runs commands on one cluster, and records what must equal etcd's results."""

    def __init__(self, command, release, directory, size):
        self.command, self.release, self.directory = command, release, directory
        self.addresses = [Address(f"m{n}", *free_ports(2)) for n in range(size)]
        self.cluster = None
        self.results = []
        self.sizes = []
        directory.mkdir()

    def start(self, *flags):
        self.cluster = Cluster(
            len(self.addresses),
            self.directory,
            command=self.command,
            addresses=self.addresses,
            has_gates=False,
            # A busy machine must not cause an election.
            flags=["--unsafe-no-fsync", "--election-timeout=2000", *flags],
        )
        self.cluster.start()

    def stop(self):
        if self.cluster:
            self.cluster.stop()

    def run(self, line, *arguments, stdin=b"", fails=False):
        """Run a command and check its exit status; return its output."""
        name, *words = line.split()
        # 3.4 has no etcdutl; its etcdctl does that work.
        tool = find_binary(name, self.release) or find_binary("etcdctl", self.release)
        done = subprocess.run(
            [tool, *words, *map(str, arguments)],
            env={"ETCDCTL_ENDPOINTS": self.cluster.endpoints[0]},
            cwd=self.directory,
            input=stdin,
            capture_output=True,
            check=False,
            timeout=120,
        )
        assert done.returncode == int(fails), (self.command, line, done.stderr)
        return done.stdout.decode()

    def write(self, load):
        pairs = load.pairs()
        with self.cluster.members[0].client() as client:
            while batch := list(islice(pairs, load.puts_per_txn)):
                revision = client.put_together(batch)
        return revision

    def revision(self):
        (member,) = json.loads(self.run("etcdctl endpoint status -w json"))
        return member["Status"]["header"]["revision"]

    def db_sizes(self):
        members = json.loads(self.run("etcdctl endpoint status --cluster -w json"))
        return [member["Status"]["dbSize"] for member in members]

    def record_state(self):
        """Record the keys, the kinds of alarms and the number of members."""
        self.results += [
            self.run("etcdctl get / --prefix --keys-only").split(),
            set(re.findall(r"alarm:(\w+)", self.run("etcdctl alarm list"))),
            len(self.run("etcdctl member list").splitlines()),
        ]

    def defragment(self):
        if not is_miniet(self.command):
            self.wait_for_compaction()
        self.run("etcdctl defrag --cluster")
        self.sizes = self.db_sizes()

    def wait_for_compaction(self):
        """A physical compaction of an old revision fails after the earlier ones end."""
        for member in self.cluster.members:
            with (
                member.client() as client,
                pytest.raises(ClientError, match="compacted"),
            ):
                client.compact(1, physical=True)

    def finish_compaction(self):
        for member in self.cluster.members:
            with member.client() as client:
                client.compact(client.put("/app/0"), physical=True)


def case_study(operator, load):
    operator.start(f"--quota-backend-bytes={6 * 2**30}")
    for key, value in load.pairs():
        operator.run("etcdctl put", key.decode(), stdin=value)
    operator.run("etcdctl compact", load.puts + 1)
    operator.defragment()


def drop_history(operator, load):
    operator.start()
    revision = operator.write(load)
    operator.run("etcdctl compact", revision)
    operator.defragment()
    operator.run("etcdctl get /app/0 --rev", revision - 1, fails=True)
    operator.run("etcdctl compact", revision, fails=True)


def drop_history_in_two_parts(operator, load):
    operator.start()
    revision = operator.write(load)
    operator.run("etcdctl compact", revision // 2)
    operator.run("etcdctl compact", revision)
    operator.defragment()


def delete_everything(operator, load):
    operator.start()
    operator.write(load)
    operator.results.append(operator.run("etcdctl del /app/ --prefix"))
    operator.run("etcdctl compact", operator.revision())
    operator.defragment()


def exceed_quota(operator, load):
    operator.start(f"--quota-backend-bytes={load.puts * load.value_bytes // 2}")
    with suppress(ClientError):
        operator.write(load)
        operator.write(load)  # the quota sees a write only after its commit
    operator.run("etcdctl put /new 1", fails=True)
    operator.record_state()


def recover_from_full_quota(operator, load):
    exceed_quota(operator, load)
    # Between two batches, a defragmentation can leave etcd itself above its quota.
    flags = ["--physical"] * (load.puts > BATCH_LIMIT)
    operator.run("etcdctl compact", operator.revision(), *flags)
    operator.defragment()
    operator.run("etcdctl alarm disarm")
    operator.run("etcdctl put /new 1")


def raise_quota(operator, load):
    exceed_quota(operator, load)
    operator.stop()
    operator.start()
    operator.run("etcdctl put /new 1", fails=True)
    operator.run("etcdctl alarm disarm")
    operator.run("etcdctl put /new 1")


def restart_after_compaction(operator, load):
    operator.start()
    operator.run("etcdctl compact", operator.write(load))
    operator.cluster.restart()
    operator.defragment()


def restore_backup(operator, load, *flags):
    operator.start()
    operator.run("etcdctl compact", operator.write(load))
    operator.run("etcdctl snapshot save backup.db")
    status = json.loads(operator.run("etcdutl snapshot status backup.db -w json"))
    operator.run("etcdctl put /lost 1")
    operator.stop()
    peers = ",".join(f"{each.name}={each.peer_url}" for each in operator.addresses)
    for each in operator.addresses:
        shutil.rmtree(operator.directory / each.name)
        operator.run(
            f"etcdutl snapshot restore backup.db --name {each.name}",
            f"--data-dir={each.name}",
            f"--initial-cluster={peers}",
            f"--initial-advertise-peer-urls={each.peer_url}",
            *flags,
        )
    operator.start()
    operator.results += [status["revision"], operator.revision()]
    operator.defragment()


def restore_backup_at_higher_revision(operator, load):
    if operator.release == "3.4":
        pytest.skip("etcdctl 3.4.23 has no --bump-revision")
    restore_backup(operator, load, "--bump-revision=1000000", "--mark-compacted")
    operator.run("etcdctl get /app/0 --rev", 1_000_000, fails=True)


def continue_with_one_member(operator, load):
    operator.start()
    revision = operator.write(load)
    operator.stop()
    survivors = operator.directory / "survivors"
    shutil.move(operator.directory / "m0", survivors / "m0")
    operator.directory, operator.addresses = survivors, operator.addresses[:1]
    operator.start("--force-new-cluster")
    operator.run("etcdctl compact", revision)
    operator.defragment()


def write_until(done, endpoint, lease):
    """Put a leased key and renew its lease; return the revisions and the errors."""
    revisions, errors = [], []
    with EtcdClient(endpoint) as client:
        while not (revisions and done.is_set()) and len(errors) < 3:
            try:
                revisions.append(client.put("/roll/leased", lease=lease))
                assert client.keep_alive(lease)
            except ClientError as error:
                errors.append(error)
    return revisions, errors


def rolling_restart(operator, load):
    operator.start()
    cluster = operator.cluster
    operator.run("etcdctl compact", operator.write(load))
    lease = cluster.client().lease(600)
    waiting = list(cluster.members)
    while waiting:
        # The worst order: the leader first.
        member = cluster.leader if cluster.leader in waiting else waiting[0]
        waiting.remove(member)
        other = next(each for each in cluster.members if each is not member)
        stopped_id, done = member.raft_status().member_id, threading.Event()
        with (
            other.client().watch("/roll/", prefix=True) as events,
            ThreadPoolExecutor() as threads,
        ):
            writing = threads.submit(write_until, done, other.endpoint, lease)
            try:
                seen = [next(events).revision]
                member.stop()
                assert other.client().status().leader != stopped_id
                assert "Traceback" not in member.log_path.read_text()
                other.client().put(f"/roll/{member.name}")
                member.start()
            finally:
                done.set()
            revisions, errors = writing.result()
            while seen[-1] < revisions[-1]:
                seen.append(next(events).revision)
        assert seen == list(range(revisions[0], revisions[-1] + 1))
        # etcd drops a proposal that reaches its leader during the transfer.
        assert len(errors) <= (0 if is_miniet(operator.command) else 1), errors
    operator.run("etcdctl endpoint health --cluster")
    operator.record_state()
    operator.run(f"etcdctl lease revoke {lease:x}")
    operator.finish_compaction()
    operator.defragment()


def compare(procedure, load, release, size, directory):
    """Run a procedure on etcd and on miniet; return miniet's DB sizes."""
    etcd = find_binary("etcd", release)
    if not (etcd and find_binary("etcdctl", release)):
        pytest.skip(f"needs etcd and etcdctl {release}")
    theirs = Operator([etcd], release, directory / "etcd", size)
    ours = Operator([*MINIET, f"--emulate={release}"], release, directory / "us", size)
    for operator in (theirs, ours):
        try:
            procedure(operator, load)
            operator.record_state()
            if load.puts > BATCH_LIMIT:
                # miniet's defragmentation ran between two batches, and timing decided
                # which. Only the sizes after a second one are comparable.
                operator.finish_compaction()
                operator.defragment()
        finally:
            operator.stop()
    shutil.rmtree(directory)  # up to 1 GiB
    assert ours.results == theirs.results
    # LMDB and bbolt fill their pages differently.
    assert ours.sizes == pytest.approx(theirs.sizes, abs=MIB / 5)
    return ours.sizes


def test_case_study_procedure_shrinks_each_member_to_the_size_of_one_value(tmp_path):
    load = Load(puts=60, keys=1, value_bytes=MIB)
    sizes = compare(case_study, load, "3.6", 3, tmp_path)
    assert sizes == pytest.approx([MIB] * 3, rel=0.1)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("release", ["3.4", "3.6"])
def test_rolling_restart_has_the_same_result_as_on_etcd(release, tmp_path):
    compare(rolling_restart, TINY, release, 3, tmp_path)


def test_rolling_restart_fails_no_request(tmp_path):
    if not find_binary("etcdctl", "3.6"):
        pytest.skip("needs etcdctl 3.6")
    operator = Operator(MINIET, "3.6", tmp_path / "us", 3)
    try:
        rolling_restart(operator, TINY)
    finally:
        operator.stop()
    assert "/roll/leased" in operator.results[0]


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("load", [LARGE, SMALL], ids=["large", "small"])
@pytest.mark.parametrize(
    "procedure",
    [
        drop_history,
        drop_history_in_two_parts,
        delete_everything,
        recover_from_full_quota,
        raise_quota,
        restart_after_compaction,
        restore_backup,
        restore_backup_at_higher_revision,
        continue_with_one_member,
    ],
)
@pytest.mark.parametrize(
    ("release", "size"), [("3.6", 3), ("3.4", 1), ("3.5", 1), ("3.7", 1)]
)
def test_each_maintenance_procedure_has_the_same_result_on_miniet_and_etcd(
    procedure, load, release, size, tmp_path
):
    compare(procedure, load, release, size, tmp_path)
