"""Creates log events, and joins the digests of one member's logs."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise

from miniet.diagnosis.evidence.logfiles.slow_requests import combined
from miniet.diagnosis.evidence.logfiles.times import seconds, without_year
from miniet.diagnosis.evidence.model import LogDigest, LogEvent

EVENTS_MAX = 500
"""Maximum number of events kept per kind."""
ALARM_EVENTS = {"NOSPACE": "no_space", "CORRUPT": "corrupt"}


def event_at(kind: str, stamp: str | float, value: int | None = None) -> LogEvent:
    """Return an event at the time that `stamp` contains."""
    time_s = seconds(stamp)
    text = "" if time_s else without_year(stamp)
    return LogEvent(kind=kind, time_s=time_s, value=value, stamp=text)


def in_order(events: Iterable[LogEvent]) -> tuple[LogEvent, ...]:
    """Sort events by time. An event without a time stays after its predecessor."""
    pairs, time_s = [], 0.0
    for event in events:
        time_s = event.time_s or time_s
        pairs.append((time_s, event))
    pairs.sort(key=lambda pair: pair[0])
    return tuple(event for _, event in pairs)


def joined(
    digests: Sequence[LogDigest], near_s: float | None, notes: list[str]
) -> LogDigest | None:
    """Merge the digests of one member's logs, counting overlapping lines once.

    Args:
        near_s: the time of the member's other evidence, to date events without a year.
    """
    digests = [
        replace(each, events=in_order(_dated(e, near_s) for e in each.events))
        for each in digests
    ]
    if len(digests) <= 1:
        return next(iter(digests), None)
    distinct: list[LogDigest] = []
    events: list[LogEvent] = []
    counts: Counter[str] = Counter()
    for digest in sorted(digests, key=lambda each: each.line_count, reverse=True):
        known = set(events)
        added = [event for event in digest.events if event not in known]
        events += added
        counts.update(event.kind for event in added)
        if not any(_contains(other, digest) for other in distinct):
            distinct.append(digest)
            # Also count the events that the digest counted but did not keep.
            counts += Counter(digest.event_counts) - Counter(
                e.kind for e in digest.events
            )
    distinct.sort(key=lambda digest: digest.first_s or 0)
    for old, new in pairwise(digest for digest in distinct if digest.requests):
        if old.last_s and new.first_s and new.first_s < old.last_s:
            notes.append(
                f"{old.origin} and {new.origin} overlap in time, so requests may be "
                "counted twice or may belong to another member."
            )
    return LogDigest(
        origin=", ".join(dict.fromkeys(digest.origin for digest in distinct)),
        line_count=sum(digest.line_count for digest in distinct),
        first_s=min(filter(None, (each.first_s for each in distinct)), default=None),
        last_s=max(filter(None, (each.last_s for each in distinct)), default=None),
        requests=combined(group for digest in distinct for group in digest.requests),
        events=in_order(events),
        event_counts=dict(counts),
        go_version=next((d.go_version for d in distinct[::-1] if d.go_version), ""),
    )


def _contains(whole: LogDigest, part: LogDigest) -> bool:
    """Return whether `part` is a copy or an excerpt of `whole`."""
    if replace(part, origin=whole.origin) == whole:
        return True
    if not (whole.first_s and whole.last_s and part.first_s and part.last_s):
        return False
    is_within = whole.first_s <= part.first_s and part.last_s <= whole.last_s
    return is_within and _request_counts(part) <= _request_counts(whole)


def _request_counts(digest: LogDigest) -> Counter[tuple[str, ...]]:
    counts: Counter[tuple[str, ...]] = Counter()
    for group in digest.requests:
        counts[group.message, group.method, group.client, group.prefix] += group.count
    return counts


def _dated(event: LogEvent, near_s: float | None) -> LogEvent:
    if event.stamp and (time_s := seconds(event.stamp, near_s)):
        return replace(event, time_s=time_s, stamp="")
    return event
