"""`Space`: what fills a backend's quota, and the steps that make room."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cached_property

from miniet.common.units import counted, size
from miniet.diagnosis.doctor import remedies
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.finding import Step, by_hand, run
from miniet.diagnosis.doctor.ledger import rough_part
from miniet.diagnosis.doctor.pending_pages import pending_bytes
from miniet.diagnosis.doctor.remedies import Change
from miniet.diagnosis.doctor.retention import (
    QUOTA_BYTES_MAX,
    Retention,
    fitting_retention,
)
from miniet.diagnosis.doctor.thresholds import (
    NAMES_SHOWN,
    QUOTA_SHARE,
    ROOMY_SHARE,
    WASTE_BYTES_MIN,
    WASTE_SHARE,
)
from miniet.memory.health import Backend
from miniet.memory.prefix_table import PrefixRow
from miniet.releases import QUOTA_BYTES

_MINOR_SHARE = 0.1
"""Data below this share of the total is not worth discarding or reporting."""


class Filler(Enum):
    """The kind of data, or free space, that fills a backend up to its quota."""

    NOTHING = auto()
    FREE_PAGES = auto()
    HISTORY = auto()
    LIVE_KEYS = auto()
    UNKNOWN = auto()


@dataclass(frozen=True)
class Space:
    """The sizes and quotas of those backends of a cluster that could be read."""

    case: Case
    backends: dict[str, Backend]
    """Keyed by member name, which may be empty for the examined member."""
    knows_quota: bool = True

    @classmethod
    def of(cls, case: Case) -> Space:
        """Return a case's backends.

        Raises:
            NotKnownError: the backend's size or its quota is unknown.
        """
        members = case.capture.health.members if case.capture.health else ()
        backends = {each.label: each.backend for each in members if each.backend}
        if len(backends) < 2:
            text = case.capture.flags.get("quota-backend-bytes", "")
            if not text.lstrip("-").isdigit():
                raise NotKnownError("--quota-backend-bytes")
            quota = int(text) or QUOTA_BYTES
            own = cls.at_unknown_quota(case).fullest
            backends = {"": replace(own, quota_bytes=quota)}
        return cls(case, backends)

    @classmethod
    def at_unknown_quota(cls, case: Case) -> Space:
        """Return the examined backend, assuming that its size equals its quota."""
        whole = case.counts.backend_size_bytes
        is_read = case.knows("backend_in_use_bytes")
        in_use = case.counts.backend_in_use_bytes if is_read else whole
        return cls(case, {"": Backend(whole, in_use, whole)}, knows_quota=False)

    @cached_property
    def member(self) -> str:
        """The name of the member that is closest to its quota."""
        return max(self.backends, key=lambda name: self.backends[name].share)

    @property
    def fullest(self) -> Backend:
        """The backend that is closest to its quota."""
        return self.backends[self.member]

    @property
    def has_all_members(self) -> bool:
        """Whether every member's backend was read, so that none can be fuller."""
        health = self.case.capture.health
        if health and health.members:
            return len(self.backends) == len(health.members)
        return not self.case.facts.has_peers

    @cached_property
    def filler(self) -> Filler:
        """What fills the fullest backend; `LIVE_KEYS` only if key sizes were read."""
        if not self.knows_quota:
            return Filler.UNKNOWN
        backend, facts = self.fullest, self.case.facts
        roomy = ROOMY_SHARE * backend.quota_bytes
        # etcd rejects the write that would exceed the quota, so a backend within one
        # request of its quota is full.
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
        retention = self._retention()
        prefixes = largest_live_prefixes(self.case) if self._may_be_live else ""
        reason = retention.reason if retention else ""
        return [*self._sizes(), *filter(None, [prefixes, reason])]

    def regular_compaction(self) -> Change:
        """Return the change that makes history fit the quota that the `steps` leave."""
        has_filled = self.filler is not Filler.NOTHING
        return remedies.regular_compaction(
            self.case, self._fitting, has_filled=has_filled
        )

    @cached_property
    def _fitting(self) -> Retention:
        quota = self.fullest.quota_bytes * self.knows_quota
        if self.filler is Filler.LIVE_KEYS:
            quota = self._larger_quota_bytes
        live_bytes = min(self._live_bytes_max, self._in_use_bytes)
        has_filled = self.filler is not Filler.NOTHING
        fitting = fitting_retention(self.case, quota, live_bytes, has_filled=has_filled)
        if not self._may_be_live:
            return fitting
        # The steps may also raise the quota for the live keys. Name only one quota.
        if needed := fitting.needed_quota_bytes:
            needed = max(needed, self._larger_quota_bytes)
        return replace(fitting, forecast="", needed_quota_bytes=needed)

    def _sizes(self) -> list[str]:
        backend, case = self.fullest, self.case
        whole = backend.size_bytes
        if not self.knows_quota:
            return [f"The backend is {size(whole)}, and no source shows its quota."]
        subject = f"The backend of {self.member}" if self.member else "The backend"
        quota = size(backend.quota_bytes) if backend.quota_bytes > 0 else "disabled"
        text = f"{subject} is {size(whole)}, and its quota is {quota}."
        if self.filler is Filler.NOTHING:
            return [text]
        if self.filler is Filler.FREE_PAGES:
            cause = f"Free pages fill it: only {size(self._in_use_bytes)} are in use."
        elif self.filler is Filler.LIVE_KEYS:
            live = rough_part(min(case.live_data_bytes, whole), whole)
            cause = (
                f"Live keys fill it: they take about {live}, so compaction would not "
                "free enough space."
            )
        elif self.filler is Filler.HISTORY:
            live = rough_part(self._live_bytes_max, whole)
            cause = f"History fills it: live keys need no more than about {live}."
        elif case.facts.has_key_sizes:
            live = rough_part(min(case.facts.read_live_bytes, whole), whole)
            cause = f"Live keys take about {live}, without the unused parts of pages."
        else:
            cause = "The sources do not show how much of it the live keys need."
        return [text, cause]

    def steps(self, clear: Sequence[Step]) -> list[Step]:
        """Return the steps that free space, clear the alarm and prevent a recurrence.

        `clear` holds the steps that clear the alarm. They normally precede any restart.
        If the quota may have to be raised, they follow the restart that raises it.
        """
        case, retention = self.case, self._retention()
        shrink = remedies.compact(case) if self._needs_compaction else []
        if self.filler not in (Filler.NOTHING, Filler.LIVE_KEYS):
            shrink += remedies.defragment_online(case)
        if remedies.is_stopped(case):
            quota = self._quota_at_start()
            leak = _check_for_leak(case) if quota else []
            start = remedies.start_with(case, quota, retention)
            return [*leak, *start, *shrink, *clear]
        if self.filler is Filler.LIVE_KEYS:
            changes = remedies.apply(case, self._larger_quota(), retention)
            return [*_check_for_leak(case), *changes, *clear]
        if self.filler is not Filler.UNKNOWN:
            # If no retention fits, deal with that first, or the alarm soon returns.
            first = [retention.warning] if retention and retention.warning else []
            changes = [s for s in remedies.apply(case, retention) if s not in first]
            return [*shrink, *first, *clear, *changes]
        most = _as_db_size(ROOMY_SHARE * self.fullest.quota_bytes)
        quota = self._larger_quota(f"Only if DB SIZE is still above {most}")
        changes = remedies.apply(case, quota, retention)
        steps = [*shrink, *_check_size(case, most), *changes, *clear]
        if retention and retention.settings:
            otherwise = f"Skip this if you set the flags above. {retention.text}"
            steps += remedies.apply(
                case, replace(retention, text=otherwise, warning=None)
            )
        return steps

    def _retention(self) -> Change | None:
        """Return the change that keeps history from filling the backend again."""
        is_about_history = self.filler is Filler.FREE_PAGES or self._needs_compaction
        # If live keys fill the backend, the remedy is a larger quota. Also advise
        # regular compaction if there is much history, which would fill the larger quota
        # too.
        if self.filler is Filler.LIVE_KEYS:
            is_about_history = self._has_much_history
        return self.regular_compaction() if is_about_history else None

    def _quota_at_start(self) -> Change | None:
        """Return the quota change to make before a stopped member starts, if any.

        The decision is based on the member's files. Checking the size after startup
        instead could require a second restart to raise the quota.
        """
        if not self._may_be_live:
            return None
        if self.knows_quota:
            return self._larger_quota()
        kept = min(self._live_bytes_max, self._in_use_bytes)
        if kept < _MINOR_SHARE * self.fullest.size_bytes:
            return None
        least = size(kept / ROOMY_SHARE)
        return self._larger_quota(f"Only if the quota is below {least}")

    @property
    def _in_use_bytes(self) -> int:
        """The bytes in use, excluding pages that only an open backup retains."""
        return max(0, self.fullest.in_use_bytes - pending_bytes(self.case.facts))

    @property
    def _may_be_live(self) -> bool:
        return self.filler in (Filler.LIVE_KEYS, Filler.UNKNOWN)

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
        # Even if free pages are the main problem, compact a large history first.
        # Compacting it later would need a second defragmentation.
        if self.filler is Filler.FREE_PAGES:
            return facts.history_bytes >= max(WASTE_BYTES_MIN, WASTE_SHARE * in_use)
        if self.filler is not Filler.UNKNOWN:
            return self.filler is Filler.HISTORY
        if self._is_counted:
            return self._has_much_history
        return bool(remedies.compact(self.case))

    @property
    def _larger_quota_bytes(self) -> int:
        """The quota, doubled until every backend has room.

        It is never below any member's present one.
        """
        largest = max(each.size_bytes for each in self.backends.values())
        quota = 2 * max(1, self.fullest.quota_bytes)
        while largest >= ROOMY_SHARE * quota:
            quota *= 2
        if largest < QUOTA_SHARE * QUOTA_BYTES_MAX:
            quota = min(quota, QUOTA_BYTES_MAX)
        return max(quota, *(each.quota_bytes for each in self.backends.values()))

    def _larger_quota(self, condition: str = "") -> Change:
        quota, needed = self._larger_quota_bytes, self._fitting.needed_quota_bytes
        if self._retention() and needed <= QUOTA_BYTES_MAX:
            quota = max(quota, needed)
        quotas = [each.quota_bytes for each in self.backends.values()]
        sentences = (
            f"{condition}, raise the quota." if condition else "Raise the quota.",
            "A larger backend needs more memory.",
            "etcd recommends at most 8 GiB, so also delete what you can."
            * (quota > QUOTA_BYTES_MAX),
            "Do not lower the quota of any member."
            * (min(quotas) < 0 or not (self.has_all_members and self.knows_quota)),
        )
        return Change(" ".join(filter(None, sentences)), {"quota-backend-bytes": quota})


