"""How long the raft log gets under given flags, and the lowest flags that are safe.

A short log saves memory, but a follower that misses more than the catch-up entries is
sent the whole database. The leader does not truncate its log during that transfer and
for 30 s afterwards, so a log that is too short can cost more memory than it saves.

All advised raft log flags come from `log_flags`. `advise_flags` also chooses the
catch-up entries.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from math import ceil
from typing import Self

from miniet.common.units import MIB, counted, number
from miniet.memory.go_numbers import go_integer
from miniet.releases import CATCHUP_ENTRIES, SNAPSHOT_HOLD_S, Release, Truncation

SNAPSHOT_COUNT = "snapshot-count"
CATCH_UP = "snapshot-catchup-entries"
"""The key under which `Capture.flags` stores the number of catch-up entries. The name
of the command-line flag depends on the release; see `Release.catch_up_flag`."""
TARGET_BYTES = 32 * MIB
"""The size that the advised flags aim to keep a full raft log under. The log can be
larger, because the flags are never advised below their safe minimums."""
SNAPSHOT_COUNT_MIN = 100
"""Lowest --snapshot-count to advise. Every raft snapshot forces a backend commit and an
fsync."""
RESTART_S = 30
"""Assumed downtime of a restarting follower, excluding the time to read its
database."""
RESTART_READS_WAL = (
    "A restart loads up to --snapshot-count entries, however few the log keeps."
)
_USEFUL_SNAPSHOT_COUNT = 1_000
"""Lowest --snapshot-count to advise if the catch-up entries cannot be lowered. The log
then keeps 5,000 entries anyway, so a lower value would save little."""
_CATCH_UP_ALONE = 10
_CATCH_UP_MIN = 100
_CATCH_UP_MIN_LARGE = 1_000
_LARGE_DATABASE_BYTES = 100 * MIB
"""A database above this size is so costly to send that the leader should also keep
catch-up entries for write bursts."""
_DISK_BYTES_PER_S = 50 * MIB
"""Assumed throughput for reading or sending a database on a modest cloud disk."""


@dataclass(frozen=True, slots=True)
class LogLength:
    """The number of raft log entries that a release keeps under given flags."""

    release: Release
    snapshot_count: int
    catch_up_count: int

    @classmethod
    def of(cls, release: Release, flags: Mapping[str, str]) -> Self:
        """Read the flags of a capture; a missing flag has its default."""
        return cls(
            release,
            go_integer(flags.get(SNAPSHOT_COUNT, "")) or release.snapshot_count,
            go_integer(flags.get(CATCH_UP, "")) or CATCHUP_ENTRIES,
        )

    @property
    def truncation(self) -> Truncation:
        """The truncation rule that results from these flags."""
        return self.release.truncation(self.snapshot_count, self.catch_up_count)

    @property
    def interval(self) -> int:
        """Number of entries between two truncations."""
        return self.truncation.interval

    @property
    def longest(self) -> int:
        """Number of entries in memory just before a truncation."""
        return self.truncation.longest

    def explain(self, entry_count: int) -> str:
        """Explain when a log of this length is truncated, and which flag helps."""
        rule, flag = self.truncation, self.release.catch_up_flag
        text = (
            f"etcd truncates the log every {number(rule.interval)} entries, and keeps "
            f"the last {number(rule.catchup_entries)} entries for slow followers."
        )
        spare = entry_count - rule.catchup_entries
        if spare <= 0:
            text += " So no truncation shortens this log, whatever --snapshot-count is."
        else:
            # Some releases also truncate the log at frequent in-memory snapshots.
            # There, --snapshot-count shortens the log only if it is below the interval
            # of those snapshots.
            is_count = rule.interval == rule.due_on_disk(0)
            lower = "A lower --snapshot-count"
            if not is_count:
                lower = f"Only a --snapshot-count below {rule.memory_snapshot_count}"
            text += (
                f" {lower} truncates it sooner, which frees at most "
                f"{counted(spare, 'entry', 'entries')} of this log."
            )
        if flag:
            both = f"--{flag} together with --{SNAPSHOT_COUNT}"
            return f"{text} To keep fewer, lower {both}. {RESTART_READS_WAL}"
        return f"{text} etcd {self.release.name} has no flag to keep fewer."

    def with_flags(self, flags: Mapping[str, int]) -> Self:
        """Return a copy with the flags from `advise_flags` applied."""
        catch_up = flags.get(self.release.catch_up_flag, flags.get(CATCH_UP))
        return replace(
            self,
            snapshot_count=flags.get(SNAPSHOT_COUNT, self.snapshot_count),
            catch_up_count=catch_up or self.catch_up_count,
        )


@dataclass(frozen=True, slots=True)
class WriteRate:
    """The rate at which a cluster appends to its raft log."""

    entries_per_s: float
    bytes_per_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Replication:
    """The inputs that decide how many entries a leader must keep for its followers."""

    has_peers: bool
    database_bytes: int
    rate: WriteRate | None = None
    """The highest expected write rate; None if unknown."""

    @property
    def transfer_s(self) -> float:
        """The time to read the database at startup, or to send it."""
        return self.database_bytes / _DISK_BYTES_PER_S

    @property
    def restart_s(self) -> float:
        """The downtime of a restarting follower, in seconds."""
        return RESTART_S + self.transfer_s

    @property
    def catch_up_min(self) -> int | None:
        """The fewest catch-up entries that cover a follower's restart.

        None if the member has peers and the write rate is unknown.
        """
        if not self.has_peers:
            return _CATCH_UP_ALONE
        if self.rate is None:
            return None
        is_large = self.database_bytes > _LARGE_DATABASE_BYTES
        least = _CATCH_UP_MIN_LARGE if is_large else _CATCH_UP_MIN
        missed = ceil(self.rate.entries_per_s * self.restart_s)
        step = _leading_unit(missed)
        return max(least, -(-missed // step) * step)

    def withheld_bytes(self, length: LogLength) -> int:
        """Return the extra bytes of the leader's log while it sends a snapshot.

        The leader delays truncation during the transfer, so its log exceeds `length`.
        """
        rate = self.rate
        if not self.has_peers or rate is None or not rate.entries_per_s:
            return 0
        paused = rate.entries_per_s * (self.transfer_s + SNAPSHOT_HOLD_S)
        # Return 0 if the transfer delays no truncation. A follower needs a snapshot
        # only after a truncation. If the follower's restart and the leader's pause in
        # truncating both end before the next truncation is due, the log grows no longer
        # than usual.
        if paused + rate.entries_per_s * self.restart_s < length.interval:
            return 0
        skipped = ceil(paused / length.interval) * length.interval
        return round(skipped * rate.bytes_per_s / rate.entries_per_s)


def advise_flags(
    length: LogLength, replication: Replication, entry_bytes: float, catch_up_flag: str
) -> dict[str, int]:
    """Return lower flag values, by name, that keep the log near `TARGET_BYTES`.

    Args:
        catch_up_flag: the name under which the member accepts the catch-up flag; empty
            if it has no such flag, or if the name is unknown.
    """
    if catch_up_flag and (needed := replication.catch_up_min):
        every, affordable = (
            length.release.memory_snapshot_count,
            _affordable(entry_bytes),
        )
        wanted = affordable - every if every else affordable // 2
        catch_up = min(length.catch_up_count, max(_round_down(wanted), needed))
        return log_flags(length, catch_up, entry_bytes, catch_up_flag)
    return log_flags(length, length.catch_up_count, entry_bytes, "")


def log_flags(
    length: LogLength, catch_up: int, entry_bytes: float, catch_up_flag: str
) -> dict[str, int]:
    """Return the flag values that shorten a log with `catch_up` catch-up entries.

    The result maps flag names to values, and omits a flag that is already low enough.
    Lowering only the catch-up entries would not help a restart, which replays the WAL
    since the last snapshot on disk. So --snapshot-count is lowered too.
    """
    every, affordable = length.release.memory_snapshot_count, _affordable(entry_bytes)
    least = _USEFUL_SNAPSHOT_COUNT
    if catch_up_flag:
        least = max(SNAPSHOT_COUNT_MIN, min(least, _round_down(catch_up // 5)))
    # Choose a --snapshot-count that keeps the entries within `TARGET_BYTES`. If the
    # release truncates at in-memory snapshots, the flag bounds only the entries that a
    # restart replays. Otherwise the log holds that many entries plus the catch-up
    # entries.
    count = max(least, _round_down(affordable if every else affordable - catch_up))
    flags = {}
    if count < length.snapshot_count:
        flags[SNAPSHOT_COUNT] = count
    if catch_up < length.catch_up_count:
        flags[catch_up_flag] = catch_up
    return flags


def _affordable(entry_bytes: float) -> int:
    return int(TARGET_BYTES / max(1, entry_bytes))


def _leading_unit(count: int) -> int:
    return int(10 ** (len(str(count)) - 1))


def _round_down(count: int) -> int:
    """Round down to one significant digit: 1,857 becomes 1,000."""
    return max(0, count - count % _leading_unit(max(0, count)))
