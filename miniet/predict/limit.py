"""`memory_limit`: calculate the container memory limit that a member needs.

The kernel kills a container if memory that it cannot take back passes the limit: Go's
heap and stacks. The backend's file counts in the container's memory too, but it is in
the page cache, which the kernel takes back first. So

    limit = Go's live memory at its peak x margin  +  program and a little page cache
            '------------ GOMEMLIMIT ------------'

With GOMEMLIMIT, Go collects garbage before its memory passes that figure. Go before
1.19 does not know GOMEMLIMIT: its heap may grow to twice the live heap (GOGC=100).

Measured with `benchmarks/limits.py`: real etcds under control groups.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Self

from miniet.memory.counts import Counts
from miniet.memory.go_numbers import go_integer
from miniet.predict import calibration as fitted
from miniet.predict.go_model import GoModel
from miniet.predict.planned_member import payload_bytes
from miniet.predict.process import stacks
from miniet.predict.profiles import Profile
from miniet.releases import CATCHUP_ENTRIES, Release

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
FEW_CATCH_UP = 1_000
"""Catch-up entries to advise: enough for a follower that was restarted."""
FEW_SNAPSHOTS = 5_000
"""--snapshot-count to advise: a start then reads few entries back."""
SAVED_SHARE_MIN = 0.05
"""Smallest saving that is worth a flag, as a share of the limit."""


class Situation(StrEnum):
    """A situation in which a member needs much memory."""

    LOAD = "load"
    RESTART = "restart"
    DEFRAGMENTATION = "defragmentation"
    LISTING = "listing"
    SPIKE = "spike"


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
    """How much lower the limit is with these flags."""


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
    paging_saved_bytes: int
    """How much lower the limit is if clients read their lists in pages, not at once."""
    compacting_saved_bytes: int
    """How much lower the limit is if history is compacted before a defragmentation."""
    savings: tuple[Saving, ...] = ()
    unknown: tuple[str, ...] = ()
    """Components that are not known: the limit is a lower bound."""

    @property
    def largest(self) -> Need:
        """The largest need, which decides the limit."""
        return max(self.needs, key=lambda need: need.live_bytes)


@dataclass(frozen=True, slots=True)
class _LogRule:
    """Length of the raft log under a release's rules and the member's flags."""

    longest: int
    """Entries in memory, right before a cut."""
    replayed: int
    """Entries that a start reads back, right before a snapshot."""

    @classmethod
    def of(cls, release: Release, flags: Mapping[str, str]) -> Self:
        snapshot = go_integer(flags.get("snapshot-count", "")) or release.snapshot_count
        catch_up = go_integer(flags.get("snapshot-catchup-entries", ""))
        every = release.memory_snapshot_count or snapshot
        return cls(every + (catch_up or CATCHUP_ENTRIES), snapshot)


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
    """
    member = _Member(counts, profile, flags or {}, measured or {}, peer_count, observed)
    needs = tuple(member.needs(listing_clients))
    peak = max(need.live_bytes for need in needs)
    limit, go_limit = member.limits(peak)

    def saved_with(situation: Situation, live_bytes: int) -> int:
        """Return how much lower the limit is if `situation` needs only `live_bytes`."""
        rest = [need.live_bytes for need in needs if need.situation is not situation]
        return limit - member.limits(min(peak, max(live_bytes, *rest)))[0]

    return MemoryLimit(
        profile=profile.name,
        needs=needs,
        limit_bytes=limit,
        go_limit_bytes=go_limit,
        without_go_limit_bytes=max(limit, member.limit_without_go_limit(peak)),
        file_bytes=counts.backend_size_bytes,
        longest_log=member.longest_log(),
        paging_saved_bytes=saved_with(Situation.LISTING, 0),
        compacting_saved_bytes=saved_with(
            Situation.DEFRAGMENTATION, member.defragmentation(counts.key_count)
        ),
        savings=tuple(_savings(member, listing_clients, limit)),
        unknown=unknown,
    )


