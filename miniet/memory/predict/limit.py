"""`memory_limit`: calculate the container memory limit that a member needs.

A container is OOM-killed if its unreclaimable memory exceeds the limit. That memory is
Go's heap and stacks, files on tmpfs and locked pages. The kernel reclaims the page
cache first. So

    limit = state + raft log + largest operation + garbage + program + cache + pinned
            '----------------- GOMEMLIMIT ---------------'

With GOMEMLIMIT, Go collects garbage before its memory exceeds that value. Go before
1.19 does not support GOMEMLIMIT, so its heap may grow to twice the live heap
(GOGC=100).

Measured with `benchmarks/limits.py`, which runs real etcds in cgroups.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property

from miniet.memory.counts import Counts
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.go_model import GoModel, modeled_gogc
from miniet.memory.predict.planned_member import payload_bytes
from miniet.memory.predict.process import stacks
from miniet.memory.predict.profiles import Profile
from miniet.memory.predict.raft_log import (
    LogLength,
    Replication,
    WriteRate,
    advise_flags,
)
from miniet.releases import BATCH_OPERATIONS, WAL_SEGMENT_BYTES

MARGIN = 1.2
"""Ratio of GOMEMLIMIT to peak live memory. It leaves room for garbage."""
CACHE_BYTES = 64 << 20
"""Page cache that a member needs for its WAL and written pages, to run at normal
speed."""
LISTED_KEY_BYTES = 70
"""Fit: overhead per key in a range response, for its slice slots and protobuf tags."""
DEFRAGMENTED_COPIES = 2
"""Fit: copies of a batch of key-value pairs in memory while defragmentation writes
it."""
STEP_BYTES = 16 << 20
"""Limits are rounded up to a multiple of this."""
LEARNT_ENTRIES = 100
"""Minimum number of raft entries whose mean size predicts the size of later entries."""
LEARNT_BYTES = 32 << 20
"""Total size of raft entries that is enough to predict the size of later entries, even
if there are fewer than `LEARNT_ENTRIES`."""
_KEPT_SHARE = 1.1
"""Heap bytes per byte of a raft entry, including size class rounding and runtime
tables."""
SAVED_SHARE_MIN = 0.05
"""Smallest saving for which flags are recommended, as a fraction of the limit."""


class Situation(StrEnum):
    """A situation in which a member's memory usage peaks."""

    LOAD = "load"
    RESTART = "restart"
    DEFRAGMENTATION = "defragmentation"
    LISTING = "listing"
    SPIKE = "spike"
    SNAPSHOT_SEND = "snapshot-send"

    @property
    def label(self) -> str:
        """A phrase for reports, such as `during defragmentation`."""
        return _LABELS[self]


_LABELS = {
    Situation.LOAD: "under normal load",
    Situation.RESTART: "during WAL replay at startup",
    Situation.DEFRAGMENTATION: "during defragmentation",
    Situation.LISTING: "when clients list all keys",
    Situation.SPIKE: "during a spike like the one observed",
    Situation.SNAPSHOT_SEND: "while it sends a snapshot to a follower",
}


