"""On the host, the writes are counted among failed txns, deletes and revoked leases."""

from random import Random

import pytest

import miniet
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence import collect
from miniet.memory.predict.limit import LEARNT_ENTRIES, Term
from miniet.releases import CURRENT
from tests.integration.advice.test_entry_count import cluster_of, guarded_txn

pytestmark = pytest.mark.etcd

WRITE_BYTES = 40_000
QUICK_SEEDS = (5, 16, 58)  # etcd 3.5, 3.4 and 3.6
SEEDS = [
    n if n in QUICK_SEEDS else pytest.param(n, marks=pytest.mark.slow)
    for n in range(60)
]


def run_load(client, rng, write_count):
    key_counts = rng.choice([[1], [1] * 9 + [5], [3], [10]])
    write_compares = rng.choice([0, 1, 3])
    failure = guarded_txn(rng.choice([1, 3]), 1, 0, succeeds=False)
    failure.failure.add().request_range.key = b"lock"
    failure_count = rng.choice([0, 1, 5])
    removal, lease = rng.choice(["none", "delete", "txn", "lease"]), 0
    for n in range(write_count):
        if removal == "lease" and n % 10 == 0:
            if lease:
                client.revoke(lease)
            lease = client.lease(600)
        keys = rng.choice(key_counts)
        client.txn(
            guarded_txn(write_compares, keys, WRITE_BYTES, succeeds=True, lease=lease)
        )
        for _ in range(failure_count):
            client.txn(failure)
        for key in range(keys):
            if removal == "delete":
                client.delete(f"/app/{key}")
            elif removal == "txn":
                client.txn(success={f"/app/{key}": None})
    client.compact(client.status().header.revision)


@pytest.mark.parametrize("seed", SEEDS)
def test_advised_memory_limit_assumes_a_raft_log_full_of_successful_writes(seed):
    rng, release = Random(seed), CURRENT[seed % len(CURRENT)]
    write_count = rng.choice([30, 150, 150])
    with cluster_of(1, release, "--unsafe-no-fsync") as cluster:
        [member] = cluster.members
        if rng.random() < 0.5:
            member.client().put_all([(b"older", bytes(WRITE_BYTES))] * 20)
            member.stop()
            member.start()
        run_load(member.client(), rng, write_count)
        evidence = collect(member.url, member.log_path, interval_s=0)
    full_log_bytes = Facts(evidence).full_log_count * WRITE_BYTES
    limits = miniet.diagnose(evidence).limits
    ratios = [limit.terms[Term.RAFT_LOG] / full_log_bytes for limit in limits]
    assert ratios == [pytest.approx(1.1, abs=0.1)] * (write_count >= LEARNT_ENTRIES)
