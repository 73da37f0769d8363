"""Predicts the RSS of an etcd with a member's history, in the parts that are drawn."""

from dataclasses import dataclass, replace
from functools import cache
from typing import Final

from miniet.inspection import Inspection
from miniet.inspection.model import RaftLog
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.predict import GoModel, PlannedMember, Prediction, Workload, profile_of
from miniet.units import MIB

_COPIED_VALUES: Final = 3
_COPIED_VALUES_MAX: Final = 10
"""By how many values bbolt's file is larger than LMDB's. bbolt keeps up to four values
in a leaf, and each commit copies the last leaf; LMDB does not copy large values.
Measured: 2 to 8."""
_REST_S: Final = 120
"""Some kernels take back pages that are unused for this long, even with free memory."""
_SHORT_WAL_BYTES: Final = 16 * MIB
"""With a raft snapshot, the predictor assumes that a startup also reads half a WAL
segment of older entries. A member that has written less than this has none."""

LIVE_PARTS = {
    "raft_log": GoComponent.RAFT,
    "index": GoComponent.MVCC,
    "buffers": GoComponent.BACKEND,
    "leases": GoComponent.LEASE,
    "watchers": GoComponent.WATCH,
    "server": GoComponent.REQUESTS,
}


@dataclass(frozen=True, slots=True)
class Rss:
    """What `top` would show for etcd, in bytes."""

    low: int
    likely: int
    high: int
    parts: dict[str, int]
    """`LIVE_PARTS`, `garbage`, `freed`, `backend` (mapped) and `idle`; their sum is
    `likely`."""
    mapped_range: tuple[int, int]
    """The least and the most that the part `backend` can be."""


class RssModel:
    """Steps the predictor through the states of one member."""

    def __init__(self, release: str, peer_count: int) -> None:
        self._model = GoModel(profile_of(release), peer_count=peer_count)
        self._peer_count = peer_count
        self._last: tuple[tuple[Counts, int], Rss] | None = None
        self._idle_s = 0.0
        self._has_rested = False
        self._revision = 0
        self._put_bytes = self._earlier_put_bytes = 0  # by this and earlier processes
        self._opened_bytes: int | None = None
        # The largest value since the last defragmentation: now, and at the startup.
        self._value_bytes = self._opened_value_bytes = 0

    def note_restart(self) -> None:
        """Note that the member has a new process."""
        self._model.restart()
        self._earlier_put_bytes += self._put_bytes
        self._has_rested = False
        self.note_reopening()

    def note_reopening(self) -> None:
        """Note that the member opened an existing file: its own, or the leader's."""
        self._last = self._opened_bytes = None
        self._opened_value_bytes = self._value_bytes

    def note_idle(self, seconds: float) -> None:
        """Note that time has passed without load."""
        self._idle_s += seconds
        self._has_rested |= seconds >= _REST_S
        self._last = None

    def step(self, counts: Counts, inspection: Inspection) -> Rss:
        """Return the RSS in the member's next state."""
        assert inspection.raft_log is not None
        assert inspection.watchers is not None
        self._follow_file(counts, inspection)
        counts = self._in_etcd(counts, inspection.raft_log)
        # Only the inspection knows the backlog that etcd would have read.
        watch_bytes = inspection.watchers.size.etcd_bytes
        state = counts, watch_bytes
        if self._last is None or self._last[0] != state:
            prediction = self._model.step(
                counts, idle_s=self._idle_s, measured={GoComponent.WATCH: watch_bytes}
            )
            rss = _split(prediction, self._peer_count)
            self._last = state, self._widened(rss, counts.backend_size_bytes)
            self._idle_s = 0.0
        return self._last[1]

    def _in_etcd(self, counts: Counts, log: RaftLog) -> Counts:
        """Return the counts that the predictor needs, given miniet's."""
        self._put_bytes = counts.put_bytes_total
        is_startup = self._earlier_put_bytes and not self._put_bytes
        if is_startup and self._earlier_put_bytes < _SHORT_WAL_BYTES:
            counts = replace(counts, raft_snapshot_index=0)
        copied = _COPIED_VALUES * self._value_bytes
        copied_at_startup = _COPIED_VALUES * self._opened_value_bytes
        return replace(
            counts,
            raft_entry_count=log.entry_count,  # with the unstable entries
            raft_payload_bytes=log.payload_bytes,
            backend_size_bytes=counts.backend_size_bytes + copied,
            backend_opened_bytes=counts.backend_opened_bytes + copied_at_startup,
            peer_received_bytes_total=0,  # changes with every heartbeat
        )

    def _widened(self, rss: Rss, file_bytes: int) -> Rss:
        """Allow for what the predictor, which assumes a steady load, leaves out.

        If commits are frequent, the writes alone make the whole file resident.
        """
        low, high = rss.mapped_range
        copied = _COPIED_VALUES * self._value_bytes
        least = 0 if self._has_rested else max(0, low - copied)
        most = max(high, file_bytes) - copied + _COPIED_VALUES_MAX * self._value_bytes
        return replace(
            rss,
            low=rss.low - low + least,
            high=rss.high - high + most,
            mapped_range=(least, most),
        )

    def _follow_file(self, counts: Counts, inspection: Inspection) -> None:
        if self._opened_bytes not in (None, counts.backend_opened_bytes):
            self._value_bytes = self._opened_value_bytes = 0  # it was defragmented
        self._opened_bytes = counts.backend_opened_bytes
        for record in inspection.backend.records:
            if record.is_committed and record.revision > self._revision:
                self._revision = record.revision
                self._value_bytes = max(self._value_bytes, record.value_bytes or 0)


def _split(prediction: Prediction, peer_count: int) -> Rss:
    """Split a prediction. All that an empty member has counts as the idle process."""
    empty = _empty(prediction.profile, peer_count)
    parts, resident = _live(prediction), prediction.resident
    mapped = prediction.mapped.likely
    idle = empty.resident.likely - empty.mapped.likely - sum(_live(empty).values())
    rest = resident.likely - sum(parts.values()) - mapped
    spare = max(0, rest - idle)
    garbage = min(spare, max(0, _garbage(prediction) - _garbage(empty)))
    parts |= {
        "garbage": garbage,
        "freed": spare - garbage,
        "backend": mapped,
        "idle": rest - spare,
    }
    mapped_range = prediction.mapped.low, prediction.mapped.high
    return Rss(resident.low, resident.likely, resident.high, parts, mapped_range)


def project(workload: Workload, release: str) -> Rss:
    """Predict the RSS after a load that is too large to run."""
    profile = profile_of(release)
    model = GoModel(profile)
    *_, last = (model.step(each.counts) for each in workload.stages(profile))
    return _split(last, 0)


@cache
def _empty(release: str, peer_count: int) -> Prediction:
    profile = profile_of(release)
    return GoModel(profile, peer_count=peer_count).step(PlannedMember(profile).counts())


def _live(prediction: Prediction) -> dict[str, int]:
    return {name: prediction.components[key].likely for name, key in LIVE_PARTS.items()}


def _garbage(prediction: Prediction) -> int:
    return prediction.heap_in_use.likely - prediction.live_heap.likely
