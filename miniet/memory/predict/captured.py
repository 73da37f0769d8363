"""Predict from a `Capture`, in which some counts may be unknown.

If a count is unknown, the component's size is taken from the process's heap profile.
Without a heap profile, the prediction names the component as unknown, and its totals
are lower bounds.
"""

from dataclasses import replace
from math import sqrt

from miniet.memory.capture import Capture, Past, Source
from miniet.memory.components import GoComponent
from miniet.memory.go_memory import GoMemory
from miniet.memory.go_sizes import mixed_bytes
from miniet.memory.predict.calibration import WAL_BYTES
from miniet.memory.predict.go_model import GoModel
from miniet.memory.predict.limit import MemoryLimit, Observed, memory_limit
from miniet.memory.predict.live_heap import bounded_bytes
from miniet.memory.predict.prediction import Band, Prediction
from miniet.memory.predict.profiles import profile_of
from miniet.memory.predict.raft_log import WriteRate
from miniet.memory.structures import EtcdSizes, go_heap_sizes
from miniet.releases import release_of

_NEEDED = {
    GoComponent.RAFT: ("raft_entry_count", "raft_payload_bytes"),
    GoComponent.MVCC: ("index_key_count", "index_key_bytes", "index_revision_count"),
    GoComponent.BACKEND: ("backend_size_bytes", "backend_last_commit_bytes"),
    GoComponent.LEASE: ("lease_count",),
    GoComponent.WATCH: ("stream_count", "watcher_count"),
    GoComponent.CONNECTIONS: ("connection_count",),
}
"""The counts that the prediction of each component needs. Responses in flight are not
listed, because they are transient and a member in steady state has none."""
_BOUNDED = {GoComponent.RAFT: "raft_data_bytes", GoComponent.MVCC: "index_array_bytes"}
"""A component's prediction is a range if `Capture.bounds` has this count."""
_SAMPLED_BYTES = 512 << 10
"""By default, Go's heap profile samples one allocation in this many bytes."""


def predict_capture(capture: Capture, *, peer_count: int | None = None) -> Prediction:
    """Predict the memory of etcd with the counts and flags of a capture.

    Args:
        peer_count: number of other cluster members; None to take it from the capture.
    """
    return step_capture(model_of(capture, peer_count=peer_count), capture)


def etcd_sizes(capture: Capture) -> EtcdSizes:
    """Return etcd's bytes for the four heap structures of a node or a server."""
    counts = replace(capture.counts, connection_count=0)  # not part of the watchers
    prediction = predict_capture(replace(capture, counts=counts), peer_count=0)
    likely = {name: band.likely for name, band in prediction.components.items()}
    return EtcdSizes(go_heap_sizes(likely), prediction.profile)


def under_release(capture: Capture, version: str) -> Capture:
    """Return a copy of the capture, as if it were of etcd release `version`.

    The flags are dropped if the minor release changes, because some may be defaults of
    the old release, and the new release has other defaults.

    Raises:
        ValueError: there is no such release.
    """
    is_alike = release_of(version).line == release_of(capture.profile).line
    flags = capture.flags if is_alike else {}
    past = capture.past
    if past and not is_alike:
        past = replace(past, simulated_mapped_bytes=None)
    return replace(capture, profile=version, flags=flags, past=past)


def model_of(capture: Capture, *, peer_count: int | None = None) -> GoModel:
    """Return a model of a capture's process, with its flags but no counts yet.

    Next, call `step_capture` for each capture of the process, in order.
    """
    model = GoModel(
        profile_of(capture.profile),
        capture.flags,
        peer_count=_peers(capture) if peer_count is None else peer_count,
    )
    if _is_restarted(capture):
        model.restart()
    return model


def step_capture(
    model: GoModel, capture: Capture, *, idle_s: float = 0.0
) -> Prediction:
    """Predict the memory at the next capture of the model's process.

    Args:
        idle_s: idle seconds immediately before the capture.
    """
    measured, unknown = _not_counted(capture)
    counts, past = capture.counts, capture.past or Past()
    counts = replace(
        counts,
        held_event_count=counts.held_event_count + past.unread_event_count,
        held_event_bytes=counts.held_event_bytes + past.unread_event_bytes,
    )
    if "backend_opened_bytes" in capture.unseen and _is_restarted(capture):
        counts = replace(counts, backend_opened_bytes=counts.backend_size_bytes)
    mapped = past.simulated_mapped_bytes
    # Use the measured resident pages only for a real etcd, because miniet's LMDB file
    # is not comparable to bbolt's.
    if capture.go and capture.process:
        mapped = capture.process.mapped_bytes
    elif capture.files and capture.files.store == "bbolt":
        mapped = capture.files.disk_bytes  # startup maps the whole file
    return model.step(
        counts,
        idle_s=idle_s,
        measured=measured,
        known=ranges_of(capture),
        mapped_bytes=mapped,
        is_defragmented=past.is_defragmented,
        unknown=unknown,
    )


