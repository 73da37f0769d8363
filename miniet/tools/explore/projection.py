"""Simulates and graphs etcd's RSS under a workload that is too large to run.

One client overwrites one key, and then compacts and defragments, as in `make demo`.
Each put takes 5 ms, plus 8 ms per MiB. The client can also compact between its puts, as
the Kubernetes API server does. That is part of the workload, and not an etcd flag: the
workload is so short that any retention with an effect on it would harm a real cluster.

If the user sets the workload with the page's sliders, the graph ends with a restart,
because a memory limit must also leave room for a restart. Lowering the catch-up slider
also lowers `--snapshot-count`, so that a restart loads fewer entries.

The page also shows the matching etcd command, with a larger backend quota if the
workload needs one. It reports whether etcd would be OOM-killed, including by a restart
just before a snapshot, which is the worst case. It warns if the needed memory is within
a factor of 1.25 of the memory limit.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise
from math import ceil
from typing import Any, Final, Self

from miniet.clock import ManualClock
from miniet.common.units import KIB, MIB, counted, duration, number, rough_size
from miniet.engine.compactor import PeriodicCompactor
from miniet.memory.predict import profile_of
from miniet.memory.predict.planned_member import BOOT_ENTRIES
from miniet.memory.predict.raft_log import SNAPSHOT_COUNT, LogLength, log_flags
from miniet.memory.predict.simulation import Sample, Simulation, write_seconds
from miniet.releases import CATCHUP_ENTRIES, DEFAULT_RELEASE, QUOTA_BYTES, Release
from miniet.tools.explore.fields import Fields
from miniet.tools.explore.rss import SPREAD, graph_points, rss_range

_GIB: Final = 1024 * MIB
_SLICES: Final = 150
"""Roughly how many slices `_thinned` divides a graph's samples into.

Each slice keeps only a few points, so that many garbage collections do not make the
graph's data large.
"""
_QUOTA_SHARE: Final = 1.25
"""The quota as a multiple of the simulated file size, in case a real file grows
more."""
_LATER: Final = ("compact", "defragment", "restart")


@dataclass(frozen=True, slots=True)
class Control:
    """A slider for one field of `Settings`."""

    label: str
    values: Mapping[str, int]
    """The slider's values, by the text that the page shows and sends."""


def _size(count: int) -> str:
    """Format a size that is a power of two, without rounding."""
    unit, name = max(each for each in _UNITS if each[0] <= count)
    return f"{count // unit} {name}"


def _counts(*counts: int) -> dict[str, int]:
    return {number(each): each for each in counts}


def _sizes(lowest: int, count: int) -> dict[str, int]:
    return {_size(lowest << power): lowest << power for power in range(count)}


