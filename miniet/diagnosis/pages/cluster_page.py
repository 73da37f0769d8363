"""Present the diagnoses of several members side by side."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePath

from miniet.common.units import MIB, counted, size
from miniet.diagnosis.doctor.diagnosis import Diagnosis
from miniet.diagnosis.doctor.finding import Finding
from miniet.diagnosis.doctor.retention import retention_rank
from miniet.diagnosis.evidence.model import Evidence
from miniet.diagnosis.pages.doctor_page import (
    diagnose_again,
    finding_blocks,
    folded,
    headline,
    not_checked,
    numbered_title,
    one_limit,
    two_limits,
)
from miniet.memory.parts import Part
from miniet.report.document import Block, Document, Heading, Paragraph
from miniet.report.sheet import Column, Sheet

_OUTLIER_RATIO = 1.5
_OUTLIER_BYTES = 64 * MIB
"""The page explains why one member uses more memory than another only if the gap is
large. The highest RSS must exceed the lowest by this many bytes, and must be at least
`_OUTLIER_RATIO` times the lowest."""
_OF_CLUSTER = ("no-space", "corrupt", "members-away", "member-behind")
"""IDs of findings about the whole cluster, rather than the member reporting them."""
_SOURCES_SHOWN = 3


def _in_one_folder(paths: list[str]) -> list[str]:
    """Return the folder or archive that holds all paths, if there is one."""
    folders = set.intersection(*({*PurePath(path).parents} for path in paths))
    return sorted((str(each) for each in folders if each.name), key=len)[-1:]


@dataclass(frozen=True, slots=True)
class MemberReport:
    """One member's evidence and diagnosis."""

    evidence: Evidence
    diagnosis: Diagnosis

    @property
    def name(self) -> str:
        """The member's name, or else its instance, ID or source."""
        identity = self.evidence.identity
        if identity.name or identity.instance or identity.member_id:
            return identity.name or identity.instance or f"{identity.member_id:x}"
        return next((origin.name for origin in self.evidence.origins), "unnamed")

    @property
    def where(self) -> str:
        """The member's endpoint, or else the sources that describe it."""
        evidence = self.evidence
        if evidence.endpoint:
            return evidence.endpoint.removeprefix("http://")
        names = [origin.name for origin in evidence.origins]
        if len(set(names)) > _SOURCES_SHOWN:
            names = _in_one_folder(names) or names
        names[:0] = [evidence.status.endpoint] if evidence.status else []
        return ", ".join(dict.fromkeys(filter(None, names)))

    @property
    def role(self) -> str:
        """`leader`, `follower`, `learner` or `unknown`."""
        evidence = self.evidence
        if evidence.status is not None:
            leads, learns = evidence.status.is_leader, evidence.status.is_learner
        elif (metric := evidence.metric("etcd_server_is_leader")) is not None:
            leads, learns = (
                bool(metric),
                bool(evidence.metric("etcd_server_is_learner")),
            )
        else:
            return "unknown"
        return "leader" if leads else "learner" if learns else "follower"


FindingGroup = list[tuple[MemberReport, Finding]]


def cluster_page(
    members: Sequence[MemberReport], *, is_brief: bool = False
) -> Document:
    """Return a table with a column for each member, then each finding once."""
    members = sorted(members, key=lambda member: member.name)
    groups = group_findings(members)
    summary = [cluster_verdict(members, groups), *differences(members)]
    blocks: list[Block] = [Paragraph(" ".join(summary)), members_sheet(members)]
    for number, group in enumerate(groups, 1):
        member, finding = group[0]
        blocks += [Heading(numbered_title(number, finding)), found_on(group)]
        blocks += finding_blocks(finding, member.evidence.capture, is_brief=is_brief)
    blocks += _brief_limits(members) if is_brief else shared_limit(members)
    if notes := list(member_notes(members)):
        blocks += [Heading("Notes"), *map(Paragraph, notes)]
    return Document(f"Comparison of {counted(len(members), 'member')}", blocks)


def cluster_verdict(
    members: Sequence[MemberReport], groups: Sequence[FindingGroup]
) -> str:
    """Return the headline of the member with the most serious finding.

    Without findings, use the member with the most memory.
    """
    largest = max(members, key=lambda member: member.diagnosis.ledger.total_bytes)
    member = groups[0][0][0] if groups else largest
    text = headline(member.evidence.capture, member.diagnosis)
    if len(members) == 1:
        return text
    if groups:
        if groups[0][0][1].kind not in _OF_CLUSTER:
            return f"On {member.name}: {text}"
        is_one = len(clusters_of(members)) == 1
        return text if is_one else f"In the cluster of {member.name}: {text}"
    return text.replace(". ", f". {member.name} uses the most memory. ", 1)