def steps_without_sizes(case: Case, clear: Sequence[Step]) -> list[Step]:
    """Return the steps that make room in a backend of unknown size.

    They end with `clear`, the steps that clear the alarm.
    """
    retention = remedies.regular_compaction(case, has_filled=True)
    setting, kind = "--quota-backend-bytes", "flags"
    if case.evidence.configuration.config_file:
        setting, kind = "quota-backend-bytes in the config file", "keys"
    restart = f". {remedies.restart(case)[0].text}"
    if retention.settings:
        restart = f" when you set the {kind} below."
    most = f"{ROOMY_SHARE:.0%} of your quota"
    quota = Change(
        f"Only if DB SIZE is still above {most} (by default "
        f"{_as_db_size(QUOTA_BYTES)}), double {setting}{restart}"
    )
    changes = remedies.apply(case, quota, retention)
    return [*remedies.make_room(case), *_check_size(case, most), *changes, *clear]


def largest_live_prefixes(case: Case) -> str:
    """Return a sentence on the prefixes that hold the most live data.

    It is empty unless all keys were read, or if live keys are little of the backend.
    """
    keys = case.evidence.keys
    if keys is None or not (keys.live_bytes and keys.ranked_prefixes):
        return ""
    least = _MINOR_SHARE * case.facts.counts.backend_in_use_bytes
    if case.facts.read_live_bytes < least:
        return ""
    names: list[str] = []
    for row in sorted(keys.ranked_prefixes, key=_live_bytes, reverse=True)[
        :NAMES_SHOWN
    ]:
        live = _live_bytes(row)
        if not names or live >= _MINOR_SHARE * keys.live_bytes:
            count = counted(row.counts.key_count, "key")
            names.append(f"{row.prefix} ({count}, {size(live)})")
    return f"Largest prefixes of the live keys: {', '.join(names)}."


