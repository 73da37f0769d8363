"""The rule for memory bugs of specific etcd releases.

Each bug is listed in etcd's changelog under the release that fixes it. A member is
reported only if it also shows the bug's symptom.
"""

from collections.abc import Callable
from dataclasses import dataclass

from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Confidence, Finding, by_hand
from miniet.diagnosis.doctor.usage import Usage, is_large, usage_of
from miniet.memory.parts import Part

_LEASE_ITEM_BYTES = 80
"""Heap for an item of the lease expiry queue, with its map entry."""
_GOROUTINE_BYTES = 8 << 10
_SERVER_GOROUTINES, _CLIENT_GOROUTINES = 500, 6
"""Goroutines that are not counted as leaked: a base number, and a number for each
connection or stream. Both are twice what a healthy server runs."""


@dataclass(frozen=True, slots=True)
class _Leak:
    effect: str
    fixed_in: str
    pull_request: int
    size: Callable[[Case], int]
    """Estimates the leaked bytes from the symptom; 0 for a release without the bug."""


def _follower_leases(case: Case) -> int:
    facts, ledger = case.facts, case.ledger
    if not case.release.leaks_follower_leases or facts.total("etcd_server_is_leader"):
        return 0
    ended = max(0, facts.lease_grants - facts.counts.lease_count)
    room = round(ledger.total_bytes / facts.cost_factor)
    return min(ended * _LEASE_ITEM_BYTES, room)


def _watch_goroutines(case: Case) -> int:
    facts, counts = case.facts, case.facts.counts
    if not case.release.leaks_watch_goroutines or not facts.knows("connection_count"):
        return 0
    clients = counts.connection_count + max(counts.calls_in_flight, counts.stream_count)
    extra = (
        facts.total("go_goroutines") - _SERVER_GOROUTINES - _CLIENT_GOROUTINES * clients
    )
    return max(0, min(extra, facts.calls("Watch"))) * _GOROUTINE_BYTES


def _reused_events(case: Case) -> int:
    usage = usage_of(case, Part.WATCH_BACKLOG)
    if usage is None or not case.release.shares_history:
        return 0
    return min(usage.size_bytes, case.facts.counts.backend_in_use_bytes)


_LEAKS = (
    _Leak("leaks expired leases on followers", "3.4.6", 11731, _follower_leases),
    _Leak("leaks watch goroutines", "3.4.35 and 3.5.17", 18784, _watch_goroutines),
    _Leak("retains history for slow watchers", "3.6.9", 21443, _reused_events),
)


def release_leak(case: Case) -> Finding | None:
    """Find the symptom of a known memory bug in the member's release."""
    if case.is_miniet or not case.evidence.identity.version:
        return None
    leak = max(_LEAKS, key=lambda leak: leak.size(case))
    held = leak.size(case)
    resident = round(case.facts.cost_factor * held)
    if not is_large(case, resident):
        return None
    return Usage(held, resident, Confidence.LIKELY, "live memory, estimated").finding(
        "release-leak",
        f"etcd {case.release.name} {leak.effect}",
        evidence=(
            "This member shows the symptom of a known etcd bug, which is fixed in "
            f"{leak.fixed_in}: "
            f"https://github.com/etcd-io/etcd/pull/{leak.pull_request}",
        ),
        steps=[
            by_hand(
                f"Upgrade to the latest {case.release.line} release, one member at a "
                "time, the leader last."
            )
        ],
    )
