"""`memory_limit`: calculate the container memory limit that a member needs.

The kernel kills a container if memory that it cannot reclaim exceeds the limit: Go's
heap and stacks, files on tmpfs and locked pages. It reclaims the page cache first. So

    limit = state + raft log + largest operation + garbage + program + cache + pinned
            '----------------- GOMEMLIMIT ---------------'

With GOMEMLIMIT, Go collects garbage before its memory passes that figure. Go before
1.19 does not know GOMEMLIMIT: its heap may grow to twice the live heap (GOGC=100).

Measured with `benchmarks/limits.py`: real etcds under control groups.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property

from miniet.memory.counts import Counts
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.go_model import GoModel, parse_gogc
from miniet.memory.predict.planned_member import payload_bytes
from miniet.memory.predict.process import stacks
from miniet.memory.predict.profiles import Profile
from miniet.memory.predict.raft_log import (
    LogLength,
    Replication,
    WriteRate,
    advise_flags,
)

MARGIN = 1.2
"""GOMEMLIMIT over live memory at the peak: room for garbage between collections."""
CACHE_BYTES = 64 << 20
"""Page cache that a member needs to work at a normal speed: WAL and written pages."""
LISTED_KEY_BYTES = 70
"""Fit: overhead per listed key: its slots in slices and the tags of its encoding."""
DEFRAGMENTED_COPIES = 2
"""Fit: copies of a batch of pairs while a defragmentation writes the batch."""
STEP_BYTES = 16 << 20
"""Limits are rounded up to a multiple of this."""
LEARNT_ENTRIES = 100
"""Entries a log needs before their mean size says something about later entries."""
LEARNT_BYTES = 32 << 20
"""A log of this size predicts later entries, however few it has."""
_KEPT_SHARE = 1.1
"""Heap per byte of a raft entry: Go's size classes, and the runtime's tables."""
SAVED_SHARE_MIN = 0.05
"""Smallest saving that is worth a flag, as a share of the limit."""


class Situation(StrEnum):
    """A situation in which a member needs much memory."""

    LOAD = "load"
    RESTART = "restart"
    DEFRAGMENTATION = "defragmentation"
    LISTING = "listing"
    SPIKE = "spike"
    SNAPSHOT_SEND = "snapshot-send"

    @property
    def label(self) -> str:
        """When the situation arises, such as `during defragmentation`."""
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
    """A summand of the limit; the value is its name in JSON."""

    STATE = "state"
    """Live heap and stacks, without the raft log."""
    RAFT_LOG = "raft-log"
    OPERATION = "operation"
    """What the largest `Need` adds to the normal load."""
    GARBAGE = "garbage"
    PROGRAM = "program"
    CACHE = "cache"
    PINNED = "pinned"
    """Files on tmpfs and locked pages."""
    PEAK = "peak"
    """What the observed peak or the advised fixes need beyond all other terms."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed:
    """Measurements of a member, which replace the model's estimates."""

    other_bytes: int
    """Live heap and stacks, without the raft log."""
    entry_bytes: int
    """Memory to expect for each entry of a full raft log."""
    data_bytes: int
    """Database pages of the live keys."""
    spike_bytes: int = 0
    """Size of the heap during a past spike."""
    peak_resident_bytes: int = 0
    """Highest RSS; the limit is never lower."""
    pinned_bytes: int = 0
    """Files on tmpfs and locked pages, which the kernel cannot reclaim."""
    can_set_go_limit: bool = True
    """False if the deployment has no way to set GOMEMLIMIT."""
    fills_log: bool = True
    """Whether to assume that writes continue until the raft log is full."""
    advised_flags: Mapping[str, int] | None = None
    """The result of `advise_flags`, if the caller knows more than the counts."""
    batch_bytes: int = 0
    """Pages that a defragmentation copies at a time, if more than the counts show."""
    replay_bytes: int = 0
    """WAL entries that a restart reads, if more than `entry_bytes` suggests."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    """The memory that a member needs in one situation."""

    situation: Situation
    live_bytes: int
    """Go's live memory at its peak, which the kernel cannot take back."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Saving:
    """Flags that lower the limit, once they have shortened the raft log."""

    flags: Mapping[str, int]
    """Values by flag name; the names have no leading dashes."""
    saved_bytes: int
    """How much these flags lower the limit; 0 if the peak RSS or the fixes set it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemoryLimit:
    """The limit that a member needs, and the needs that it was calculated from."""

    profile: str
    """The etcd release: `3.5.14`."""
    needs: tuple[Need, ...]
    """One need for each situation."""
    limit_bytes: int
    """The container's limit: enough for the largest need."""
    go_limit_bytes: int | None
    """GOMEMLIMIT to set together with the limit; None if the release's Go does not know
    it."""
    without_go_limit_bytes: int
    """The container's limit if GOMEMLIMIT is not set."""
    file_bytes: int
    """Additional page cache that would keep the backend's whole file in memory."""
    longest_log: Need | None
    """The need under load once the raft log has its full length, if later entries have
    the size of the present ones. `limit_bytes` includes it only if it is based on
    measurements. None if the log has had its full length already."""
    paging_saved_bytes: int = 0
    """Always 0: what pagination saves depends on the clients' pages."""
    compacting_saved_bytes: int = 0
    """Always 0: a defragmentation may begin before a compaction has finished."""
    savings: tuple[Saving, ...] = ()
    unknown: tuple[str, ...] = ()
    """Components that are not known: the limit is a lower bound."""
    terms: Mapping[Term, int] = field(default_factory=dict)
    """The summands of `limit_bytes`."""
    log_entry_count: int = 0
    """Entries in the raft log that `Term.RAFT_LOG` covers."""
    has_peers: bool = False

    @property
    def lacks_write_rate(self) -> bool:
        """Whether the limit omits a snapshot send, which makes it a lower bound."""
        sends = any(need.situation is Situation.SNAPSHOT_SEND for need in self.needs)
        return self.has_peers and not sends

    @property
    def unreclaimable_bytes(self) -> int:
        """The limit without any reserve. Under a lower one, the member is killed."""
        beside = (self.terms.get(term, 0) for term in (Term.PROGRAM, Term.PINNED))
        return self.largest.live_bytes + sum(beside)

    @property
    def largest(self) -> Need:
        """The largest need, which decides the limit."""
        return max(self.needs, key=lambda need: need.live_bytes)


