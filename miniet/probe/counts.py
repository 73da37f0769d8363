"""Measures or estimates the counts of a real etcd from outside its process.

exact        keys, backend size and size in use, puts, leases, watchers, streams,
             slow watchers, pending events, calls in flight; connections if the
             process can be read, the raft log if its files can be read
estimated    connections and the raft log otherwise (`raft_log`, `traffic`);
             revisions in the index, lengths of keys, keys of leases, the last
             commit
unseen       all other counts: events in streams, responses in flight, ...
"""

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, fields
from math import inf
from pathlib import Path
from typing import Any

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.common.schema import LEASE_BUCKET
from miniet.errors import MinietError
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts, log_bounds
from miniet.memory.go_memory import GoMemory
from miniet.memory.go_sizes import allocated_bytes, go_of
from miniet.memory.process import connection_count
from miniet.pb import rpc_pb2
from miniet.probe.bounds import COMPACTED_TOTAL, Bounds, index_bounds, unread_log_bounds
from miniet.probe.etcd_server import EtcdServer, EtcdView
from miniet.probe.raft_log import LogRule, log_on_disk
from miniet.probe.traffic import (
    DELETE_TOTAL,
    FROM_WAL,
    PUT_TOTAL,
    RAFT_SNAPSHOTS,
    Traffic,
    estimate_payload,
    heap_items_max,
)

ASSUMED_KEY_BYTES = 48
"""Length of a typical key, such as /registry/pods/NAMESPACE/NAME."""
_LISTED_MAX = 50_000
"""Number of leases, or of a lease's keys, that etcd can list in about 30 ms."""
_MVCC = "etcd_debugging_mvcc_"
_EMPTY_FILES = 17
"""Number of file descriptors that an etcd without clients has open."""
_PEER_FILES = 5
"""Additional open file descriptors for each other member."""
_LEASES_MAX = 16


@dataclass(slots=True)
class SeenCounts:
    """The counts found so far, and which of them are estimates."""

    values: dict[str, int] = field(default_factory=dict)
    """Counts by their names in `Counts`."""
    estimated: dict[str, str] = field(default_factory=dict)
    """Names of the estimated counts, each with the basis of the estimate."""
    bounds: Bounds = field(default_factory=dict)
    """See `Capture.bounds`."""

    def add(self, found: Mapping[str, int | None], basis: str = "") -> None:
        """Add counts; ignore those that are None.

        Args:
            basis: the basis of the estimates; empty for exact counts.
        """
        known = {name: value for name, value in found.items() if value is not None}
        self.values |= known
        if basis:
            self.estimated |= dict.fromkeys(known, basis)

    @property
    def counts(self) -> Counts:
        """All counts; 0 for those that were not found."""
        return Counts(**self.values)

    @property
    def unseen(self) -> tuple[str, ...]:
        """Names of the counts that were not found."""
        return tuple(
            spec.name for spec in fields(Counts) if spec.name not in self.values
        )


def count(
    server: EtcdView,
    go: GoMemory | None,
    *,
    peer_count: int = 0,
    samples: bool,
    is_bounded: bool = False,
) -> SeenCounts:
    """Measure or estimate the counts of an etcd.

    Args:
        go: the server's heap. Its profile is the last resort for the raft log's size.
        peer_count: number of other members in the cluster.
        samples: assume a key length, and read some leases to estimate the keys of all.
        is_bounded: request the list of leases only if it is known to be short.
    """
    seen = SeenCounts()
    _add_told(seen, server)
    _add_index(seen, server, samples=samples)
    _add_leases(seen, server, samples=samples, is_bounded=is_bounded)
    _add_connections(seen, server, peer_count)
    _add_log(seen, server, go.bytes_by_component if go else None)
    if go is None:  # only Go's heap keeps the upper bounds meaningful
        seen.bounds.clear()
    return seen