_UNITS: Final = ((KIB, "KiB"), (MIB, "MiB"), (_GIB, "GiB"))
CONTROLS: Final = {
    "value_bytes": Control("Value size", _sizes(KIB, 11)),
    "puts": Control("Puts", _counts(100, 200, 500, 1_000, 2_000, 5_000, 10_000)),
    "catch_up": Control("Catch-up entries", _counts(100, 200, 500, 1000, 2000, 5000)),
    "retention_s": Control(
        "Client compaction", {"off": 0} | {f"{s} s": s for s in (30, 10, 5, 2, 1)}
    ),
    "gogc": Control("GOGC", _counts(25, 50, 75, 100, 150, 200, 400)),
    "limit_bytes": Control("Memory limit", _sizes(64 * MIB, 9) | {"none": 0}),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """A workload and the member's settings. The defaults are those of `make demo`."""

    value_bytes: int = MIB
    puts: int = 1_000
    catch_up: int = CATCHUP_ENTRIES
    retention_s: int = 0
    """How often the client compacts, and how much history it keeps; 0 for never."""
    gogc: int = 100
    limit_bytes: int = 0
    """The container's memory limit; 0 for none."""
    snapshot_count: int | None = None
    """The value of `--snapshot-count`; None to derive it from `catch_up`."""

    @classmethod
    def of(cls, fields: Fields) -> Self:
        """Parse the sliders' values from a request.

        Raises:
            ActionError: a value is not one that its slider offers.
        """
        return cls(
            **{
                name: control.values[fields.choice(name, control.values)]
                for name, control in CONTROLS.items()
            }
        )

    def raft_flags(self, release: Release) -> dict[str, int]:
        """Return the etcd flags that shorten the raft log; empty if there are none."""
        flags = {}
        if self.catch_up < CATCHUP_ENTRIES and release.catch_up_flag:
            length, name = LogLength.of(release, {}), release.catch_up_flag
            flags = log_flags(length, self.catch_up, self.value_bytes, name)
        if self.snapshot_count:
            flags[SNAPSHOT_COUNT] = self.snapshot_count
        return flags

    def describe_controls(self) -> dict[str, dict[str, Any]]:
        """Return the controls with these settings, as JSON values."""
        return {
            name: {
                "label": control.label,
                "values": list(control.values),
                "position": list(control.values.values()).index(getattr(self, name)),
            }
            for name, control in CONTROLS.items()
        }


@lru_cache(maxsize=32)
def project(settings: Settings, *, has_restart: bool = False) -> dict[str, Any]:
    """Simulate the load, and return its graph and flags as JSON values."""
    profile, size = profile_of(DEFAULT_RELEASE), settings.value_bytes
    flags = settings.raft_flags(profile.release)
    rule = LogLength.of(profile.release, {}).with_flags(flags).truncation
    simulation = Simulation(profile, rule, gogc=settings.gogc)
    for _ in range(BOOT_ENTRIES):
        simulation.write(0)
    simulation.samples.clear()
    stages = [_thinned(list(_put(simulation, settings)))]
    quota = ceil(_QUOTA_SHARE * simulation.file.size / _GIB) * _GIB
    simulation.write(0)  # the compaction's entry
    simulation.compact(size)
    stages.append([stages[-1][-1], *_new_samples(simulation)])
    simulation.defragment(size, 1)
    stages.append([stages[-1][-1], *_new_samples(simulation)])
    worst = []
    if has_restart:
        stages.append(_restart(simulation, size))
        # The worst moment for a restart is just before a snapshot on disk, when the WAL
        # has the most entries to read.
        count = min(settings.puts, rule.snapshot_count)
        worst = _restart(simulation, size, count * simulation.entry_bytes(size))

    rows = [graph_points(samples) for samples in stages]
    needed = max(_unreclaimable(point) for row in rows for point in row)
    at_worst = max(map(_unreclaimable, graph_points(worst))) if worst else 0
    is_killed = bool(settings.limit_bytes) and _confine(rows, settings.limit_bytes)
    end = next(row for row in reversed(rows) if row)[-1]
    pace = write_seconds(size)
    puts = f"{counted(settings.puts, 'put')} of {_size(size)}"
    # The relative width of each stage in the graph, by the stage's label.
    shares = {f"{puts} in {duration(settings.puts * pace)}": 4}
    shares |= dict.fromkeys(_LATER[: len(rows) - 1], 1)
    return {
        "title": f"Simulated RSS of etcd {DEFAULT_RELEASE}, with one key",
        "rss": rss_range(end["parts"]),
        "history": [
            {"text": text, "share": share, "points": points}
            for (text, share), points in zip(shares.items(), rows, strict=True)
        ],
        "limit_bytes": settings.limit_bytes,
        "is_killed": is_killed,
        "outcome": _killed(settings, rows, needed)
        if is_killed
        else _survived(settings.limit_bytes, needed, at_worst),
        "command": _command(settings, flags, quota),
    }


def _put(simulation: Simulation, settings: Settings) -> Iterator[Sample]:
    """Send the puts, with the client's periodic compactions between them."""
    size, clock = settings.value_bytes, ManualClock()
    compactor = PeriodicCompactor(clock, settings.retention_s)
    compacted = 0
    yield from _new_samples(simulation)
    for done in range(1, settings.puts + 1):
        simulation.write(size)
        if settings.retention_s:
            clock.advance(write_seconds(size))
            if due := compactor.step(done, is_leader=True):
                share = (due - compacted) / (done - compacted)
                simulation.compact((done - due + 1) * size, read_share=share)
                compactor.succeeded(compacted := due)
        if done % ceil(settings.puts / _SLICES) == 0 or done == settings.puts:
            yield from _new_samples(simulation)


def _restart(
    simulation: Simulation, stored: int, log_bytes: float | None = None
) -> list[Sample]:
    simulation.restart(stored, log_bytes)
    return _thinned(_new_samples(simulation))


def _new_samples(simulation: Simulation) -> list[Sample]:
    """Remove and return the samples since the last call, plus a current one."""
    simulation.sample()
    samples = list(simulation.samples)
    simulation.samples.clear()
    return samples


def _thinned(samples: list[Sample]) -> list[Sample]:
    """Reduce the samples to a few for each of the graph's `_SLICES` slices.

    Each slice keeps its samples with the highest RSS, the most garbage and the least
    garbage. The first and the last sample are kept too.
    """
    length = len(samples) // _SLICES
    if length < 4:
        return samples
    kept = [samples[0], samples[-1]]
    for start in range(0, len(samples), length):
        part = samples[start : start + length]
        by_garbage = sorted(part, key=lambda each: each.parts["garbage"])
        peak = max(part, key=lambda each: sum(each.parts.values()))
        kept += [by_garbage[0], by_garbage[-1], peak]
    identities = set(map(id, kept))
    return [each for each in samples if id(each) in identities]


def _confine(rows: list[list[dict[str, Any]]], limit: int) -> bool:
    """Apply a memory limit to the points in place; return whether it OOM-kills etcd.

    Like the kernel, reclaim mapped pages first, and kill only if the remaining memory
    exceeds the limit.
    """
    is_killed = False
    for points in rows:
        if is_killed:
            points.clear()
        for count, (before, after) in enumerate(pairwise(points), 1):
            low, high = _unreclaimable(before), _unreclaimable(after)
            if high > limit:
                points[count:] = [_between(before, after, (limit - low) / (high - low))]
                is_killed = True
                break
        for point in points:
            room = max(0, limit - _unreclaimable(point))
            mapped = min(point["parts"]["backend"], room)
            point["parts"] = point["parts"] | {"backend": mapped}
    return is_killed


def _unreclaimable(point: dict[str, Any]) -> int:
    return int(sum(point["parts"].values()) - point["parts"]["backend"])


def _between(
    before: dict[str, Any], after: dict[str, Any], share: float
) -> dict[str, Any]:
    parts = {
        name: int(size + share * (after["parts"][name] - size))
        for name, size in before["parts"].items()
    }
    x = before["x"] + share * (after["x"] - before["x"])
    return before | {"x": x, "parts": parts, "is_collection": False}


def _killed(settings: Settings, rows: list[list[dict[str, Any]]], needed: int) -> str:
    """Describe when the member is OOM-killed."""
    put = int(float(f"{rows[0][-1]['x'] * settings.puts:.2g}"))
    times = (
        f"near put {number(max(1, put))}",
        "during the compaction",
        "during the defragmentation",
        "at every restart",
    )
    when = times[sum(map(bool, rows)) - 1]
    if needed < SPREAD * settings.limit_bytes:
        return f"OOM-killed {when}, but it is close: a real etcd may survive."
    return f"OOM-killed {when}: no mapped pages are left to reclaim."


def _survived(limit: int, needed: int, at_worst: int) -> str:
    """Describe how close a member that is not OOM-killed comes to its memory limit.

    Args:
        needed: the peak of unreclaimable memory in the graph, in bytes.
        at_worst: the same peak for a restart just before a snapshot, which is the worst
            case; 0 if the graph has no restart.
    """
    most = max(needed, at_worst)
    about = f"about {rough_size(most)}"
    if not limit:
        also = ", also for a restart" if at_worst else ""
        if at_worst > SPREAD * needed:  # far more than the graph shows
            also = " for a restart just before a snapshot"
        return f"Without the reclaimable mapped pages, it needs {about}{also}."
    if at_worst > limit:
        return f"Not killed here, but a restart just before a snapshot needs {about}."
    # The graph stays well below the limit, but the worst-case restart, which is not
    # drawn, comes close to it.
    if SPREAD * most > limit >= SPREAD * needed:
        return f"Not killed, but it is close: a restart can need {about}."
    if SPREAD * most > limit:
        return f"Not killed, but it is close: it needs {about}, and real runs vary."
    return f"Not killed, even by a restart: it needs {about} besides mapped pages."


def _command(settings: Settings, flags: Mapping[str, int], quota: int) -> str:
    """Return the etcd command line, with the container's limit as a comment."""
    words = [f"GOGC={settings.gogc}", "etcd"]
    words += (f"--{name}={count}" for name, count in flags.items())
    if quota > QUOTA_BYTES:
        words.append(f"--quota-backend-bytes={quota}")
    limit = settings.limit_bytes
    return " ".join(words) + (f"\n# Container limit: {_size(limit)}." if limit else "")
