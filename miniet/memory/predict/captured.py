"""Predict from a `Capture`, in which some counts may be unknown.

If a count is unknown, the component's size is taken from the process's heap profile.
Without a heap profile, the prediction names the component as unknown, and its totals
are lower bounds.
"""

from dataclasses import replace

from miniet.memory.capture import Capture, Past, Source
from miniet.memory.components import GoComponent
from miniet.memory.predict.go_model import GoModel
from miniet.memory.predict.limit import MemoryLimit, Observed, memory_limit
from miniet.memory.predict.prediction import Prediction
from miniet.memory.predict.profiles import profile_of
from miniet.memory.predict.raft_log import WriteRate
from miniet.releases import release_of

_NEEDED = {
    GoComponent.RAFT: ("raft_entry_count", "raft_payload_bytes"),
    GoComponent.MVCC: ("index_key_count", "index_key_bytes", "index_revision_count"),
    GoComponent.BACKEND: ("backend_size_bytes", "backend_last_commit_bytes"),
    GoComponent.LEASE: ("lease_count",),
    GoComponent.WATCH: ("stream_count", "watcher_count"),
    GoComponent.CONNECTIONS: ("connection_count",),
}
"""Counts that the prediction of each component needs. Responses in flight are missing
here: they come and go, and a steady member has none."""


def predict_capture(capture: Capture, *, peer_count: int | None = None) -> Prediction:
    """Predict the memory of etcd with the counts and flags of a capture.

    Args:
        peer_count: other members of its cluster; None for those that the capture names.
    """
    return step_capture(model_of(capture, peer_count=peer_count), capture)


def under_release(capture: Capture, version: str) -> Capture:
    """Return the same capture for another etcd release.

    The flags are dropped if the minor release changes: some may be defaults of the old
    release, and the new release has other defaults.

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
    """Return a model of a capture's process, with its flags and without any counts yet.

    Then call `step_capture` for each capture of the process, in order.
    """
    model = GoModel.of_flags(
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
        idle_s: seconds without load right before the capture.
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
    if capture.go and capture.process:  # miniet maps another kind of file
        mapped = capture.process.mapped_bytes
    elif capture.files and capture.files.store == "bbolt":
        mapped = capture.files.disk_bytes  # a startup maps the whole file
    return model.step(
        counts,
        idle_s=idle_s,
        measured=measured,
        mapped_bytes=mapped,
        is_defragmented=past.is_defragmented,
        unknown=unknown,
    )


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
        listing_clients: clients that list all keys with their values at once.
        peer_count: other members of its cluster; None for those that the capture names.
        observed: measurements that replace the model's estimates.
        write_rate: the highest to expect. A cluster needs it for a snapshot send.
    """
    measured, unknown = _not_counted(capture)
    if observed and capture.process:
        unknown = ()  # RSS includes them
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
    """Count the other members that a capture names."""
    members = capture.health.members if capture.health else ()
    return max(0, len(members) - 1)


def _not_counted(capture: Capture) -> tuple[dict[str, int], tuple[str, ...]]:
    """Find the components whose counts are unknown.

    Returns:
        The sizes of these components by the heap profile; their names if there is no
        heap profile.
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
    """Tell whether the process was started on existing data.

    Each revision takes a put or a delete, and there is at most one delete per put. So
    fewer puts than half of the revisions means that older revisions were read back.
    """
    counts = capture.counts
    return (
        capture.source is not Source.SERVER
        or 2 * counts.put_total < counts.current_revision - 1
    )