def clusters_of(members: Sequence[MemberReport]) -> list[list[MemberReport]]:
    """Group members by cluster ID.

    A group with several leaders may not be one cluster, so it is split into single
    members.
    """
    ids = _cluster_ids(members)
    by_id: dict[int | None, list[MemberReport]] = {}
    for member in members:
        key = member.evidence.identity.cluster_id if len(ids) > 1 else None
        by_id.setdefault(key, []).append(member)
    clusters: list[list[MemberReport]] = []
    for group in by_id.values():
        leaders = sum(member.role == "leader" for member in group)
        clusters += [[member] for member in group] if leaders > 1 else [group]
    return clusters


def _cluster_ids(members: Sequence[MemberReport]) -> set[int | None]:
    return {member.evidence.identity.cluster_id for member in members} - {None}


def group_findings(members: Sequence[MemberReport]) -> list[FindingGroup]:
    """Group the findings by kind; the most serious group and member come first."""

    def rank(pair: tuple[MemberReport, Finding]) -> tuple[int, int, int]:
        member, finding = pair
        position = folded(member.diagnosis.findings).index(finding)
        return finding.severity, position, -finding.resident_bytes

    pairs = [(m, finding) for m in members for finding in folded(m.diagnosis.findings)]
    groups: dict[str, FindingGroup] = {}
    for member, finding in sorted(pairs, key=rank):
        groups.setdefault(finding.kind, []).append((member, finding))
    # The samples of some members may miss the peak write rate. So show the details of
    # one whose retention fits that rate.
    for group in groups.values():
        # A learner does not know the other members, so its steps cannot name them.
        if group[0][1].kind in _OF_CLUSTER:
            group.sort(key=lambda pair: pair[0].role == "learner")
        group.sort(key=lambda pair: retention_rank(pair[1]))
    return sorted(groups.values(), key=lambda group: rank(group[0]))


def found_on(group: FindingGroup) -> Paragraph:
    """Name the members that have a finding."""
    member, finding = group[0]
    verb = "Reported by" if finding.kind in _OF_CLUSTER else "Found on"
    names = ", ".join(sorted(each.name for each, _ in group))
    details = f" The details below are from {member.name}." if len(group) > 1 else ""
    return Paragraph(f"{verb} {names}.{details}")


def differences(members: Sequence[MemberReport]) -> Iterator[str]:
    """Yield sentences on large differences between the members."""
    clusters = clusters_of(members)
    if len(_cluster_ids(members)) > 1:
        yield "These members belong to different clusters."
    elif len(clusters) > 1:
        yield "Several members are leaders, so they may belong to different clusters."
    for cluster in clusters:
        yield from _outlier(cluster)
    if len(members) > 1:
        yield from _limits_to_raise(members)


def _limits_to_raise(members: Sequence[MemberReport]) -> Iterator[str]:
    """Yield the advice to raise the memory limit, for each member that needs it.

    When several members have the same finding, the page shows the fix for only one of
    them. Without these sentences, the advice for the other members would be lost.
    """
    names: dict[str, list[str]] = {}
    for member in members:
        for step in (s for finding in member.diagnosis.findings for s in finding.steps):
            if step.limit_request:
                names.setdefault(step.limit_request, []).append(member.name)
    for sentence, found in names.items():
        yield f"On {', '.join(found)}: {sentence}"


def _outlier(members: Sequence[MemberReport]) -> Iterator[str]:
    measured = [member for member in members if member.diagnosis.ledger.resident_bytes]
    if len(measured) < 2:
        return
    least, *_, most = sorted(measured, key=lambda m: m.diagnosis.ledger.total_bytes)
    low, high = least.diagnosis.ledger, most.diagnosis.ledger
    excess = high.total_bytes - low.total_bytes
    if (
        excess >= _OUTLIER_BYTES
        and high.total_bytes >= _OUTLIER_RATIO * low.total_bytes
    ):
        part = max(Part, key=lambda part: high.size(part) - low.size(part))
        yield (
            f"{most.name} uses {size(excess)} more than {least.name}. Largest "
            f"difference: {part.label}, {size(high.size(part) - low.size(part))}."
        )


