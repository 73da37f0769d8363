"""etcd's peer network metrics, with one sample for each other member."""

from collections.abc import Callable, Iterator
from typing import Any

from prometheus_client.metrics_core import Metric

# (name without `etcd_network_`, kind, label for the peer's ID, value, help). The value
# is the name of a `PeerStatistics` field, or a function of a `PeerStatistics`.
_ROWS: tuple[tuple[str, str, str, str | Callable[[Any], int], str], ...] = (
    (
        "active_peers",
        "gauge",
        "Remote",
        lambda peer: int(peer.active_since_s is not None),
        "1 if the peer is connected.",
    ),
    (
        "disconnected_peers_total",
        "counter",
        "Remote",
        "lost_total",
        "Disconnections from the peer.",
    ),
    (
        "peer_sent_bytes_total",
        "counter",
        "To",
        "sent_bytes_total",
        "Bytes sent to the peer, including snapshots.",
    ),
    (
        "peer_received_bytes_total",
        "counter",
        "From",
        "received_bytes_total",
        "Bytes received from the peer, including snapshots.",
    ),
    (
        "peer_sent_failures_total",
        "counter",
        "To",
        "failures_total",
        "Messages that could not be sent to the peer.",
    ),
    (
        "snapshot_send_success",
        "counter",
        "To",
        "snapshots_sent_total",
        "Snapshots sent to the peer.",
    ),
    (
        "snapshot_send_failures",
        "counter",
        "To",
        "snapshots_failed_total",
        "Snapshots that could not be sent to the peer.",
    ),
    (
        "snapshot_receive_success",
        "counter",
        "From",
        "snapshots_received_total",
        "Snapshots received from the peer.",
    ),
)
_FROM_ZERO = {"active_peers", "peer_sent_bytes_total", "peer_received_bytes_total"}
"""Metrics that etcd shows even while they are zero; the others appear at their first
event."""


def network_families(member_id: int, network: Any) -> Iterator[Metric]:
    """Yield the metrics that have a sample.

    Args:
        member_id: id of this member.
        network: a `NetworkStatistics`.
    """
    for name, kind, label, read, text in _ROWS:
        # prometheus_client would add `_total` to the names of counters that lack it.
        is_odd = kind == "counter" and not name.endswith("_total")
        family = Metric(f"etcd_network_{name}", text, "unknown" if is_odd else kind)
        for peer in network.peers:
            value = getattr(peer, read) if isinstance(read, str) else read(peer)
            labels = {label: f"{peer.member_id:x}"}
            if label == "Remote":
                labels = {"Local": f"{member_id:x}", **labels}
            if value or name in _FROM_ZERO:
                family.add_sample(family.name, labels, value)
        if family.samples:
            yield family
