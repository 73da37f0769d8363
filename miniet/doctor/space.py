"""`Space`: what fills a backend's quota, and the steps that make room."""

from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cached_property

from miniet.doctor import remedies
from miniet.doctor.case import Case
from miniet.doctor.finding import Step, run
from miniet.doctor.pending_pages import pending_bytes
from miniet.doctor.thresholds import (
    QUOTA_SHARE,
    ROOMY_SHARE,
    WASTE_BYTES_MIN,
    WASTE_SHARE,
)
from miniet.memory.health import Backend
from miniet.releases import QUOTA_BYTES
from miniet.units import rough_size, size

_QUOTA_BYTES_MAX = 8 << 30
"""The largest quota that etcd's documentation recommends."""
_MINOR_SHARE = 0.1
"""Less history than this share of the backend is not worth discarding."""


class Filler(Enum):
    """What keeps a backend at its quota."""

    NOTHING = auto()
    FREE_PAGES = auto()
    HISTORY = auto()
    LIVE_KEYS = auto()
    UNKNOWN = auto()


@dataclass(frozen=True)
class Space:
    """The backends of a cluster, as far as they were read."""

    case: Case
    backends: dict[str, Backend]
    """By the name of their member; the examined member's name may be empty."""

    @classmethod
    def of(cls, case: Case) -> "Space":
        """Raises `NotKnownError` unless a backend's size and its quota are known."""
        members = case.capture.health.members if case.capture.health else ()
        backends = {each.label: each.backend for each in members if each.backend}
        if len(backends) < 2:
            quota = case.flag("quota-backend-bytes") or QUOTA_BYTES
            whole = case.counts.backend_size_bytes
            is_read = case.knows("backend_in_use_bytes")
            in_use = case.counts.backend_in_use_bytes if is_read else whole
            backends = {"": Backend(whole, in_use, quota)}
        return cls(case, backends)

    @cached_property
    def member(self) -> str:
        """The member that is closest to its quota."""
        return max(self.backends, key=lambda name: self.backends[name].share)

    @property
    def fullest(self) -> Backend:
        """That member's backend."""
        return self.backends[self.member]

    @property
    def has_all_members(self) -> bool:
        """Whether no other member can be fuller."""
        health = self.case.capture.health
        if health and health.members:
            return len(self.backends) == len(health.members)
        return not self.case.facts.has_peers

    @cached_property
    def filler(self) -> Filler:
        """What fills the fullest backend; live keys only if their sizes were read."""
        backend, facts = self.fullest, self.case.facts
        roomy = ROOMY_SHARE * backend.quota_bytes
        # etcd rejects the write that would exceed the quota.
        is_full = backend.size_bytes + facts.request_bytes_max > backend.quota_bytes > 0
        if backend.share < QUOTA_SHARE and not is_full:
            return Filler.NOTHING
        if self._in_use_bytes < roomy:
            return Filler.FREE_PAGES
        if facts.read_live_bytes >= roomy:
            return Filler.LIVE_KEYS
        if self._live_bytes_max < roomy and facts.old_revision_count:
            return Filler.HISTORY
        return Filler.UNKNOWN

    def describe(self) -> list[str]:
        """Return sentences on the backend's size, its quota and what fills it."""
        backend, case = self.fullest, self.case
        subject = f"The backend of {self.member}" if self.member else "The backend"
        quota = size(backend.quota_bytes) if backend.quota_bytes > 0 else "disabled"
        text = f"{subject} is {size(backend.size_bytes)}, and its quota is {quota}."
        if self.filler is Filler.NOTHING:
            return [text]
        if self.filler is Filler.FREE_PAGES:
            cause = f"Free pages fill it: only {size(self._in_use_bytes)} are in use."
        elif self.filler is Filler.LIVE_KEYS:
            cause = (
                f"Live keys fill it: they take about {rough_size(case.live_data_bytes)}"
                ", so compaction would not free enough space."
            )
        elif self.filler is Filler.HISTORY:
            live = rough_size(self._live_bytes_max)
            cause = f"History fills it: live keys need no more than about {live}."
        elif case.facts.has_key_sizes:
            live = rough_size(case.facts.read_live_bytes)
            cause = f"Live keys take about {live}, without the unused parts of pages."
        else:
            cause = "The sources do not show how much of it the live keys need."
        return [text, cause]

    def make_room(self) -> list[Step]:
        """Return the steps that bring every backend well below its quota."""
        case = self.case
        if self.filler is Filler.NOTHING:
            return []
        if self.filler is Filler.LIVE_KEYS:
            return self._raise_quota()
        steps = remedies.compact(case) if self._needs_compaction else []
        steps += remedies.defragment_online(case)
        if self.filler is Filler.UNKNOWN:
            status, condition = size_check(case, self.fullest.quota_bytes)
            steps += [status, *self._raise_quota(f"{condition}.")]
        return steps

    def keep_room(self) -> list[Step]:
        """Return the steps that keep history from filling the backend again."""
        is_about_history = self.filler is Filler.FREE_PAGES or self._needs_compaction
        if self.filler is Filler.LIVE_KEYS:  # history would fill a larger quota too
            is_about_history = self._has_much_history
        return remedies.regular_compaction(self.case) if is_about_history else []

    @property
    def _in_use_bytes(self) -> int:
        """The pages in use, without those that only an open backup keeps."""
        return max(0, self.fullest.in_use_bytes - pending_bytes(self.case.facts))

    @property
    def _is_counted(self) -> bool:
        keys = self.case.evidence.keys
        return keys is not None and keys.is_complete and keys.is_exact

    @property
    def _has_much_history(self) -> bool:
        return self.case.facts.history_bytes > _MINOR_SHARE * self._in_use_bytes

    @property
    def _live_bytes_max(self) -> int:
        case = self.case
        if self._is_counted:
            return case.live_data_bytes
        if not case.knows("key_count"):
            return self._in_use_bytes
        return case.counts.key_count * case.facts.request_bytes_max

    @property
    def _needs_compaction(self) -> bool:
        facts, in_use = self.case.facts, self._in_use_bytes
        if self.filler is Filler.FREE_PAGES:  # spare a second defragmentation
            return facts.history_bytes >= max(WASTE_BYTES_MIN, WASTE_SHARE * in_use)
        if self.filler is not Filler.UNKNOWN:
            return self.filler is Filler.HISTORY
        if self._is_counted:
            return self._has_much_history
        return bool(remedies.compact(self.case))

    def _raise_quota(self, condition: str = "") -> list[Step]:
        """Double the quota until every backend has room, and lower no member's."""
        largest = max(each.size_bytes for each in self.backends.values())
        quota = 2 * self.fullest.quota_bytes
        while largest >= ROOMY_SHARE * quota:
            quota *= 2
        if largest < QUOTA_SHARE * _QUOTA_BYTES_MAX:
            quota = min(quota, _QUOTA_BYTES_MAX)
        quota = max(quota, *(each.quota_bytes for each in self.backends.values()))
        first, *others = remedies.change_settings(
            self.case, {"quota-backend-bytes": quota}
        )
        sentences = (
            condition,
            "A larger backend needs more memory.",
            "etcd recommends at most 8 GiB, so also delete what you can."
            * (quota > _QUOTA_BYTES_MAX),
            "Skip any member whose quota is larger already."
            * (not self.has_all_members),
            first.precondition,
        )
        return [replace(first, precondition=" ".join(filter(None, sentences))), *others]


def size_check(case: Case, full_bytes: int) -> tuple[Step, str]:
    """Return a step that shows the backend's size, and when to raise the quota then."""
    megabytes = ROOMY_SHARE * full_bytes / 1e6  # etcdctl's unit
    most = f"{megabytes / 1000:.1f} GB" if megabytes >= 1000 else f"{megabytes:.0f} MB"
    status = run(case.ctl("endpoint", "status", "--write-out=table"))
    return status, f"Only if DB SIZE is still above {most}, raise the quota"
