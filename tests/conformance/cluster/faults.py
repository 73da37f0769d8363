"""What happens to a cluster while clients write; afterwards all members run again."""

import time
from collections.abc import Callable
from random import Random

from tests.conformance.cluster.cluster import ELECTION_MS, Cluster
from tests.conformance.cluster.node import CATCHUP_ENTRIES, Node
from tests.conformance.cluster.writers import Writers

_AWAY_WRITES = CATCHUP_ENTRIES + 20
"""Written while a member is away: more than a leader keeps for it."""
_PAUSE_S = 2 * ELECTION_MS / 1000


def kill_leader(cluster: Cluster, writers: Writers, random: Random) -> float:
    """Kill the leader with SIGKILL and start it again.

    Returns:
        seconds until each client has written again, through another leader.
    """
    leader = cluster.leader()
    leader.server.kill()
    waited_s = writers.wait_each()
    cluster.start(leader)
    return waited_s


def leave_behind(cluster: Cluster, writers: Writers, random: Random) -> None:
    """Kill a follower of each kind; start it when entries do not suffice any more."""
    for kind in sorted({node.kind.program for node in cluster.nodes}):
        away = random.choice([n for n in cluster.nodes if n.kind.program == kind])
        if away is cluster.leader():
            others = [node for node in cluster.nodes if node is not away]
            cluster.move_leader(random.choice(others))
        away.server.kill()
        writers.wait_written(_AWAY_WRITES)
        cluster.start(away)


def restart(cluster: Cluster, writers: Writers, random: Random) -> None:
    """Stop each member in turn with SIGTERM, and start it again."""
    for node in random.sample(cluster.nodes, len(cluster.nodes)):
        node.server.stop()
        cluster.start(node)


def kill_all(cluster: Cluster, writers: Writers, random: Random) -> None:
    """Kill all members at about the same time, and start them again."""
    for node in cluster.nodes:
        node.server.kill()
    for node in cluster.nodes:
        node.server.spawn()
    for node in cluster.nodes:
        node.wait_answering()


def move_leader(cluster: Cluster, writers: Writers, random: Random) -> None:
    """Let each member lead for some writes."""
    for node in random.sample(cluster.nodes, len(cluster.nodes)):
        cluster.move_leader(node)
        writers.wait_written(20)


def pause_leader(cluster: Cluster, writers: Writers, random: Random) -> None:
    """Stop the leader's process for a while, so that it does not know the next one."""
    leader = cluster.leader()
    leader.pause()
    time.sleep(_PAUSE_S)
    leader.resume()
    writers.wait_each()


def replace(cluster: Cluster, writers: Writers, random: Random) -> None:
    """Remove a member and take in a new one of its kind, which gets the database."""
    node = _follower(cluster, random)
    cluster.remove(node)
    node.wait_end()
    cluster.add(node.kind).wait_answering()
    writers.wait_each()


FAULTS: dict[str, Callable[[Cluster, Writers, Random], float | None]] = {
    fault.__name__: fault
    for fault in (
        *(kill_leader, leave_behind, restart, kill_all, move_leader, pause_leader),
        replace,
    )
}


def _follower(cluster: Cluster, random: Random) -> Node:
    leader = cluster.leader()
    return random.choice([node for node in cluster.nodes if node is not leader])
