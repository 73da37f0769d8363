"""Loads measured runs of real etcds, and derives the model's inputs for each stage.

A run's parameters describe what its clients did. Replaying these actions on a
`PlannedMember` gives the `Counts` (of keys, raft entries and so on) that the model
needs. The model gets only three measured values: the backend's file size, its bytes in
use, and the number of pending events. It gets no heap or RSS measurement.
"""

import json
import re
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from math import ceil
from pathlib import Path
from typing import Any

from miniet.memory.counts import Counts
from miniet.memory.etcd_sizes import FILE_BYTES_MIN
from miniet.memory.predict import GoModel, Prediction, Profile, profile_of
from miniet.memory.predict.planned_member import PlannedMember
from miniet.releases import CATCHUP_ENTRIES

DATA = Path(__file__).parent / "data"
KIB = 1024
MIB = 1024 * KIB
CHANNEL_RESPONSES = 128
LOAD_KEY_BYTES = 14
LEASE_KEY_BYTES = 24
EVENT_KEY_BYTES = 16
STREAMED_KEYS = 10
"""The number of keys in RangeStream's first response, regardless of value size."""
DEFAULT_IN_FLIGHT = 16
"""The number of concurrent requests for a run that does not specify `concurrency`."""

Parameters = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """The measurements of one stage. Sizes are in bytes; None means not measured."""

    stage: str
    rss: int
    map: int | None
    db: int
    in_use: int
    live: int | None
    """HeapAlloc after a forced collection, which came after `rss` was read."""
    pending_events: int
    components: dict[str, int]
    """Bytes per component in the heap profile, omitting components below 100 KiB."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MeasuredRun:
    """The measurements of one etcd process, from startup to exit."""

    scenario: str
    version: str
    go: str
    """The Go version that the etcd binary was built with."""
    parameters: Parameters
    node: str
    profile_period: int
    """The sampling period of the heap profiles, in allocated bytes."""
    samples: tuple[Sample, ...]

    @property
    def profile(self) -> Profile:
        """The model's profile for this run's etcd and Go versions."""
        return profile_of(self.version, go=self.go)

    @property
    def is_fitted(self) -> bool:
        """Whether this run was used to fit the model's constants.

        A checksum of the run's description selects half of the runs for fitting.
        """
        text = json.dumps([self.scenario, self.version, self.node, self.parameters])
        return zlib.crc32(text.encode()) % 2 == 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Judged:
    """A measured stage and the model's prediction for it."""

    run: MeasuredRun
    sample: Sample
    counts: Counts
    prediction: Prediction
    unknown: str
    """The reason why `counts` is uncertain; empty if it is reliable."""


def load_runs(folder: Path = DATA) -> list[MeasuredRun]:
    """Read all runs."""
    return [run for file in sorted(folder.glob("*.json")) for run in _load(file)]


def _load(file: Path) -> list[MeasuredRun]:
    document = json.loads(file.read_text())
    columns = document["columns"]
    return [
        MeasuredRun(
            scenario=run["scenario"],
            version=run["version"],
            go=document["go"][run["version"]],
            parameters=run["params"],
            node=run.get("node", ""),
            profile_period=run["profile_period"],
            samples=tuple(
                _sample(dict(zip(columns, row, strict=False))) for row in run["stages"]
            ),
        )
        for run in document["runs"]
    ]


def judge(run: MeasuredRun) -> Iterator[Judged]:
    """Replay a run on the model, and yield each stage with its prediction."""
    environment = run.parameters.get("env", {})
    count = run.parameters.get("snapshot_count", "default")
    snapshot_count = None if count == "default" else count
    flags = {name: str(value) for name, value in environment.items()}
    if snapshot_count:
        flags["snapshot-count"] = str(snapshot_count)
    model = GoModel(run.profile, flags, peer_count=run.parameters.get("nodes", 1) - 1)
    player = _Player(run, model, snapshot_count)
    following = (*run.samples[1:], run.samples[-1])
    for sample, after in zip(run.samples, following, strict=True):
        idle_s = player.play(sample)
        counts = player.counts(sample)
        yield Judged(
            run=run,
            sample=sample,
            counts=counts,
            prediction=model.step(counts, idle_s=idle_s),
            unknown=player.unknown(sample, after),
        )
        if sample.live is not None:
            model.collect()


def _sample(row: dict[str, Any]) -> Sample:
    def size(name: str) -> int | None:
        value = row.get(name)
        return None if value is None else int(value) * KIB

    return Sample(
        stage=row["stage"],
        rss=row["rss"] * KIB,
        map=size("map"),
        db=row["db"] * KIB,
        in_use=row["in_use"] * KIB,
        live=size("live"),
        pending_events=row.get("pending_events") or 0,
        components={
            name: value * KIB for name, value in row.get("components", {}).items()
        },
    )


