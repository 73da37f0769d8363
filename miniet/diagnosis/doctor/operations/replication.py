"""Operations for which a leader keeps raft entries that it would otherwise free."""

from collections.abc import Iterator

from miniet.common.units import MIB, counted, number, size
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.operations.model import Activity, Operation
from miniet.diagnosis.doctor.thresholds import NOISE_BYTES
from miniet.memory.go_sizes import ALLOCATION_FACTOR
from miniet.memory.parts import Part

_PAUSE_S = 60
"""How long raft entries may stay in memory after a logged event. A snapshot send pauses
truncation for 30 s, and the next truncation needs further writes."""
_IN_FLIGHT_BYTES = 512 * MIB
"""Source: raft lets 512 messages of 1 MiB be in flight to each follower."""
_SKIPPED = "log_compaction_skipped"


def _send_count(facts: Facts) -> int:
    sent = facts.total("etcd_network_snapshot_send_success")
    running = facts.total("etcd_network_snapshot_send_inflights_total")
    return max(sent + running, len(facts.logged_times("snapshot_sent")))


def _unsent_bytes(facts: Facts) -> int:
    """Return the lag, in bytes, of a slow follower that is receiving a snapshot.

    New and restarted members also receive snapshots, but they are not slow, so their
    lag is ignored. A new member is recognized by having been sent no entries, and a
    restarted member by a peer disconnection.
    """
    if facts.total("etcd_network_disconnected_peers_total"):
        return 0
    sent = facts.sample.by_label("etcd_network_peer_sent_bytes_total", "To")
    sending = facts.sample.by_label("etcd_network_snapshot_send_inflights_total", "To")
    slow = [n for peer, n in sent.items() if sending.get(peer)]
    unsent = max((max(sent.values()) - n for n in slow if n > MIB), default=0)
    return int(unsent) if unsent > NOISE_BYTES else 0


def _snapshot_send(facts: Facts) -> Activity:
    count, skips = _send_count(facts), facts.logged_times(_SKIPPED)
    if (not count and not skips) or _unsent_bytes(facts):
        return Activity()
    logged = [*skips, *facts.logged_times("snapshot_sent")]
    is_current = facts.total("etcd_network_snapshot_send_inflights_total") > 0
    is_current |= any(facts.is_after_collection(at + _PAUSE_S) for at in logged)
    written = most = ALLOCATION_FACTOR * facts.written_bytes
    if not skips and facts.replication.rate:
        most = min(written, facts.replication.withheld_bytes(facts.log_length))
    may_be_held = not logged and facts.may_be_recent(count)
    return Activity(
        held_bytes_max=written if is_current else may_be_held * most,
        peak_bytes_max=facts.heap_factor * most,
        is_shown=True,
        is_current=is_current,
    )


def _send_signs(facts: Facts) -> Iterator[str]:
    if count := _send_count(facts):
        yield f"The member has sent {counted(count, 'snapshot')} to its followers."
    if facts.logged_times(_SKIPPED):
        yield "The log shows that it skipped the truncation of its raft log."


def _send_remedy(facts: Facts) -> str:
    needed = facts.replication.catch_up_min
    if needed and facts.catch_up_flag and facts.catch_up_count < needed:
        return (
            f"Leave room for this in the memory limit. With {facts.catch_up_count:,} "
            "catch-up entries, any follower restart can cause such a send; "
            f"--{facts.catch_up_flag}={needed} would avoid it, but keeps that many "
            "entries in memory all the time."
        )
    return (
        "Leave room for this in the memory limit, and find out why the follower fell "
        "behind. Only smaller or fewer writes make a send cheaper."
    )


def _lag(facts: Facts) -> int:
    """Return how many entries the slowest follower of this leader has yet to apply."""
    health = facts.capture.health
    if health is None or not facts.total("etcd_server_is_leader"):
        return 0
    applied = [m.applied_index for m in health.members if m.applied_index is not None]
    return max(applied, default=0) - min(applied, default=0)


def _slow_peer(facts: Facts) -> Activity:
    drops = facts.logged_times("peer_buffer_full")
    is_behind = _lag(facts) > facts.full_log_count or _unsent_bytes(facts) > 0
    if not drops and not is_behind:
        return Activity()
    written = ALLOCATION_FACTOR * facts.written_bytes
    most = min(written, _IN_FLIGHT_BYTES * max(1, facts.peer_count))
    is_current = is_behind or facts.is_after_collection(drops[-1] + _PAUSE_S)
    return Activity(
        held_bytes_max=is_current * most,
        peak_bytes_max=facts.heap_factor * most,
        is_shown=True,
        is_current=is_current,
    )


def _slow_peer_signs(facts: Facts) -> Iterator[str]:
    if lag := _lag(facts):
        yield f"A follower is {number(lag)} entries behind."
    if unsent := _unsent_bytes(facts):
        yield (
            f"A connected follower has accepted {size(unsent)} less than another. It "
            "is being sent a snapshot, during which the raft log is not truncated."
        )
    if facts.logged_times("peer_buffer_full"):
        yield "The log shows messages dropped because a peer's queue was full."


SNAPSHOT_SEND = Operation(
    part=Part.SNAPSHOT_SEND,
    kind="snapshot-send",
    name="a snapshot send",
    title="Sending a snapshot to a follower adds about {} at its peak",
    activity=_snapshot_send,
    signs=_send_signs,
    cost="A leader does not truncate its raft log while it sends a snapshot, and for "
    "30 s afterwards.",
    remedy=_send_remedy,
    is_routine=True,
)
SLOW_PEER = Operation(
    part=Part.SLOW_PEER,
    kind="slow-peer",
    name="a slow follower",
    title="Messages for a slow follower add about {} at their peak",
    activity=_slow_peer,
    signs=_slow_peer_signs,
    cost="Queued messages keep their raft entries in memory after the log was "
    "truncated.",
    remedy=lambda _: "Check the disk latency and the network of the slow follower.",
)
