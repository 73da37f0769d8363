"""Replays a member's requests in the simulation of etcd's RSS.

The requests are read from the member's counts, so those of any client are included.
"""

from dataclasses import dataclass
from math import ceil
from typing import Any, Final, Self

from miniet.memory.counts import Counts
from miniet.memory.inspection.model import Inspection
from miniet.memory.predict import Profile
from miniet.memory.predict.live_heap import requests
from miniet.memory.predict.simulation import Sample, Simulation
from miniet.releases import LogPosition, Truncation
from miniet.server.rpc.statistics import ServerStatistics

SPREAD: Final = 1.25
"""Real RSS is within this factor of the simulated RSS in over 90% of readings."""
_READS_MAX: Final = 1_000


@dataclass(frozen=True, slots=True)
class Rss:
    """The simulated RSS of etcd, as `top` would show it, with its history."""

    samples: tuple[Sample, ...]
    """The samples in order; the last one is the current state."""
    mapped_range: tuple[int, int]
    """The lower and upper bound of the backend file's resident pages, in bytes."""
    db_bytes: tuple[int, int]
    """The backend's file size, as `ls` and as `etcdctl endpoint status` would report
    it."""

    @classmethod
    def of(cls, simulation: Simulation) -> Self:
        """Return the current state of a simulation."""
        simulation.sample()
        file = simulation.file
        db_bytes = round(file.length), round(file.size)
        return cls(tuple(simulation.samples), file.resident_range, db_bytes)

    @property
    def likely(self) -> int:
        """The best estimate of the current RSS, in bytes."""
        return sum(self.samples[-1].parts.values())

    def describe(self) -> dict[str, Any]:
        """Return the current RSS as JSON values."""
        return rss_range(self.samples[-1].parts) | {"mapped_range": self.mapped_range}

    def points(self, since: int) -> list[dict[str, Any]]:
        """Return the graph's points, starting at sample number `since`."""
        return graph_points([each for each in self.samples if each.number >= since])


def rss_range(parts: dict[str, int]) -> dict[str, Any]:
    """Return RSS with its range and its parts, as JSON values."""
    likely = sum(parts.values())
    low, high = round(likely / SPREAD), round(likely * SPREAD)
    return {"low": low, "likely": likely, "high": high, "parts": parts}


def graph_points(samples: list[Sample]) -> list[dict[str, Any]]:
    """Return samples as JSON values; `x` runs from 0 to 1."""
    samples = samples * 2 if len(samples) == 1 else samples
    first, last = samples[0].allocated, samples[-1].allocated
    return [
        {
            "x": round((each.allocated - first) / (last - first), 4)
            if last > first
            else number / (len(samples) - 1),
            "parts": each.parts,
            "goal": each.goal,
            "is_collection": each.is_collection,
        }
        for number, each in enumerate(samples)
    ]


class RssModel:
    """Simulates etcd's RSS for one member, from successive statistics."""

    def __init__(self, profile: Profile, rule: Truncation, peer_count: int) -> None:
        self._profile, self._rule = profile, rule
        self._simulation = Simulation(profile, rule, peer_count)
        self._before: ServerStatistics | None = None
        self._held: dict[str, int] = {}
        self._is_restarted = False

    def note_restart(self) -> None:
        """Record that the member has restarted, which resets its totals to 0."""
        self._before, self._held, self._is_restarted = None, {}, True

    def note_idle(self, seconds: float) -> None:
        """Record that time has passed without load."""
        self._simulation.idle(seconds)

    def step(self, now: ServerStatistics, found: Inspection) -> Rss:
        """Replay the member's work since the previous call, and return the RSS."""
        assert found.raft_log is not None
        assert found.watchers is not None
        simulation, counts = self._simulation, Counts.of(now)
        stored = counts.backend_in_use_bytes
        new = {
            name: total - (_totals(self._before)[name] if self._before else 0)
            for name, total in _totals(now).items()
        }
        held = {
            "index": found.index.size.etcd_bytes,
            "leases": found.leases.size.etcd_bytes,
            "watchers": found.watchers.size.etcd_bytes,
            "server": requests(counts, self._profile).likely,
        }
        simulation.is_leader = found.raft_log.role == "leader"
        first_kept = self._rule.first_kept(counts.raft_snapshot_index)
        simulation.is_log_held = counts.raft_first_index < first_kept

        if self._is_restarted:
            simulation.restart(stored)
        if new["snapshots"]:
            simulation.receive_snapshot(counts.backend_size_bytes, stored)
            self._move_to(counts.raft_snapshot_index, counts)
        self._write(counts.raft_last_index, new, held)
        if new["defragmentations"]:
            simulation.defragment(stored, counts.index_revision_count)
        elif new["compacted"] > 0 and self._before and not new["snapshots"]:
            simulation.compact(stored)
        elif new["read_bytes"] > 0 and not new["snapshots"]:
            self._read(counts, new, held)

        simulation.hold(held | {"raft_log": found.raft_log.size.etcd_bytes})
        self._move_to(counts.raft_last_index, counts)
        self._before, self._held, self._is_restarted = now, held, False
        return Rss.of(simulation)

    def _write(
        self, last_index: int, new: dict[str, int], held: dict[str, int]
    ) -> None:
        """Replay the new raft entries: first all non-puts, then equally sized puts."""
        simulation, puts = self._simulation, new["puts"]
        count = last_index - simulation.position.applied_index
        # One entry may hold several puts, if it is a txn.
        writes = min(puts, max(1, count))
        for number in range(max(count, writes), 0, -1):
            if number > writes:
                simulation.write(0)
            else:
                simulation.write(new["put_bytes"] / writes, new["events"] / puts)
                self._approach(held, 1 - (number - 1) / writes)
        simulation.pause()

    def _read(self, counts: Counts, new: dict[str, int], held: dict[str, int]) -> None:
        """Replay the new reads: range requests, or a watcher's read of old events.

        Only the total of the bytes read is known. Split it into ranges that are no
        larger than the largest response so far. Ranges whose responses the client has
        not read yet are replayed as concurrent.
        """
        total, count, rounds = new["read_bytes"], 1, 1
        if new["ranges"]:
            count = ceil(total / max(1, counts.range_response_bytes_max))
            count = min(count, new["ranges"], _READS_MAX)
            unread = held["server"] - self._held.get("server", 0)
            rounds = min(count, ceil(total / max(1, unread)))
        together = round(count / rounds)
        for number in range(1, rounds + 1):
            size = total / rounds / together
            self._simulation.read(size, counts.backend_in_use_bytes, together)
            self._approach(held, number / rounds)

    def _approach(self, held: dict[str, int], share: float) -> None:
        """Move the simulated size of each structure toward its size in `held`.

        `share` is the fraction of the way: 0 keeps the previous size, and 1 gives the
        size in `held`.
        """
        self._simulation.hold(
            {
                name: share * now + (1 - share) * self._held.get(name, 0)
                for name, now in held.items()
            }
        )

    def _move_to(self, index: int, counts: Counts) -> None:
        snapshot = counts.raft_snapshot_index
        self._simulation.position = LogPosition(index, snapshot, snapshot)


def _totals(statistics: ServerStatistics) -> dict[str, int]:
    store, backend = statistics.store, statistics.backend
    return {
        "puts": store.put_total,
        "put_bytes": store.put_size_bytes_total,
        "events": statistics.watch.events_total,
        "ranges": store.range_total,
        "read_bytes": backend.read_bytes_total,
        "compacted": store.compact_revision,
        "defragmentations": backend.defragment_count,
        "snapshots": sum(p.snapshots_received_total for p in statistics.network.peers),
    }