def members_sheet(members: Sequence[MemberReport]) -> Sheet:
    """Return a table with a column for each member."""
    ledgers = [member.diagnosis.ledger for member in members]
    captures = [member.evidence.capture for member in members]
    containers = [ledger.container for ledger in ledgers]
    sizes: dict[str, Sequence[int | None]] = {
        "container working set": [
            c.working_set_bytes if c else None for c in containers
        ],
        "- unreclaimable": [c.unreclaimable_bytes if c else None for c in containers],
        "RSS": [ledger.resident_bytes for ledger in ledgers],
    }
    for part in Part:
        if part is Part.UNEXPLAINED or any(
            100 * ledger.size(part) > ledger.total_bytes for ledger in ledgers
        ):
            sizes[f"- {part.label}"] = [
                ledger.size(part) if ledger.entries else None for ledger in ledgers
            ]
    sizes["peak RSS since startup"] = [ledger.peak_bytes for ledger in ledgers]
    sizes["highest RSS sampled"] = [_highest_sample(member) for member in members]
    sizes["current memory limit"] = [ledger.limit_bytes for ledger in ledgers]
    for label, name in [
        ("size", "backend_size_bytes"),
        ("in use", "backend_in_use_bytes"),
    ]:
        sizes[f"backend {label}"] = [
            None if name in capture.unseen else getattr(capture.counts, name)
            for capture in captures
        ]
    rows = [
        ["role", *(member.role for member in members)],
        ["version", *(capture.product for capture in captures)],
    ]
    rows += [
        [label, *("-" if value is None else size(value) for value in values)]
        for label, values in sizes.items()
        if any(value is not None for value in values)
    ]
    for name in sorted({name for capture in captures for name in capture.flags}):
        if len({capture.flags.get(name) for capture in captures} - {None}) > 1:
            rows.append([name, *(capture.flags.get(name, "-") for capture in captures)])
    return Sheet(
        title="",
        columns=[
            Column(name="", is_text=True),
            *(Column(name=m.name) for m in members),
        ],
        rows=rows,
        note="The RSS breakdown and the peak RSS may be estimates. Parts below 1 % "
        "and settings that are equal on all members are omitted.",
    )


def _highest_sample(member: MemberReport) -> int | None:
    """Return the highest RSS in the timeline, even from before a restart."""
    points = member.diagnosis.timeline.points
    if len(points) < 2:
        return None
    return max(point.ledger.resident_bytes or 0 for point in points) or None


def shared_limit(members: Sequence[MemberReport]) -> Iterator[Block]:
    """Yield the "Memory limit" section, which has separate advice for each cluster."""
    clusters = clusters_of(members)
    blocks = [block for each in clusters for block in _limit_blocks(each)]
    if not blocks:
        return
    yield Heading("Memory limit")
    yield from blocks
    if len(clusters) > 1 and any(len(cluster) == 1 for cluster in clusters):
        yield Paragraph(
            "Give members of the same cluster the highest of their limits, because "
            "client load and leadership can move to any member."
        )


def _brief_limits(members: Sequence[MemberReport]) -> Iterator[Block]:
    """Yield one memory limit per cluster: the highest that any member needs.

    Every member needs that limit, because leadership can move.
    """
    for cluster in clusters_of(members):
        limits = [
            one_limit(m.evidence.capture, _with_highest_traffic(m, cluster))
            for m in cluster
        ]
        named = (m.name for m, limit in zip(cluster, limits, strict=True) if limit[0])
        if text := max(limits)[1]:
            yield Paragraph(f"For {', '.join(named)}: {text}")


def _limit_blocks(cluster: Sequence[MemberReport]) -> Iterator[Block]:
    limited = [member for member in cluster if member.diagnosis.limits]
    if not limited:
        yield from _brief_limits(cluster)
        return
    most = max(limited, key=lambda member: member.diagnosis.limits[0].limit_bytes)
    text, sheet = two_limits(_with_highest_traffic(most, cluster))
    if others := ", ".join(member.name for member in limited if member is not most):
        text += (
            f" Give {others} the same limit, because client load and leadership can "
            "move to any member."
        )
    yield Paragraph(f"On {most.name}: {text} {diagnose_again(most.diagnosis)}".strip())
    yield sheet


def _with_highest_traffic(
    member: MemberReport, cluster: Sequence[MemberReport]
) -> Diagnosis:
    """Return a member's diagnosis, adjusted to the cluster's heaviest traffic.

    Its `same_traffic_limit`, the memory limit needed if the present traffic continues,
    is replaced by the highest of any member.
    """
    limits = [m.diagnosis.same_traffic_limit for m in cluster if m.diagnosis.limits]
    highest = max(filter(None, limits), key=lambda n: n.limit_bytes, default=None)
    return replace(member.diagnosis, same_traffic_limit=highest)


def member_notes(
    members: Sequence[MemberReport], *, summaries: bool = True, keys: bool = True
) -> Iterator[str]:
    """Yield each distinct note once, naming its members unless all members have it.

    Args:
        summaries: include the text that summarizes each member's memory timeline.
        keys: include the notes that mention specific etcd keys.
    """
    names: dict[str, list[str]] = {}
    for member in members:
        summary = member.diagnosis.timeline.summary if summaries else ""
        omitted = ("", *(() if keys else member.diagnosis.key_notes))
        own = member.diagnosis.notes
        notes = [note for note in (summary, *own) if note not in omitted]
        notes += filter(None, [not_checked(member.diagnosis)])
        for note in notes:
            names.setdefault(note, []).append(member.name)
    for note, found in names.items():
        yield note if len(found) == len(members) else f"{note} [{', '.join(found)}]"