def ranges_of(capture: Capture) -> dict[str, Band]:
    """Return the raft log and the keyIndex as ranges, where a capture has `bounds`.

    Go's heap statistics and its heap profile narrow these ranges.
    """
    counts, profile = capture.counts, profile_of(capture.profile)
    if not counts.raft_data_bytes:
        data_bytes = mixed_bytes(counts.raft_payload_bytes, counts.raft_entry_count)
        counts = replace(counts, raft_data_bytes=data_bytes)
    ranges: dict[str, Band] = {
        component: bounded_bytes(component, counts, capture.bounds, profile)
        for component, name in _BOUNDED.items()
        if name in capture.bounds
    }
    if capture.go is None:
        return ranges
    # Each structure shares the heap with the other one and with the WAL's buffers.
    spare_bytes = capture.go.heap_alloc_bytes - WAL_BYTES
    spare_bytes -= sum(band.low for band in ranges.values())
    return {
        name: _narrowed(name, band.within(0, band.low + spare_bytes), capture.go)
        for name, band in ranges.items()
    }


def _narrowed(component: str, band: Band, go: GoMemory) -> Band:
    """Narrow a component's range with the heap profile, if there is one.

    The profile samples the heap at the last garbage collection. Unless one was just
    forced, the component may have grown by all that was allocated since, or shrunk.
    """
    if go.bytes_by_component is None:
        return band
    size = go.bytes_by_component.get(component, 0)
    error = round(3 * sqrt((size + _SAMPLED_BYTES) * _SAMPLED_BYTES))
    newer_bytes = max(go.heap_alloc_bytes - sum(go.bytes_by_component.values()), 0)
    near = replace(band, likely=size).within(size - error, size + error + newer_bytes)
    return near if go.is_collected else replace(near, low=band.low)


def limit_of(
    capture: Capture,
    *,
    listing_clients: int = 1,
    peer_count: int | None = None,
    observed: Observed | None = None,
    write_rate: WriteRate | None = None,
) -> MemoryLimit:
    """Calculate the container memory limit that the member of a capture needs.

    Args:
        listing_clients: number of clients that concurrently list all keys with their
            values.
        peer_count: number of other cluster members; None to take it from the capture.
        observed: measurements that replace the model's estimates.
        write_rate: the highest expected write rate. In a cluster, it is needed to
            calculate the memory for sending a snapshot.
    """
    measured, unknown = _not_counted(capture)
    if observed and capture.process:
        unknown = ()  # the observed RSS includes the unknown components
    return memory_limit(
        capture.counts,
        profile_of(capture.profile, go=capture.go.version if capture.go else ""),
        observed=observed,
        write_rate=write_rate,
        listing_clients=listing_clients,
        flags=capture.flags,
        measured=measured,
        unknown=unknown,
        peer_count=_peers(capture) if peer_count is None else peer_count,
    )


def _peers(capture: Capture) -> int:
    """Return the number of other cluster members that a capture lists."""
    members = capture.health.members if capture.health else ()
    return max(0, len(members) - 1)


def _not_counted(capture: Capture) -> tuple[dict[str, int], tuple[str, ...]]:
    """Find the components whose counts are unknown.

    Returns:
        With a heap profile, the bytes of each such component and an empty tuple.
        Without one, an empty dict and the names of the components.
    """
    missing = [
        key
        for key, names in _NEEDED.items()
        if not set(names).isdisjoint(capture.unseen)
    ]
    sizes = capture.go.bytes_by_component if capture.go else None
    if sizes is None:
        return {}, tuple(missing)
    return {key: sizes.get(key, 0) for key in missing}, ()


def _is_restarted(capture: Capture) -> bool:
    """Return whether the process was started on existing data.

    Each revision needs a put or a delete, and there is at most one delete per put. So a
    process that started empty has at most two revisions per put. If it has more, it
    loaded older revisions from disk.
    """
    counts = capture.counts
    return (
        capture.source is not Source.SERVER
        or 2 * counts.put_total < counts.current_revision - 1
    )