class Term(StrEnum):
    """One term of the sum that gives the limit. The value is its name in JSON."""

    STATE = "state"
    """Live heap and stacks, without the raft log."""
    RAFT_LOG = "raft-log"
    OPERATION = "operation"
    """Extra live memory of the costliest `Situation`, beyond that of normal load."""
    GARBAGE = "garbage"
    PROGRAM = "program"
    CACHE = "cache"
    PINNED = "pinned"
    """Files on tmpfs and locked pages."""
    PEAK = "peak"
    """Bytes by which the limit exceeds the sum of the other terms. The limit is raised
    to cover the observed peak RSS, and the memory needed to carry out the doctor's
    advice."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed:
    """Measurements of a member, which replace the model's estimates."""

    other_bytes: int
    """Live heap and stacks, without the raft log."""
    entry_bytes: int
    """Expected heap bytes per raft entry once the log has reached its full length."""
    data_bytes: int
    """Size of the database pages that hold the live keys."""
    spike_bytes: int = 0
    """Size of the heap during a past spike."""
    peak_resident_bytes: int = 0
    """Highest RSS; the limit is never lower."""
    pinned_bytes: int = 0
    """Size of tmpfs files and locked pages, which the kernel cannot reclaim."""
    can_set_go_limit: bool = True
    """False if the deployment has no way to set GOMEMLIMIT."""
    fills_log: bool = True
    """Whether to assume that writes continue until the raft log is full."""
    advised_flags: Mapping[str, int] | None = None
    """The raft log flags to recommend, in the format that `advise_flags` returns. If
    None, they are computed from the counts. A caller that knows more about the member
    than the counts show can set them instead."""
    batch_bytes: int = 0
    """Bytes that defragmentation copies per batch. Used if larger than the estimate
    from the counts."""
    replay_bytes: int = 0
    """Memory for the WAL entries that a restart replays. Used if larger than the
    estimate from `entry_bytes`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    """The memory that a member needs in one situation."""

    situation: Situation
    live_bytes: int
    """Go's peak live memory, which the kernel cannot reclaim."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Saving:
    """Flags that lower the limit, once they have shortened the raft log."""

    flags: Mapping[str, int]
    """Flag values by flag name, without the leading dashes."""
    saved_bytes: int
    """Bytes by which these flags lower the memory limit. It is 0 if something else sets
    the limit: the observed peak RSS, or the memory needed to carry out the doctor's
    advice."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemoryLimit:
    """A member's container memory limit, and the memory peaks that determine it."""

    profile: str
    """The etcd release, such as `3.5.14`."""
    needs: tuple[Need, ...]
    """The peak live memory in each `Situation`."""
    limit_bytes: int
    """The container's memory limit: enough for the highest peak in `needs`."""
    go_limit_bytes: int | None
    """GOMEMLIMIT to set together with the limit; None if the release's Go version does
    not support it."""
    without_go_limit_bytes: int
    """The container's limit if GOMEMLIMIT is not set."""
    file_bytes: int
    """Additional page cache that would keep the backend's whole file in memory."""
    longest_log: Need | None
    """Peak live memory under load once the raft log reaches its full length. The
    estimate assumes that later entries are as large as the current ones. None if the
    log is already at its full length, or has too few entries to predict their size.

    `limit_bytes` covers this peak only if `memory_limit` was given measurements
    (`observed`).
    """
    savings: tuple[Saving, ...] = ()
    unknown: tuple[str, ...] = ()
    """Components whose size is unknown. If there are any, the limit is a lower
    bound."""
    terms: Mapping[Term, int] = field(default_factory=dict)
    """Bytes of each term; they add up to `limit_bytes`."""
    log_entry_count: int = 0
    """Number of raft log entries that `Term.RAFT_LOG` covers."""
    has_peers: bool = False

    @property
    def lacks_write_rate(self) -> bool:
        """Whether the member has peers, but the write rate is unknown.

        The limit then omits the memory for sending a snapshot, and is only a lower
        bound.
        """
        sends = any(need.situation is Situation.SNAPSHOT_SEND for need in self.needs)
        return self.has_peers and not sends

    @property
    def unreclaimable_bytes(self) -> int:
        """The limit without headroom. With a lower limit, the member is OOM-killed."""
        beside = (self.terms.get(term, 0) for term in (Term.PROGRAM, Term.PINNED))
        return self.largest.live_bytes + sum(beside)

    @property
    def largest(self) -> Need:
        """The highest peak in `needs`, which decides the limit."""
        return max(self.needs, key=lambda need: need.live_bytes)


def is_learnt(entry_count: int, size_bytes: int) -> bool:
    """Return whether the raft log is large enough to predict future entry sizes."""
    return entry_count >= LEARNT_ENTRIES or size_bytes >= LEARNT_BYTES


def memory_limit(
    counts: Counts,
    profile: Profile,
    *,
    listing_clients: int = 1,
    flags: Mapping[str, str] | None = None,
    measured: Mapping[str, int] | None = None,
    unknown: tuple[str, ...] = (),
    peer_count: int = 0,
    observed: Observed | None = None,
    write_rate: WriteRate | None = None,
) -> MemoryLimit:
    """Calculate the container memory limit that a member needs.

    Args:
        counts: the member's counts under its usual load.
        listing_clients: number of clients that concurrently list all keys with their
            values, as kube-apiservers do at startup.
        flags: the effective flags and environment variables, as in a `Capture`.
        measured: live bytes of components from a heap profile. They replace the
            predictions from the counts.
        unknown: components whose size is unknown.
        peer_count: number of other members in the cluster.
        observed: measurements of the member. With them, the limit covers a full raft
            log.
        write_rate: the highest expected write rate. In a cluster, it is needed to
            calculate the memory for sending a snapshot.
    """
    member = _Member(
        counts=counts,
        profile=profile,
        flags=flags or {},
        length=LogLength.of(profile.release, flags or {}),
        measured=measured or {},
        peer_count=peer_count,
        observed=observed,
        write_rate=write_rate,
    )
    needs = tuple(member.needs(listing_clients))
    peak = max(need.live_bytes for need in needs)
    limit, go_limit = member.limits(peak)
    return MemoryLimit(
        profile=profile.name,
        needs=needs,
        limit_bytes=limit,
        go_limit_bytes=go_limit,
        without_go_limit_bytes=max(limit, member.limit_without_go_limit(peak)),
        file_bytes=counts.backend_size_bytes,
        longest_log=member.longest_log(),
        savings=tuple(_savings(member, listing_clients, peak)),
        unknown=unknown,
        terms=member.terms(peak),
        log_entry_count=member.log_count,
        has_peers=peer_count > 0,
    )