class ReplayedMember(PlannedMember):
    """A `PlannedMember` with the actions that only the measured runs have."""

    _held_response = 0

    def read(self, value_bytes: int) -> None:
        """Model small reads whose values total `value_bytes`."""
        self._read_bytes += value_bytes

    def revoke_all(self) -> None:
        """Revoke all leases and delete their keys.

        Their elements stay in the expiry heap until the leases would have expired.
        """
        count, attached = self._leases, self._attached
        self._leases = self._attached = 0
        if attached:
            self.delete(attached, per_txn=ceil(attached / max(1, count)))
        self._append(count - min(count, attached), 28)

    def watch_one_key(self) -> None:
        """Let all single-key watchers watch the same key."""
        self._watched_keys = 1

    def hold_responses(self, response_bytes: int) -> None:
        """Hold `response_bytes` of range responses that clients do not read."""
        self._held_response = response_bytes

    def restart(self) -> None:
        super().restart()
        self._held_response = 0

    def counts(self) -> Counts:
        return replace(
            super().counts(),
            response_in_flight_bytes=self._held_response,
            response_in_flight_bytes_max=max(self._response_max, self._held_response),
        )


class _Player:
    """Replays the actions of a measured run on a `PlannedMember`.

    The name of every stage must match a pattern in `_STAGES`.
    """

    def __init__(
        self, run: MeasuredRun, model: GoModel, snapshot_count: int | None
    ) -> None:
        self._run = run
        self._p = p = run.parameters
        self._model = model
        self._member = ReplayedMember(
            run.profile,
            snapshot_count=snapshot_count,
            catch_up=p.get("catchup_entries", CATCHUP_ENTRIES),
        )
        self._done = 0  # puts replayed so far; stage names give cumulative totals
        self._rested = 0
        self._opened = FILE_BYTES_MIN
        self._is_opening = False
        self._watcher_count = 0
        self._in_flight = p.get("concurrency", DEFAULT_IN_FLIGHT)

    def play(self, sample: Sample) -> float:
        """Replay the actions that lead to a stage; return its idle time in seconds."""
        for pattern, act in _STAGES:
            found = re.fullmatch(pattern, sample.stage)
            if found:
                rest = act(self, *found.groups())
                return float(rest or 0)
        raise ValueError(f"no way to reach the stage {sample.stage!r}")

    def counts(self, sample: Sample) -> Counts:
        """Return the counts, with the measured backend sizes and pending events."""
        counts = self._member.counts()
        if self._is_opening:
            self._opened, self._is_opening = sample.db, False
        events = sample.pending_events
        watchers = max(1, self._watcher_count)
        distinct = events // watchers
        size = EVENT_KEY_BYTES + self._p.get("value_size", 0)
        return replace(
            counts,
            backend_size_bytes=sample.db,
            backend_in_use_bytes=sample.in_use,
            backend_opened_bytes=self._opened,
            pending_event_count=events,
            pending_response_count=min(events, CHANNEL_RESPONSES * watchers),
            held_event_count=distinct,
            held_event_bytes=distinct * size,
        )

    def unknown(self, sample: Sample, after: Sample) -> str:
        """Return why the counts may differ from the real etcd's; otherwise ""."""
        if self._member.is_cut_open:
            return "chance decides whether the raft log had been cut"
        if after.pending_events > 1.2 * sample.pending_events > 0:
            return "events piled up while they were measured"
        return ""

    def nothing(self) -> None:
        """Handle a stage in which the clients did nothing."""

    def rest(self, seconds: str) -> int:
        """Return the seconds since the previous idle stage.

        Idle times are cumulative: `idle 300s` comes 240 s after `idle 60s`.
        """
        passed = int(seconds) - self._rested
        self._rested = int(seconds)
        return passed

    def rest_more(self, seconds: str) -> int:
        return int(seconds)

    def put_up_to(self, total: str) -> None:
        self._put(int(total) - self._done)
        self._done = int(total)

    def put_watched(self, total: str) -> None:
        if self._p["how"] != "history":
            self._follow(self._p["slow_watchers"])
        self.put_up_to(total)

    def small_puts_up_to(self, total: str) -> None:
        done = self._done if self._rested < 0 else 0
        self._rested = -1
        self._member.put(
            int(total) - done,
            keys=1000,
            key_bytes=LOAD_KEY_BYTES,
            value_bytes=128,
            in_flight=self._in_flight,
        )
        self._done = int(total)

    def load(self) -> None:
        p = self._p
        if "revisions" in p:
            self._put(p["keys"] * p["revisions"])
        else:
            self._put((p.get("puts") or p["keys"]) - self._done)

    def put_each(self, times: str) -> None:
        wanted = 1 if times == "one more put" else int(times.split()[0])
        self._put(self._p["keys"] * (wanted - self._rested))
        self._rested = wanted

    def compact(self) -> None:
        self._member.compact()

    def defragment(self) -> None:
        self._member.defragment()
        self._is_opening = True

    def restart(self) -> None:
        self._member.restart()
        self._model.restart()
        self._is_opening = True

    def page_out(self) -> None:
        self._model.page_out()

    def delete_all(self) -> None:
        self._member.delete(self._p["keys"])

    def delete_half(self) -> None:
        self._member.delete(self._p["keys"] // 2, per_txn=100)

    def read_all(self) -> None:
        p = self._p
        self._member.read(self._member.counts().key_count * p["value_size"])

    def watch(self) -> None:
        p = self._p
        streams, watchers = p["total_streams"], p["total_watchers"]
        is_range = p["kind"] == "prefix"
        self._member.connect(
            connections=p["conns"],
            streams=streams,
            watchers=0 if is_range else watchers,
            range_watchers=watchers if is_range else 0,
        )
        if p["kind"] == "same":
            self._member.watch_one_key()

    def close(self) -> None:
        self._member.connect(connections=0)

    def watch_history(self, seconds: str) -> int:
        self._follow(self._p["slow_watchers"])
        return int(seconds) - 5

    def _follow(self, count: int) -> None:
        self._watcher_count = count
        self._member.connect(connections=count, streams=count, range_watchers=count)

    def read_events(self) -> None:
        p = self._p
        self._member.read(p["events"] * p["value_size"])

    def grant(self) -> None:
        self._member.grant(self._p["leases"])

    def attach(self) -> None:
        p = self._p
        count = p["leases"] * p["keys_per_lease"]
        self._member.put(
            count,
            keys=count,
            key_bytes=LEASE_KEY_BYTES,
            value_bytes=8,
            per_txn=100,
            is_leased=not p["control_without_lease"],
        )

    def revoke(self) -> None:
        self._member.revoke_all()

    def ranges(self) -> None:
        p = self._p
        first = {"limit=10": 10, "count_only": 0, "stream": STREAMED_KEYS}
        size = first.get(p["mode"], p["keys"]) * p["value_size"]
        read = p["keys"] * p["value_size"] if p["mode"] == "stream" else size
        if p["mode"] == "keys_only":
            size = 1700
            read *= self._run.profile.release.reads_values_for_keys
        self._member.range_at_once(p["concurrent"], size)
        # Add the values that the requests read but did not return.
        self._member.read(p["concurrent"] * max(0, read - size))

    def more_ranges(self) -> None:
        for _ in range(3):
            self.ranges()

    def hold(self, seconds: str) -> int:
        p = self._p
        # While one chunk of a stream is unread, etcd also holds the next chunk.
        keys = 2 * STREAMED_KEYS if p["mode"] == "stream" else p["keys"]
        size = keys * p["value_size"]
        if seconds == "8":
            self._member.range_at_once(p["concurrent"], size)
        self._member.hold_responses(p["concurrent"] * size)
        return 0 if seconds == "8" else 32

    def take(self) -> None:
        self._member.hold_responses(0)

    def _put(self, count: int) -> None:
        p = self._p
        self._member.put(
            count,
            keys=p["keys"],
            key_bytes=p.get("key_len", LOAD_KEY_BYTES),
            value_bytes=p["value_size"],
            per_txn=100 if p.get("mode") == "txn100" else 1,
            in_flight=self._in_flight,
        )


_STAGES: tuple[tuple[str, Callable[..., int | None]], ...] = (
    (r"empty|base|before restart|before ranges|forced gc", _Player.nothing),
    (r"2s later, forced gc", _Player.nothing),
    (r"put (\d+)", _Player.put_up_to),
    (r"(\d+) events", _Player.put_watched),
    (r"loaded", _Player.load),
    (r"compacted|mvcc-compacted|.* compacted|and compacted again", _Player.compact),
    (r"compacted, then (one more put|\d+ more puts) per key", _Player.put_each),
    (r"defragmented", _Player.defragment),
    (r"restarted.*", _Player.restart),
    (r"idle (\d+)s", _Player.rest),
    (r"forced gc \+ (\d+)s", _Player.rest_more),
    (r"after (\d+) more puts of 128 B", _Player.small_puts_up_to),
    (r"all keys deleted", _Player.delete_all),
    (r"half of the keys deleted", _Player.delete_half),
    (r"all keys read.*", _Player.read_all),
    (r"db mapping paged out.*", _Player.page_out),
    (r"watching", _Player.watch),
    (r"closed", _Player.close),
    (r"watching from revision 1 without reading, \+(\d+)s", _Player.watch_history),
    (r"watchers read everything", _Player.read_events),
    (r"granted", _Player.grant),
    (r"keys attached", _Player.attach),
    (r"revoked", _Player.revoke),
    (r"after ranges", _Player.ranges),
    (r"three further rounds", _Player.more_ranges),
    (r"answers not read, \+(\d+)s", _Player.hold),
    (r"answers read", _Player.take),
)
"""Patterns of stage names, each with its replay method. The first match is used."""
