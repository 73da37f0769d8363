"""A `Cluster` of three members: writes, a failover, and a member that catches up."""

from functools import partial

from features.calls import puts_and_gets
from features.interfaces import client_of, etcd_binary
from features.row import PREFIX, Alternative, Row, Run, key_count, put_in_txns
from miniet import Cluster


def real_cluster() -> Cluster:
    return Cluster(command=[etcd_binary()])


def data(run: Run) -> None:
    pairs = run.pairs()
    with Cluster() as cluster:
        client = client_of(cluster)
        with run.timed():
            cluster.load(pairs)
            dumped = cluster.dump(PREFIX.encode())
            cluster.reset()
        assert len(dumped) == run.size
        assert key_count(client) == 0


def failover(run: Run) -> None:
    """Kill the leader, write through its successor, and let it catch up."""
    pairs = run.pairs()
    with Cluster() as cluster:
        old = cluster.leader
        with run.timed():
            old.kill()
            put_in_txns(cluster.client(), pairs.items())
            old.start()
            assert key_count(old.client()) == run.size


ROWS = [
    Row(
        "Cluster: put and get",
        partial(puts_and_gets, Cluster),
        20,
        "keys",
        Alternative("etcd", partial(puts_and_gets, real_cluster)),
    ),
    Row("Cluster: load, dump, reset", data, 500, "keys"),
    Row(
        "Cluster: kill the leader, write, catch up",
        failover,
        1000,
        "keys",
        note="Includes an election timeout of 1 to 2 s",
    ),
]
