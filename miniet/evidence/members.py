"""Decides which parts describe the same member.

Parts with different IDs or names are never merged. A part that nothing links to a
member, such as a heap profile, joins the only member, or the only one in its folder,
with a note. With several candidates it is an error.
"""

from collections import defaultdict
from collections.abc import Sequence
from os.path import dirname

from miniet.evidence.errors import EvidenceError, LimitError
from miniet.evidence.model import Evidence, Identity, Kind

PARTS_MAX = 1000


def group_by_member(parts: Sequence[Evidence]) -> list[list[Evidence]]:
    """Return the parts of each member.

    A source that lists a whole cluster, such as a status table, only adds to the
    members that other sources describe, if there are any.

    Raises:
        EvidenceError: a part could belong to several members.
    """
    if len(parts) > PARTS_MAX:
        raise LimitError(
            f"{_source(parts[-1])}: more than {PARTS_MAX:,} scrapes, captures or other "
            "items in total; pass only the relevant period"
        )
    by_source: dict[str, list[Evidence]] = defaultdict(list)
    for part in parts:
        by_source[_source(part)].append(part)
    listings = [own for own in by_source.values() if _is_listing(own)]
    singles = [
        part for own in by_source.values() if not _is_listing(own) for part in own
    ]
    groups: list[list[Evidence]] = []
    # Parts with both ID and name go first: they link parts that have only one.
    for part in sorted(singles or parts, key=lambda part: _vagueness(part.identity)):
        _place(part, groups)
    for rows in listings if singles else ():
        for group in groups:
            if own := [row for row in rows if _is_linked(row, group)]:
                group += own
            else:
                group[0] = group[0].with_notes(
                    f"Ignored {_source(rows[0])}: none of its members could be matched "
                    f"to {_source(group[0])}."
                )
    return groups


def describe(evidence: Evidence) -> str:
    """Name a member and its first source, for an error message."""
    who = evidence.identity
    member = f"{who.member_id:x}" if who.member_id else ""
    details = filter(None, (who.name or who.instance, member, who.version))
    return f"{_source(evidence)} ({', '.join(details) or 'unnamed'})"


def _is_listing(parts: Sequence[Evidence]) -> bool:
    is_table = all(_kind(part) in (Kind.STATUS, Kind.SETTINGS) for part in parts)
    return is_table and any(_differ(parts[0], part) for part in parts[1:])


def _place(part: Evidence, groups: list[list[Evidence]]) -> None:
    linked = [group for group in groups if _is_linked(part, group)]
    if len(linked) == 1:
        linked[0].append(part)
        return
    possible = linked or [
        group
        for group in groups
        if not any(_differ(part, other) or _is_unlikely(part, other) for other in group)
    ]
    if not possible:
        groups.append([part])
        return
    folder = dirname(_source(part))
    near = [
        g for g in possible if any(dirname(_source(other)) == folder for other in g)
    ]
    group, *others = near or possible
    if others:
        raise EvidenceError(
            f"{_source(part)} could belong to {describe(group[0])} or to "
            f"{describe(others[0][0])}; put each member's files in their own folder"
        )
    if all(_source(part) != _source(other) for other in group):
        part = part.with_notes(
            f"Assumed that {_source(part)} is from the same member as "
            f"{_source(group[0])}."
        )
    group.append(part)


def _is_linked(part: Evidence, group: Sequence[Evidence]) -> bool:
    marks = _marks(part.identity)
    return any(marks & _marks(other.identity) for other in group) and not any(
        _differ(part, other) for other in group
    )


def _marks(who: Identity) -> set[str | int | None]:
    addresses = (url.rpartition("//")[2] for url in who.client_urls)
    return {who.member_id, who.name, who.instance, *addresses} - {None, ""}


def _differ(one: Evidence, other: Evidence) -> bool:
    """Tell whether two parts must not be merged."""
    a, b = one.identity, other.identity
    pairs: list[tuple[object, object]] = [
        (a.member_id, b.member_id),
        (a.cluster_id, b.cluster_id),
    ]
    if not (a.member_id and b.member_id):  # a member can be renamed
        pairs.append((a.name, b.name))
    if _kind(one) is _kind(other):
        if _kind(one) is Kind.DATA:
            return True
        pairs.append((a.instance, b.instance))
    if one.endpoint and other.endpoint and _is_unlikely(one, other):
        return True  # unrelated servers with the default peer URL have the same IDs
    return any(x and y and x != y for x, y in pairs)


def _is_unlikely(one: Evidence, other: Evidence) -> bool:
    """Tell whether two parts come from different processes."""
    a, b = one.identity.version, other.identity.version
    if (
        a
        and b
        and any(x != y for x, y in zip(a.split("."), b.split("."), strict=False))
    ):
        return True
    if one.metrics and other.metrics:
        return not one.metrics[-1].is_same_process(other.metrics[-1])
    return False


def _vagueness(who: Identity) -> tuple[bool, ...]:
    return not who.member_id, not who.name, not who.instance, not who.version


def _source(part: Evidence) -> str:
    return part.origins[0].name if part.origins else "saved evidence"


def _kind(part: Evidence) -> Kind:
    return part.origins[0].kind if part.origins else Kind.CAPTURE