def is_learnt(entry_count: int, size_bytes: int) -> bool:
    """Return whether raft entries are enough to predict the size of later ones."""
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
        listing_clients: clients that list all keys with their values at once, as
            kube-apiservers do when they start.
        flags: flags and variables in force, as a `Capture` has them.
        measured: live bytes of components from a heap profile; they replace what the
            counts would give.
        unknown: components that are not known.
        peer_count: other members of its cluster.
        observed: measurements; with them, the limit covers a full raft log.
        write_rate: the highest to expect. A cluster needs it for a snapshot send.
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
    """Calculates a member's needs and limits for one length of its raft log."""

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
        """What the member's followers need of its raft log."""
        return Replication(
            has_peers=self.peer_count > 0,
            database_bytes=self.counts.backend_size_bytes,
            rate=self.write_rate,
        )

    @cached_property
    def has_full_log(self) -> bool:
        """Whether the raft log has been full, or is assumed to become so."""
        counts = self.counts
        fills = self.observed is not None and self.observed.fills_log
        fills &= is_learnt(counts.raft_entry_count, counts.raft_payload_bytes)
        return fills or counts.raft_last_index > self.length.longest

    @property
    def log_count(self) -> int:
        """Entries in the raft log under load."""
        longest = self.length.longest
        return (
            longest if self.has_full_log else min(self.counts.raft_entry_count, longest)
        )

    @cached_property
    def load(self) -> int:
        """Live memory under the normal load."""
        return self._live(self.log_count)

    def needs(self, listing_clients: int) -> Iterator[Need]:
        """Yield the need in each situation."""
        # Assume the longest log: a start right after a snapshot would read less back.
        replayed = self.length.snapshot_count
        if not (self.has_full_log and self.observed and self.observed.fills_log):
            replayed = min(replayed, self.counts.raft_last_index)
        restart = self._live(replayed)
        if self.observed:
            restart = max(restart, self._live(0) + self.observed.replay_bytes)
        sizes = {
            Situation.LOAD: self.load,
            Situation.RESTART: restart + fitted.SEGMENT_BYTES // 2,
            Situation.DEFRAGMENTATION: self.defragmentation(
                self.counts.index_revision_count,
                self.observed.batch_bytes if self.observed else 0,
            ),
            Situation.LISTING: self.load + listing_clients * self._listing_bytes(),
        }
        if self.peer_count and self.write_rate:
            # A log that was never truncated has every entry that a follower misses.
            withheld = self.has_full_log * self.replication.withheld_bytes(self.length)
            sizes[Situation.SNAPSHOT_SEND] = self.load + _KEPT_SHARE * withheld
        if self.observed and self.observed.spike_bytes:
            sizes[Situation.SPIKE] = self.observed.spike_bytes
        for situation, live in sizes.items():
            yield Need(situation=situation, live_bytes=round(live))

    def defragmentation(self, pairs: int, least_bytes: int = 0) -> int:
        """Return the need while a defragmentation copies `pairs` pairs in batches."""
        all_pairs = max(1, self.counts.index_revision_count)
        batch = min(pairs, fitted.BATCH_OPERATIONS)
        copied = self.counts.backend_in_use_bytes * min(1.0, batch / all_pairs)
        return round(self.load + DEFRAGMENTED_COPIES * max(copied, least_bytes))

    def longest_log(self) -> Need | None:
        """Return the need under load with the longest log.

        Returns:
            None if the log has had its full length already, or has too few entries to
            know their size.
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
        # If the observed peak raises the limit, Go may use that room too.
        return limit, limit - rounded_limit(sum(self._beside_go.values()))

    def limit_without_go_limit(self, peak_bytes: int) -> int:
        """Return the container's limit if garbage may grow as far as GOGC allows."""
        return self._container_limit(peak_bytes * self._heap_factor)

    def terms(self, peak_bytes: int) -> dict[Term, int]:
        """Split the limit for a peak of live memory into its summands."""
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
        # The peak varies between readings, so its JSON key must not depend on it.
        return {term: n for term, n in terms.items() if n or term is Term.PEAK}

    @property
    def _heap_factor(self) -> float:
        """With GOGC=off no limit is enough, so that counts as the default."""
        return 1 + (parse_gogc(self.flags.get("GOGC", "")) or 100) / 100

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
        """Return live heap, stacks and the runtime's tables for a log of `entries`."""
        if self.observed:
            live = self.observed.other_bytes + entries * self.observed.entry_bytes
            return round(live * (1 + fitted.RUNTIME_SHARE))
        mean = self.counts.raft_payload_bytes / max(1, self.counts.raft_entry_count)
        counts = replace(
            self.counts,
            raft_entry_count=entries,
            raft_payload_bytes=round(mean * entries),
        )
        model = GoModel.of_flags(self.profile, self.flags, peer_count=self.peer_count)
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
    """Yield the flags that keep the raft log shorter, if they save enough."""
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
    """Round a size up to the next limit."""
    return -(-round(size) // STEP_BYTES) * STEP_BYTES