def _live_bytes(row: PrefixRow) -> int:
    return row.counts.key_bytes + row.counts.value_bytes


def _check_size(case: Case, most: str) -> list[Step]:
    """Return the steps that check DB SIZE, then look for leaked keys.

    The user is told to look for a leak only if DB SIZE is above `most`.
    """
    status = run(case.ctl("endpoint", "status", "--write-out=table"))
    first, *others = _check_for_leak(case)
    when = f"If DB SIZE is still above {most}, live keys fill the backend."
    first = replace(first, precondition=f"{when} {first.precondition}".strip())
    return [status, first, *others]


def _check_for_leak(case: Case) -> list[Step]:
    """Return the steps that ask the user whether the live keys are a leak.

    Only the owner of the keys knows which ones can be deleted.
    """
    start = "start the member, " if remedies.is_stopped(case) else ""
    question = by_hand(
        "Are the live keys a leak? Then a larger quota would fill up too. Instead, "
        f"{start}stop the client that creates them, delete them through the "
        "application that owns them, and run `miniet doctor` again for the steps that "
        "free their space. Otherwise, continue."
    )
    questions = [*remedies.lease_renewals(case, of_keys=True), question]
    if start or (case.facts.has_key_sizes and largest_live_prefixes(case)):
        return questions
    listing = case.ctl.miniet("keys")
    return [run(listing, precondition="List the largest prefixes:"), *questions]


def _as_db_size(size_bytes: float) -> str:
    """Return a size in the units of `etcdctl endpoint status`."""
    megabytes = size_bytes / 1e6
    return f"{megabytes / 1000:.1f} GB" if megabytes >= 1000 else f"{megabytes:.0f} MB"