def _add_told(seen: SeenCounts, server: EtcdView) -> None:
    """Add the counts that the server reports itself."""
    status, get = server.status, server.metrics.integer
    started = get("grpc_server_started_total")
    in_use = get("etcd_mvcc_db_total_size_in_use_in_bytes")
    if server.release.tells_space_in_use:
        in_use = int(status.dbSizeInUse) or None
    seen.add(
        {
            "raft_last_index": int(status.raftIndex) or None,
            "key_count": get(f"{_MVCC}keys_total"),
            "current_revision": int(status.header.revision) or None,
            "compact_revision": get(f"{_MVCC}compact_revision"),
            "put_total": get(*PUT_TOTAL),
            "put_bytes_total": get(f"{_MVCC}total_put_size_in_bytes"),
            "backend_size_bytes": int(status.dbSize) or None,
            "backend_in_use_bytes": in_use,
            "stream_count": get(f"{_MVCC}watch_stream_total"),
            "watcher_count": get(f"{_MVCC}watcher_total"),
            "slow_watcher_count": get(f"{_MVCC}slow_watcher_total"),
            "pending_event_count": get(f"{_MVCC}pending_events_total"),
            # A member without peers does not export this metric.
            "peer_received_bytes_total": (
                get("etcd_network_peer_received_bytes_total") or 0
                if server.metrics.series
                else None
            ),
            "calls_in_flight": (
                None
                if started is None
                else started - (get("grpc_server_handled_total") or 0)
            ),
        }
    )
    commits = get("etcd_disk_backend_commit_duration_seconds_count")
    puts, put_bytes = seen.values.get("put_total"), seen.values.get("put_bytes_total")
    if commits and puts is not None and put_bytes is not None:
        # Go's buffers keep the writes of the last backend commit in memory, so estimate
        # that commit's size.
        seen.add(
            {
                "backend_last_commit_count": puts // commits,
                "backend_last_commit_bytes": put_bytes // commits,
            },
            "the mean size of backend commits since startup",
        )


def _add_index(seen: SeenCounts, server: EtcdView, *, samples: bool) -> None:
    """Estimate the index's size from the key count and the writes since startup."""
    keys = seen.values.get("key_count")
    if keys is None:
        return
    get = server.metrics.integer
    operations = seen.values.get("put_total", 0) + (get(*DELETE_TOTAL) or 0)
    # Count the revisions from the put and delete counters if possible. These counters
    # reset on restart, so use them only if they add up to the current revision.
    current = seen.values.get("current_revision", 0)
    compacted = seen.values.get("compact_revision", 0)
    if operations >= current - 1:
        revisions = operations - (get(COMPACTED_TOTAL) or 0)
    # The last compaction left at most one revision per key; add the revisions since
    # then.
    elif compacted > 0:
        revisions = keys + current - compacted
    else:
        revisions = current - 1
    seen.add(
        {
            "index_key_count": keys,  # the metric does not count deleted keys
            "index_generation_count": keys,
            "index_revision_count": max(revisions, keys),
        },
        "the key count and the numbers of puts, deletes and compactions since startup",
    )
    seen.bounds |= index_bounds(Traffic(server.metrics, seen.counts, server.release))
    if not keys:
        seen.add({"index_key_bytes": 0})
    elif samples:
        basis = f"an assumed key length of {ASSUMED_KEY_BYTES} bytes"
        seen.add({"index_key_bytes": ASSUMED_KEY_BYTES * keys}, basis)


def _lease_ids(server: EtcdServer, is_bounded: bool) -> Sequence[int] | None:
    """List the lease IDs from the API or the backend file; None if neither works.

    etcd cannot paginate the list, so with `is_bounded` it is requested only if it is
    short.
    """
    most = min(server.applied_index, heap_items_max(server.metrics))
    if most <= _LISTED_MAX or not is_bounded:
        with suppress(ClientError):  # this user may lack permission to list leases
            return server.client.leases()
    if server.process is None or (snap := server.process.snap_directory) is None:
        return None

    return read_lease_ids(snap / "db")


def _add_leases(
    seen: SeenCounts, server: EtcdView, *, samples: bool, is_bounded: bool
) -> None:
    """Add the number of leases, and estimate their attached keys from a sample."""
    if (
        not isinstance(server, EtcdServer)
        or (leases := _lease_ids(server, is_bounded)) is None
    ):
        granted = server.metrics.integer("etcd_debugging_lease_granted_total")
        revoked = server.metrics.integer("etcd_debugging_lease_revoked_total")
        if granted is not None and revoked is not None:
            left = max(granted - revoked, 0)
            traffic = Traffic(server.metrics, seen.counts, server.release)
            if not left and traffic.earlier_leases_max:
                return
            seen.add(
                {"lease_count": left, "lease_heap_element_count": left},
                "the numbers of leases granted and revoked since startup",
            )
        return
    seen.add({"lease_count": len(leases), "lease_heap_element_count": len(leases)})
    # Sampling a lease lists all its keys, and one lease may have every key of the
    # store. So sample only if the store has few keys.
    has_few_keys = seen.values.get("key_count", inf) <= _LISTED_MAX
    if (samples and has_few_keys) or not leases:
        keys = lease_keys(server.client, leases)
        seen.add(keys or {}, "a sample of leases" if leases else "")


