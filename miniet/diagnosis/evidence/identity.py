"""Decides whether pieces of partial evidence describe the same member.

A part is the evidence from one source. A group is a list of parts of one member.
"""

import re
from itertools import takewhile

from miniet.diagnosis.evidence.model import Evidence, Identity, Kind
from miniet.probe.metrics import START_JITTER_S, STARTED

Group = list[Evidence]
_LOCAL_KINDS = (Kind.LOG, Kind.SETTINGS, Kind.PROCESS, Kind.DATA)
"""Sources that come from a member's own node, unlike a scrape."""


def source_of(part: Evidence) -> str:
    """Return the URL or path that a part was read from."""
    return part.origins[0].name if part.origins else "saved evidence"


def kind_of(part: Evidence) -> Kind:
    """Return the kind of source, such as a log, that partial evidence came from."""
    return part.origins[0].kind if part.origins else Kind.CAPTURE


def _marks(who: Identity) -> set[str | int | None]:
    addresses = (url.rpartition("//")[2] for url in who.client_urls)
    return {who.member_id, who.name, who.instance, who.pod, *addresses} - {None, ""}


def marks_of(group: Group) -> set[str | int | None]:
    """Return the IDs, names, pods and addresses that can link a group to another."""
    return {mark for part in group for mark in _marks(part.identity)}


def vagueness(group: Group) -> tuple[bool, ...]:
    """Return a sort key that puts the best-identified groups first."""
    return min(
        (
            not who.member_id,
            not who.name,
            not (who.instance or who.pod),
            not who.version,
        )
        for who in (part.identity for part in group)
    )


def is_linked(one: Group, other: Group) -> bool:
    """Return whether two groups share an ID, name, pod or address, without conflict."""
    return bool(marks_of(one) & marks_of(other)) and not any_differ(one, other)


def any_differ(one: Group, other: Group) -> bool:
    """Return whether two groups must not be merged."""
    return any(differ(a, b) for a in one for b in other if a is not b)


def differ(one: Evidence, other: Evidence) -> bool:
    """Return whether two sources' identities conflict, which forbids merging them."""
    a, b = one.identity, other.identity
    pairs: list[tuple[object, object]] = [
        (a.member_id, b.member_id),
        (a.cluster_id, b.cluster_id),
        (a.namespace, b.namespace),
    ]
    # Compare names and pods only if a member ID is missing, because a member can be
    # renamed or moved.
    if not (a.member_id and b.member_id):
        pairs += [(a.name, b.name), (a.pod, b.pod)]
    if kind_of(one) is kind_of(other):
        if kind_of(one) is Kind.DATA:
            return not _is_copy(one, other)
        pairs.append((a.instance, b.instance))
    if one.endpoint and other.endpoint and _is_unlikely(one, other):
        # Two live endpoints with different versions or start times are different
        # servers, even if their IDs are equal. All servers that use the default peer
        # URL have the same IDs.
        return True
    return any(x and y and x != y for x, y in pairs)


def _is_copy(one: Evidence, other: Evidence) -> bool:
    def summary(part: Evidence) -> tuple[object, ...]:
        files = part.capture.files
        is_damaged = bool(files and files.damages)
        return part.identity, part.capture.counts, part.keys, is_damaged

    return summary(one) == summary(other)


def excludes(one: Group, other: Group) -> bool:
    """Return whether two groups of evidence seem to be from different processes.

    This is weaker than `any_differ`: such groups are still merged if they share an ID,
    name, pod or address (`is_linked`).
    """
    if _nodes(one) and _nodes(other) and not is_same_node(one, other):
        return True
    return any(differ(a, b) or _is_unlikely(a, b) for a in one for b in other)


def _is_unlikely(one: Evidence, other: Evidence) -> bool:
    """Return whether the etcd versions or process start times of two parts differ."""
    a, b = one.identity.version, other.identity.version
    if (
        a
        and b
        and any(x != y for x, y in zip(a.split("."), b.split("."), strict=False))
    ):
        return True
    starts = [
        part.metric(STARTED) or (part.process and part.process.started_s)
        for part in (one, other)
    ]
    return bool(
        starts[0] and starts[1] and abs(starts[0] - starts[1]) >= START_JITTER_S
    )


def is_other_cluster(one: Group, other: Group) -> bool:
    """Return whether two groups show different cluster IDs."""
    a, b = ({p.identity.cluster_id for p in each} - {None} for each in (one, other))
    return bool(a and b and not a & b)


def nearness(group: Group, member: Group) -> tuple[int, ...]:
    """Return a sort key for how likely `group` belongs to `member`; higher is likelier.

    A shared node counts most, then a shared file, then shared parent folders.
    """
    own, theirs = ({*map(source_of, each)} for each in (group, member))
    shared = max(_shared_folder_count(a, b) for a in own for b in theirs)
    is_local = kind_of(group[0]) is Kind.NODE_LOG and any(
        kind_of(part) in _LOCAL_KINDS for part in member
    )
    return is_same_node(group, member), bool(own & theirs), shared, is_local


def _shared_folder_count(one: str, other: str) -> int:
    a, b = (re.split(r"[/\\]", path)[:-1] for path in (one, other))
    return sum(takewhile(bool, map(str.__eq__, a, b)))


def is_same_node(group: Group, member: Group) -> bool:
    """Return whether a group is from a member's node.

    The member's name counts as a node name too, because it is often named after its
    node.
    """
    names = {_host(part.identity.name) for part in member}
    return bool(_nodes(group) & (_nodes(member) | names))


def _nodes(group: Group) -> set[str]:
    return {_host(part.identity.node) for part in group} - {"", "localhost"}


def _host(name: str) -> str:
    """Remove a host name's domain, which only some sources include."""
    return name if name.replace(".", "").isdecimal() else name.partition(".")[0].lower()
