"""A store outgrows miniet: real etcds take it over, and nobody has to stop."""

from pathlib import Path
from random import Random

import pytest

from tests.conformance.cluster.cluster import Cluster
from tests.conformance.cluster.node import ETCD, MINIET, Kind
from tests.conformance.cluster.writers import Writers


@pytest.mark.etcd
def test_cluster_migrates_from_miniet_to_etcd_while_clients_keep_writing(
    tmp_path: Path,
) -> None:
    etcd = Kind(ETCD, "3.6")
    if not etcd.is_here:
        pytest.skip("no etcd 3.6")
    writers = Writers(2, Random(1), pause_s=0.02)
    with Cluster(tmp_path, [Kind(MINIET, "3.6")]) as cluster:
        (miniet,) = cluster.nodes
        with writers.at(cluster.nodes):
            writers.wait_written(20)
            etcds = [cluster.add(etcd) for _ in range(3)]
            for node in etcds:
                node.wait_answering()
            writers.wait_written(20)
            assert cluster.leader() is miniet
            cluster.move_leader(etcds[0])
            cluster.remove(miniet)
            miniet.wait_end()
            writers.wait_written(20)
        writers.check(etcds[2])
        cluster.check_equal()
