"""The count of raft entries, and the warning of a filling raft log, on real etcds."""

from dataclasses import replace
from urllib.request import urlopen

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence import collect
from miniet.memory.predict.limit import Term
from miniet.pb.rpc_pb2 import TxnRequest
from tests.support.binaries import find_binary

pytestmark = pytest.mark.etcd

RELEASES = ["3.4", "3.6"]
RELEASES += [pytest.param(each, marks=pytest.mark.slow) for each in ("3.5", "3.7")]
TXN_COUNT, TXN_BYTES = 120, 100_000


def cluster_of(size, release, *flags):
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    return miniet.Cluster(size, command=[binary], flags=flags, has_gates=False)


def write_txns(cluster):
    client = cluster.client()
    for _ in range(TXN_COUNT):
        client.put_together((b"/app/%d" % n, bytes(TXN_BYTES // 20)) for n in range(20))
    client.compact(client.status().header.revision)


def saved(member, log, folder):
    member.client().get("any")  # a follower catches up
    with urlopen(f"{member.url}/metrics") as response:
        (folder / "metrics.txt").write_bytes(response.read())
    (folder / "etcd.log").write_text(log)
    return collect(folder / "metrics.txt", folder / "etcd.log")


def with_host(member):
    return collect(member.url, member.log_path, interval_s=0)


def covers_full_log(evidence):
    full = Facts(evidence).full_log_count * TXN_BYTES
    return [limit.limit_bytes > full for limit in miniet.diagnose(evidence).limits]


@pytest.mark.parametrize("release", RELEASES)
def test_doctor_counts_each_txn_as_one_raft_entry_on_a_follower(release, tmp_path):
    with cluster_of(3, release, "--snapshot-count=1000") as cluster:
        follower = next(each for each in cluster.members if each is not cluster.leader)
        cluster.client().put_all([(b"small", b"")] * 700)
        evidence = saved(follower, follower.log_path.read_text(), tmp_path)
        assert Facts(evidence).startup_index == 0
        follower.stop()
        older = follower.log_path.read_text()
        follower.start()
        write_txns(cluster)

        evidence = saved(follower, older + follower.log_path.read_text(), tmp_path)
        facts = Facts(evidence)
        assert facts.startup_index > 700
        assert TXN_COUNT < facts.applied_count < TXN_COUNT + 10
        assert covers_full_log(with_host(follower)) == [True]

        # From 3.5 on, a metric replaces the log.
        facts = Facts(saved(follower, older, tmp_path))
        assert facts.startup_index is None
        assert (facts.applied_count < TXN_COUNT + 10) == (release != "3.4")

        follower.stop()
        cluster.client().put_all([(b"small", b"")] * 7000)
        follower.start()  # the leader has to send a snapshot
        write_txns(cluster)
        evidence = saved(follower, follower.log_path.read_text(), tmp_path)
        assert not Facts(evidence).has_all_entries
        assert covers_full_log(with_host(follower)) == [True]


def guarded_txn(compare_count, key_count, size_bytes, *, succeeds, lease=0):
    compare = {"key": b"absent", "version": 0 if succeeds else 1}
    value = bytes(size_bytes // key_count)
    puts = (
        {"key": b"/app/%d" % n, "value": value, "lease": lease}
        for n in range(key_count)
    )
    return TxnRequest(
        compare=[compare] * compare_count,
        success=[{"request_put": put} for put in puts],
    )


@pytest.mark.parametrize("release", RELEASES[1:])  # 3.4 does not log its revision
@pytest.mark.parametrize(("compare_count", "key_count"), [(2, 20), (1, 20), (2, 1)])
def test_advised_memory_limit_does_not_treat_failed_txns_as_writes(
    release, compare_count, key_count
):
    write = guarded_txn(compare_count, key_count, TXN_BYTES, succeeds=True)
    failure = guarded_txn(compare_count, 1, 10, succeeds=False)
    with cluster_of(1, release, "--unsafe-no-fsync") as cluster:
        [member] = cluster.members
        member.client().put_all([(b"small", b"")] * 30)
        member.stop()
        member.start()

        def evidence_after(requests):
            for request in requests:
                member.client().txn(request)
            member.client().compact(member.client().status().header.revision)
            return with_host(member)

        early = evidence_after([write] * 20 + [failure] * 400)
        later = evidence_after([write] * 100)
    assert not miniet.diagnose(early).limits
    [limit] = miniet.diagnose(later).limits
    full_log_bytes = Facts(later).full_log_count * TXN_BYTES
    assert 1 < limit.terms[Term.RAFT_LOG] / full_log_bytes < 1.15


@pytest.mark.parametrize("release", RELEASES[1:])
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("is_leased", [False, True])
def test_doctor_does_not_mistake_revisions_from_deletes_for_successful_txns(
    release, is_restarted, is_leased, tmp_path
):
    """Each delete creates a revision, which could be taken for that of a txn."""
    with cluster_of(1, release, "--unsafe-no-fsync") as cluster:
        [member] = cluster.members
        if is_restarted:
            member.client().put("older")
            member.stop()
            member.start()
        client = member.client()
        for _ in range(20):
            lease = client.lease(600) if is_leased else 0
            client.txn(guarded_txn(3, 8, TXN_BYTES, succeeds=True, lease=lease))
            for n in range(6):
                client.txn(guarded_txn(3, 1, 10, succeeds=False))
                client.delete(f"/app/{n}")
            if lease:
                client.revoke(lease)
        evidence = saved(member, member.log_path.read_text(), tmp_path)
    assert Facts(evidence).write_count_min == 20
    assert not Facts(evidence).knows_write_size


def test_doctor_does_not_count_deletes_as_writes_on_an_etcd_3_4_follower():
    """It has no metric for the requests that other members have received."""
    with cluster_of(3, "3.4", "--unsafe-no-fsync") as cluster:
        leader = cluster.leader
        follower = next(each for each in cluster.members if each is not leader)
        for _ in range(20):
            leader.client().txn(guarded_txn(0, 8, TXN_BYTES, succeeds=True))
            for n in range(8):
                leader.client().delete(f"/app/{n}")
        follower.client().get("any")  # it catches up
        evidence = collect(follower.url, follower.log_path, interval_s=0)
    assert Facts(evidence).write_count_min == 20


def findings_under(limit_mib, member):
    evidence = collect(member.url, interval_s=0)
    limited = replace(
        evidence,
        process=replace(evidence.process, cgroup=None),
        configuration=replace(
            evidence.configuration, memory_limit_bytes=limit_mib * MIB
        ),
    )
    return [(each.kind, each.title) for each in miniet.diagnose(limited).findings]


def test_doctor_warns_of_a_growing_raft_log_only_if_large_writes_are_frequent():
    with cluster_of(1, "3.5") as cluster:
        client = cluster.client()
        client.put_all([(b"small", b"")] * 1000 + [(b"large", bytes(MIB))] * 5)
        assert findings_under(256, cluster.leader) == []
        write_txns(cluster)
        assert findings_under(256, cluster.leader) == []  # below a tenth of the limit
        write_txns(cluster)
        [(kind, title)] = findings_under(256, cluster.leader)
        assert kind == "raft-log"
        assert title.startswith("If the same writes continue")