@dataclass(frozen=True, kw_only=True)
class _Member:
    """Calculates a member's peak memory and limits under one set of raft log flags."""

    counts: Counts
    profile: Profile
    flags: Mapping[str, str]
    length: LogLength
    measured: Mapping[str, int]
    peer_count: int
    observed: Observed | None
    write_rate: WriteRate | None

    @property
    def replication(self) -> Replication:
        """The inputs that decide how many log entries to keep for followers."""
        return Replication(
            has_peers=self.peer_count > 0,
            database_bytes=self.counts.backend_size_bytes,
            rate=self.write_rate,
        )

    @cached_property
    def has_full_log(self) -> bool:
        """Whether the limit must cover a raft log at its maximum length.

        It must if the log has already reached that length, or if writes are assumed to
        continue until it does.
        """
        counts = self.counts
        fills = self.observed is not None and self.observed.fills_log
        fills &= is_learnt(counts.raft_entry_count, counts.raft_payload_bytes)
        return fills or counts.raft_last_index > self.length.longest

    @property
    def log_count(self) -> int:
        """Number of entries in the raft log under load."""
        longest = self.length.longest
        return (
            longest if self.has_full_log else min(self.counts.raft_entry_count, longest)
        )

    @cached_property
    def load(self) -> int:
        """Live bytes under normal load."""
        return self._live(self.log_count)

    def needs(self, listing_clients: int) -> Iterator[Need]:
        """Yield the peak live memory in each `Situation`."""
        # Assume the worst case: a restart just before a snapshot, which replays the
        # most entries.
        replayed = self.length.snapshot_count
        if not (self.has_full_log and self.observed and self.observed.fills_log):
            replayed = min(replayed, self.counts.raft_last_index)
        restart = self._live(replayed)
        if self.observed:
            restart = max(restart, self._live(0) + self.observed.replay_bytes)
        sizes = {
            Situation.LOAD: self.load,
            Situation.RESTART: restart + WAL_SEGMENT_BYTES // 2,
            Situation.DEFRAGMENTATION: self.defragmentation(
                self.counts.index_revision_count,
                self.observed.batch_bytes if self.observed else 0,
            ),
            Situation.LISTING: self.load + listing_clients * self._listing_bytes(),
        }
        if self.peer_count and self.write_rate:
            # Count the snapshot transfer only for a full log. A log that was never
            # truncated still has every entry that a follower lacks, so the leader sends
            # no snapshot.
            withheld = self.has_full_log * self.replication.withheld_bytes(self.length)
            sizes[Situation.SNAPSHOT_SEND] = self.load + _KEPT_SHARE * withheld
        if self.observed and self.observed.spike_bytes:
            sizes[Situation.SPIKE] = self.observed.spike_bytes
        for situation, live in sizes.items():
            yield Need(situation=situation, live_bytes=round(live))

    def defragmentation(self, pairs: int, least_bytes: int = 0) -> int:
        """Return the live bytes while defragmentation copies `pairs` records."""
        all_pairs = max(1, self.counts.index_revision_count)
        batch = min(pairs, BATCH_OPERATIONS)
        copied = self.counts.backend_in_use_bytes * min(1.0, batch / all_pairs)
        return round(self.load + DEFRAGMENTED_COPIES * max(copied, least_bytes))

    def longest_log(self) -> Need | None:
        """Return the peak live memory under load with a full-length raft log.

        Returns:
            None if the log has already reached its full length, or has too few entries
            to predict their size.
        """
        has_cycled = self.counts.raft_last_index > self.length.longest
        if has_cycled or self.counts.raft_entry_count < LEARNT_ENTRIES:
            return None
        live = self._live(self.length.longest)
        return Need(situation=Situation.LOAD, live_bytes=live)

    def limits(self, peak_bytes: int) -> tuple[int, int | None]:
        """Return the container's limit and GOMEMLIMIT for a peak of live memory."""
        can_set = self.observed is None or self.observed.can_set_go_limit
        if not (can_set and self.profile.go.has_memory_limit):
            return self.limit_without_go_limit(peak_bytes), None
        go_limit = rounded_limit(MARGIN * peak_bytes)
        limit = self._container_limit(go_limit)
        # If the observed peak raises the limit, raise GOMEMLIMIT by as much.
        return limit, limit - rounded_limit(sum(self._beside_go.values()))

    def limit_without_go_limit(self, peak_bytes: int) -> int:
        """Return the container's limit if garbage may grow as far as GOGC allows."""
        return self._container_limit(peak_bytes * self._heap_factor)

    def terms(self, peak_bytes: int) -> dict[Term, int]:
        """Split the limit for a peak of live memory into its terms."""
        limit, go_limit = self.limits(peak_bytes)
        state = min(self.load, self._live(0))
        go_bytes = (
            rounded_limit(MARGIN * peak_bytes)
            if go_limit
            else peak_bytes * self._heap_factor
        )
        beside = sum(self._beside_go.values())
        modelled = rounded_limit(go_bytes + beside)
        terms = {
            Term.STATE: state,
            Term.RAFT_LOG: self.load - state,
            Term.OPERATION: peak_bytes - self.load,
            Term.GARBAGE: modelled - beside - peak_bytes,
            **self._beside_go,
            Term.PEAK: limit - modelled,
        }
        # Omit terms that are zero, except `PEAK`. That term varies with the observed
        # RSS, and the JSON must have the same keys each time the member is examined.
        return {term: n for term, n in terms.items() if n or term is Term.PEAK}

    @property
    def _heap_factor(self) -> float:
        """Ratio of heap goal to live heap."""
        return 1 + modeled_gogc(self.flags) / 100

    @property
    def _beside_go(self) -> dict[Term, int]:
        return {
            Term.PROGRAM: self.profile.release.program_bytes,
            Term.CACHE: CACHE_BYTES,
            Term.PINNED: self.observed.pinned_bytes if self.observed else 0,
        }

    def _container_limit(self, go_bytes: float) -> int:
        peak = self.observed.peak_resident_bytes if self.observed else 0
        return rounded_limit(max(go_bytes + sum(self._beside_go.values()), peak))

    def _live(self, entries: int) -> int:
        """Return the live bytes of a member whose raft log has `entries` entries.

        They include the live heap, the stacks and the Go runtime's tables.
        """
        if self.observed:
            live = self.observed.other_bytes + entries * self.observed.entry_bytes
            return round(live * (1 + fitted.RUNTIME_SHARE))
        mean = self.counts.raft_payload_bytes / max(1, self.counts.raft_entry_count)
        counts = replace(
            self.counts,
            raft_entry_count=entries,
            raft_payload_bytes=round(mean * entries),
            raft_data_bytes=0,
            raft_reloaded_count=0,
        )
        model = GoModel(self.profile, self.flags, peer_count=self.peer_count)
        heap = model.step(counts, measured=self.measured).live_heap.likely
        tables = fitted.RUNTIME_SHARE * heap
        return round(heap + tables) + stacks(counts, self.profile).likely

    def _listing_bytes(self) -> float:
        """Return the memory of one response with all keys, decoded and encoded."""
        counts = self.counts
        pairs = max(1, counts.index_revision_count, counts.key_count)
        payload = payload_bytes(counts.backend_in_use_bytes / pairs)
        if self.observed:
            payload = payload_bytes(self.observed.data_bytes / max(1, counts.key_count))
        extra = self.profile.release.key_value_bytes + LISTED_KEY_BYTES
        return counts.key_count * (fitted.READ_COPIES * payload + extra)


def _savings(member: _Member, listing_clients: int, peak: int) -> Iterator[Saving]:
    """Yield flags that keep the raft log shorter, if they save enough.

    They must lower the memory limit or the peak live memory by at least
    `SAVED_SHARE_MIN` of the limit.
    """
    counts = member.counts
    flags = member.observed.advised_flags if member.observed else None
    if flags is None:
        flags = advise_flags(
            member.length,
            member.replication,
            counts.raft_payload_bytes / max(1, counts.raft_entry_count),
            member.profile.release.catch_up_flag,
        )
    thrifty = replace(member, length=member.length.with_flags(flags))
    lower_peak = max(need.live_bytes for need in thrifty.needs(listing_clients))
    limit = member.limits(peak)[0]
    saved = limit - thrifty.limits(lower_peak)[0]
    if flags and max(saved, peak - lower_peak) >= SAVED_SHARE_MIN * limit:
        yield Saving(flags=flags, saved_bytes=saved)


def rounded_limit(size: float) -> int:
    """Round a size in bytes up to a multiple of `STEP_BYTES`."""
    return -(-round(size) // STEP_BYTES) * STEP_BYTES