def _add_connections(seen: SeenCounts, server: EtcdView, peer_count: int) -> None:
    """Count the connections of the process, or estimate them from its open files."""
    if isinstance(server, EtcdServer) and server.process is not None:
        connections = connection_count(server.client_ports, server.process.pid)
        seen.add({"connection_count": connections})
    opened = server.metrics.integer("process_open_fds")
    if "connection_count" not in seen.values and opened is not None:
        clients = max(opened - _EMPTY_FILES - _PEER_FILES * peer_count, 1)
        seen.add({"connection_count": clients}, "the number of open file descriptors")


def _add_log(
    seen: SeenCounts, server: EtcdView, profile: Mapping[str, int] | None
) -> None:
    """Add the raft log's counts, read from the WAL if possible or else estimated."""
    rule = LogRule(release=server.release, flags=server.flags)
    if "raft_last_index" not in seen.values:
        return
    process = server.process if isinstance(server, EtcdServer) else None
    applied, last = server.applied_index, seen.values["raft_last_index"]
    traffic = Traffic(server.metrics, seen.counts, server.release)
    found = process and log_on_disk(process, rule, applied, traffic.applied_count)
    if found:
        start, sizes = found.start, found.sizes_from(found.start.first_index)
        # Snapshot files record only some log compactions, and not how many entries each
        # kept. So the log's first index is not always exact.
        is_early = applied <= rule.truncation.catchup_entries
        is_dated = is_early or not rule.release.memory_snapshot_count
        is_exact = not start.snapshot_index or (rule.knows_catch_up and is_dated)
        basis = "" if is_exact else f"{FROM_WAL}, and {rule.basis}"
        entries, go = len(sizes), go_of(server.release.go)
        data_bytes = allocated_bytes(sizes, go)
        seen.add(
            {"raft_payload_bytes": sum(sizes), "raft_data_bytes": data_bytes}, basis
        )
        seen.bounds |= log_bounds(
            found.sizes_from(found.first_index_max), found.sizes, go
        )
    else:
        saves = server.metrics.integer(RAFT_SNAPSHOTS)
        start = rule.guess(applied, saves)
        basis = f"the applied raft index, combined with {rule.basis}"
        entries = max(last - start.first_index + 1, 0)
        is_whole = saves == 0 and not rule.release.memory_snapshot_count
        seen.bounds |= unread_log_bounds(traffic, is_whole)
    seen.add(
        {
            "raft_first_index": start.first_index,
            "raft_snapshot_index": start.snapshot_index,
            "raft_entry_count": entries,
        },
        basis,
    )
    traffic = Traffic(server.metrics, seen.counts, server.release)
    profiled = profile.get(GoComponent.RAFT) if profile else None
    if not found and (guess := estimate_payload(traffic, profiled)):
        payload, rests_on = guess
        seen.add({"raft_payload_bytes": payload}, f"{rests_on}; {basis}")


def lease_keys(client: EtcdClient, leases: Sequence[int]) -> dict[str, int] | None:
    """Estimate the number of leases with keys, and the number and bytes of the keys.

    Returns:
        the counts by their names in `Counts`; None if a request fails, such as for lack
        of permission.
    """
    asked = leases[:: max(1, -(-len(leases) // _LEASES_MAX))]
    keys: list[Sequence[Any]] = []
    for lease in asked:
        request = rpc_pb2.LeaseTimeToLiveRequest(ID=lease, keys=True)
        try:
            answer = client.call(
                "Lease/LeaseTimeToLive", request, rpc_pb2.LeaseTimeToLiveResponse
            )
        except ClientError:
            return None
        keys.append(answer.keys)
    share = len(leases) / max(1, len(asked))
    return {
        "keyed_lease_count": round(share * sum(map(bool, keys))),
        "attached_key_count": round(share * sum(map(len, keys))),
        "attached_key_bytes": round(share * sum(len(key) for of in keys for key in of)),
    }


def read_lease_ids(backend: Path) -> list[int] | None:
    """List the leases in a running server's backend; None if it cannot be read."""
    from miniet.backend import open_tree_file  # Unix-only

    try:
        with closing(open_tree_file(backend)) as file:
            pairs = file.pairs(LEASE_BUCKET)
            ids = [int.from_bytes(key, "big", signed=True) for key, _ in pairs]
            return None if file.damage_count else ids
    except OSError, ValueError, MinietError:
        return None