class _Member:
    """Calculates a member's needs and limits under given flags."""

    def __init__(
        self,
        counts: Counts,
        profile: Profile,
        flags: Mapping[str, str],
        measured: Mapping[str, int],
        peer_count: int,
        observed: Observed | None,
    ) -> None:
        self.counts = counts
        self.profile = profile
        self.flags = flags
        self.measured = measured
        self.peer_count = peer_count
        self.observed = observed
        self._gogc = go_integer(flags.get("GOGC", "")) or 100
        self._rule = _LogRule.of(profile.release, flags)
        self._last_index = counts.raft_last_index
        is_large = counts.raft_payload_bytes >= LEARNT_BYTES
        if observed and (is_large or counts.raft_entry_count >= LEARNT_ENTRIES):
            self._last_index += self._rule.longest + self._rule.replayed
        self._has_cycled = self._last_index > self._rule.longest
        entries = min(counts.raft_entry_count, self._rule.longest)
        self.load = self._live(self._rule.longest if self._has_cycled else entries)

    def needs(self, listing_clients: int) -> Iterator[Need]:
        """Yield the need in each situation."""
        counts = self.counts
        # Assume the longest log: a start right after a snapshot would read less back.
        replayed = min(self._last_index, self._rule.replayed)
        restart = self._live(replayed) + fitted.SEGMENT_BYTES // 2
        for situation, live in (
            (Situation.LOAD, self.load),
            (Situation.RESTART, restart),
            (
                Situation.DEFRAGMENTATION,
                self.defragmentation(counts.index_revision_count),
            ),
            (Situation.LISTING, self.load + listing_clients * self._listing_bytes()),
        ):
            yield Need(situation=situation, live_bytes=round(live))
        if self.observed and self.observed.spike_bytes:
            yield Need(situation=Situation.SPIKE, live_bytes=self.observed.spike_bytes)

    def defragmentation(self, pairs: int) -> int:
        """Return the need while a defragmentation copies `pairs` pairs in batches."""
        all_pairs = max(1, self.counts.index_revision_count)
        batch = min(pairs, fitted.BATCH_OPERATIONS)
        copied = self.counts.backend_in_use_bytes * min(1.0, batch / all_pairs)
        return round(self.load + DEFRAGMENTED_COPIES * copied)

    def longest_log(self) -> Need | None:
        """Return the need under load with the longest log.

        Returns:
            None if the log has had its full length already, or has too few entries to
            know their size.
        """
        has_cycled = self.counts.raft_last_index > self._rule.longest
        if has_cycled or self.counts.raft_entry_count < LEARNT_ENTRIES:
            return None
        live = self._live(self._rule.longest)
        return Need(situation=Situation.LOAD, live_bytes=live)

    def limits(self, peak_bytes: int) -> tuple[int, int | None]:
        """Return the container's limit and GOMEMLIMIT for a peak of live memory."""
        if not self.profile.go.has_memory_limit:
            return self.limit_without_go_limit(peak_bytes), None
        go_limit = _rounded(MARGIN * peak_bytes)
        limit = self._container_limit(go_limit)
        # If the observed peak raises the limit, Go may use that room too.
        return limit, limit - _rounded(self.profile.release.program_bytes + CACHE_BYTES)

    def limit_without_go_limit(self, peak_bytes: int) -> int:
        """Return the container's limit if garbage may grow as far as GOGC allows."""
        return self._container_limit(peak_bytes * (1 + self._gogc / 100))

    def _container_limit(self, go_bytes: float) -> int:
        needed = go_bytes + self.profile.release.program_bytes + CACHE_BYTES
        peak = self.observed.peak_resident_bytes if self.observed else 0
        return _rounded(max(needed, peak))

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


def _savings(member: _Member, listing_clients: int, limit: int) -> Iterator[Saving]:
    """Yield the flags that keep the raft log shorter, if they save enough."""
    release = member.profile.release
    flags = {"snapshot-count": FEW_SNAPSHOTS}
    if release.catch_up_flag:
        flags[release.catch_up_flag] = FEW_CATCH_UP
    names = {name.removeprefix("experimental-"): n for name, n in flags.items()}
    changed = {**member.flags, **{name: str(n) for name, n in names.items()}}
    thrifty = _Member(
        member.counts,
        member.profile,
        changed,
        member.measured,
        member.peer_count,
        member.observed,
    )
    peak = max(need.live_bytes for need in thrifty.needs(listing_clients))
    saved = limit - thrifty.limits(peak)[0]
    if saved >= SAVED_SHARE_MIN * limit:
        yield Saving(flags=flags, saved_bytes=saved)


def _rounded(size: float) -> int:
    return -(-round(size) // STEP_BYTES) * STEP_BYTES
