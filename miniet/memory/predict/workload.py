"""`Workload`: a load described by flags or a file, and the counts after each stage."""

import tomllib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Self

from miniet.common.decoding import decode
from miniet.common.units import parse_count, parse_size
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict.live_heap import bounded_bytes
from miniet.memory.predict.planned_member import PlannedMember, request_bytes
from miniet.memory.predict.prediction import Band
from miniet.memory.predict.profiles import Profile
from miniet.releases import (
    CATCHUP_ENTRIES,
    MAX_REQUEST_BYTES,
    MAX_TXN_OPS,
    QUOTA_BYTES,
)

RESTS = (("after 1 min", 60.0), ("after 6 min", 300.0))
"""The final idle stages, as (name, seconds). Go returns freed memory to the OS during
the second one."""
AT_LEAST_ONE = ("keys", "key_size", "puts_per_txn", "in_flight", "quota_backend_bytes")
_OF_KEYS = ("value_size", "puts_per_txn", "ranges", "deletes")
SIZES = ("_size", "_bytes")
"""Name suffixes of the settings that are sizes in bytes, which may be written as
`1MiB`."""
GIB = 1 << 30
COUNT_MAX = 2**63 - 1
"""Largest value of any setting: etcd counts in signed 64-bit integers."""
REQUEST_BYTES_MAX = 2**31 - 1
"""Largest request: lengths in gRPC-Go and protobuf are signed 32-bit numbers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedStage:
    """One stage of a load, and the counts after it."""

    name: str
    counts: Counts
    idle_s: float = 0.0
    """Seconds for which the server was idle just before `counts` was taken."""
    is_restarted: bool = False
    """Whether the server was restarted in this stage."""
    needed_flags: Mapping[str, int] = field(default_factory=dict)
    """Flags that the load needs, with their lowest values. Without these flags, etcd
    would reject some of the requests."""
    known: Mapping[str, Band] = field(default_factory=dict)
    """Ranges in bytes that replace the model's prediction, by component. The raft log
    has one if concurrent writes leave it open whether etcd has just truncated it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A client load, in stages: lease, put, watch, range, delete, compact, idle.

    Sizes are in bytes. A stage whose setting is 0 or False is skipped.

    Raises:
        ValueError: a setting is below its minimum, 0 or 1, or a request is larger than
            any --max-request-bytes allows.
    """

    puts: int = 0
    """The puts that were asked for; see `put_count`."""
    keys: int = 1
    key_size: int = 16
    value_size: int = 128
    puts_per_txn: int = 1
    in_flight: int = 1
    snapshot_count: int = 0
    """etcd's --snapshot-count; 0 for the release's default."""
    catch_up: int = CATCHUP_ENTRIES
    quota_backend_bytes: int = QUOTA_BYTES
    """etcd's --quota-backend-bytes. etcd would reject puts beyond the quota, but the
    predicted counts still include them."""
    leases: int = 0
    """Leases granted before the puts; the keys are attached to them."""
    connections: int = 1
    streams: int = 0
    """Watch streams; 0 for one per connection if there are watchers."""
    watchers: int = 0
    range_watchers: int = 0
    ranges: int = 0
    """Number of concurrent range requests, each for all keys."""
    deletes: int = 0
    compact: bool = False
    defragment: bool = False
    restart: bool = False
    rest: bool = False
    """Whether to end with an idle minute, followed by five more."""

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read a workload from a TOML file whose keys are the names of the fields.

        Sizes and counts may be strings, such as `1MiB` and `100k`.

        Raises:
            ValueError: the file is not TOML, or has an invalid name or value.
            OSError: the file cannot be read.
        """
        try:
            return cls._of(tomllib.loads(decode(path.read_bytes(), "strict")))
        except UnicodeDecodeError:
            raise ValueError(
                f"{path}: not a text file; pass a workload in TOML format"
            ) from None
        except ValueError as error:
            raise ValueError(f"{path}: {error}") from None

    @classmethod
    def _of(cls, document: dict[str, Any]) -> Self:
        kinds = {name: type(value) for name, value in asdict(cls()).items()}
        for name, value in document.items():
            if name not in kinds:
                raise ValueError(
                    f"unknown workload setting: {name}; see the options in `miniet "
                    "predict --help`"
                )
            if kinds[name] is int and isinstance(value, str):
                parse = parse_size if name.endswith(SIZES) else parse_count
                try:
                    document[name] = value = parse(value)
                except ValueError as error:
                    raise ValueError(f"{name}: {error}") from None
            elif isinstance(value, float) and value.is_integer() and value >= 1000:
                # Accept a whole float such as 1e6. Reject 1.000, which could mean one
                # or one thousand.
                document[name] = value = int(value)
            if type(value) is not kinds[name]:
                raise ValueError(f"{name} must be {_NAMES[kinds[name]]}: {value!r}")
        return cls(**document)

    def __post_init__(self) -> None:
        if self.quota_backend_bytes == 0:  # 0 selects the default, as in etcd
            object.__setattr__(self, "quota_backend_bytes", QUOTA_BYTES)
        for name, value in asdict(self).items():
            if value < (name in AT_LEAST_ONE):
                least = "at least 1" if name in AT_LEAST_ONE else "0 or more"
                raise ValueError(f"{name} must be {least}: {value}")
            if value > COUNT_MAX:
                raise ValueError(f"{name} must be at most {COUNT_MAX}")
        if self.puts_per_txn * (self.key_size + self.value_size) > REQUEST_BYTES_MAX:
            raise ValueError(
                "gRPC messages are limited to 2 GiB; lower value_size or puts_per_txn"
            )

    @property
    def put_count(self) -> int:
        """The number of puts: at least one for each key, if there are several keys."""
        return max(self.puts, self.keys) if self.keys > 1 else self.puts

    def stages(self, profile: Profile) -> Iterator[PlannedStage]:
        """Yield the stages of the load under one etcd release.

        Raises:
            ValueError: a setting needs keys that the load does not put.
        """
        for name in () if self.put_count else _OF_KEYS:
            if getattr(self, name) != getattr(Workload(), name):
                raise ValueError(f"{name} has no effect without puts; set puts")
        member = PlannedMember(
            profile,
            snapshot_count=self.snapshot_count or None,
            catch_up=self.catch_up,
        )
        yield PlannedStage(name="empty", counts=member.counts())
        member.connect(connections=self.connections)
        for name, is_wanted, act in self._acts(member):
            if is_wanted:
                act()
                counts = member.counts()
                yield PlannedStage(
                    name=name,
                    counts=counts,
                    is_restarted=name == "restarted",
                    needed_flags=self._needed_flags(counts),
                    known=_ranges(member, profile),
                )
        if self.rest:
            for name, seconds in RESTS:
                counts, known = member.counts(), _ranges(member, profile)
                yield PlannedStage(
                    name=name, counts=counts, idle_s=seconds, known=known
                )

    def _needed_flags(self, counts: Counts) -> dict[str, int]:
        flags = {}
        if counts.backend_size_bytes > self.quota_backend_bytes:
            flags["quota-backend-bytes"] = -(-counts.backend_size_bytes // GIB) * GIB
        request = request_bytes(self.key_size + self.value_size, self.puts_per_txn)
        if self.put_count and request > MAX_REQUEST_BYTES:
            flags["max-request-bytes"] = request
        if self.put_count and self.puts_per_txn > MAX_TXN_OPS:
            flags["max-txn-ops"] = self.puts_per_txn
        return flags

    def _acts(
        self, member: PlannedMember
    ) -> Iterator[tuple[str, int, Callable[[], None]]]:
        response = self.keys * (self.key_size + self.value_size)
        yield (
            "connected",
            self.connections > 1,
            lambda: member.connect(connections=self.connections),
        )
        yield (
            "leases granted",
            self.leases,
            lambda: member.grant(self.leases, in_flight=self.in_flight),
        )
        yield "loaded", self.put_count, lambda: self._put(member)
        yield (
            "watching",
            self.streams or self.watchers or self.range_watchers,
            lambda: self._watch(member),
        )
        yield (
            "ranges answered",
            self.ranges,
            lambda: member.range_at_once(self.ranges, response),
        )
        yield "deleted", self.deletes, lambda: member.delete(self.deletes)
        yield "compacted", self.compact, member.compact
        yield "defragmented", self.defragment, member.defragment
        yield "restarted", self.restart, member.restart

    def _put(self, member: PlannedMember) -> None:
        member.put(
            self.put_count,
            keys=self.keys,
            key_bytes=self.key_size,
            value_bytes=self.value_size,
            per_txn=self.puts_per_txn,
            in_flight=self.in_flight,
            is_leased=self.leases > 0,
        )

    def _watch(self, member: PlannedMember) -> None:
        member.connect(
            connections=self.connections,
            streams=self.streams or max(1, self.connections),
            watchers=self.watchers,
            range_watchers=self.range_watchers,
            key_bytes=self.key_size,
        )


def _ranges(member: PlannedMember, profile: Profile) -> dict[str, Band]:
    if not (bounds := member.log_bounds()):
        return {}
    log = GoComponent.RAFT
    return {log: bounded_bytes(log, member.counts(), bounds, profile)}


_NAMES = {int: "a whole number", bool: "true or false"}
