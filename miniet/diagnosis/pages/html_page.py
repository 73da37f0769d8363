"""Build the page of a diagnosis of one or several members."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from miniet.common.units import counted, utc
from miniet.diagnosis.doctor.finding import Confidence, Finding, Severity
from miniet.diagnosis.doctor.timeline import EventKind
from miniet.diagnosis.pages import cluster_page as cluster
from miniet.diagnosis.pages.cluster_page import FindingGroup, MemberReport
from miniet.diagnosis.pages.doctor_page import finding_blocks, limit_blocks
from miniet.diagnosis.pages.ledger import container_blocks, stack_of
from miniet.diagnosis.pages.prefixes import keys_page
from miniet.report.document import Block, Heading, Paragraph
from miniet.report.html.page import Badge, Card, Page, Symbol
from miniet.report.palette import PARTS
from miniet.report.series import Event, Point, Track

_SEVERITIES = {
    Severity.STOPPED: Badge("Outage", "critical"),
    Severity.SOON: Badge("At risk", "critical"),
    Severity.COSTS: Badge("Warning", "warning"),
    Severity.PASSES: Badge("Transient"),
}
_SYMBOLS: dict[str, Symbol] = {
    EventKind.OOM_KILL: Symbol("OOM kill", "✕", 2),
    EventKind.ALARM: Symbol("Alarm", "!", 2),
    EventKind.SPIKE: Symbol("Spike", "▲", 1),
    EventKind.RESTART: Symbol("Restart", "↻", 1),
    EventKind.DEFRAGMENTATION: Symbol("Defragmentation", "◆", 1),
    EventKind.COMPACTION: Symbol("Compaction", "▾", 0),
    EventKind.RAFT_SNAPSHOT: Symbol("Raft snapshot", "◦", 0),
    EventKind.GAP: Symbol("No data", "", 0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Age:
    """The age of a member's last reading, on a live page."""

    key: str
    """A stable member ID for the browser; list positions change with the membership."""
    name: str
    age_s: float | None
    """None if the member was never read."""
    is_stale: bool
    reason: str = ""
    """The reason that there is no current reading, if known."""


class StaleReport(MemberReport):
    """The last reading of a member that no longer responds."""

    @property
    def name(self) -> str:
        """The member's name, with "(stale)" appended."""
        return f"{super().name} (stale)"

    @property
    def role(self) -> str:
        """Always `unknown`, because leadership may have changed since the reading."""
        return "unknown"


def diagnosis_page(members: Sequence[MemberReport], ages: Sequence[Age] = ()) -> Page:
    """Return the page, with a memory timeline for each member in the given order.

    The verdict uses only current readings. Findings that appear only in stale readings
    are listed last.
    """
    current = [each for each in members if not isinstance(each, StaleReport)]
    groups = cluster.group_findings(current)
    kinds = {group[0][1].kind for group in groups}
    past = [g for g in cluster.group_findings(members) if g[0][1].kind not in kinds]
    newest = max(members, key=lambda member: member.diagnosis.time_s)
    main = groups[0][0][0] if groups else next(iter(current), newest)
    capture, is_cluster = main.evidence.capture, max(len(members), len(ages)) > 1
    missing = ", ".join(age.name for age in ages if age.is_stale)
    if missing and not groups:
        status = Badge("State unknown", "warning")
        headline = f"No current reading of {missing}."
        if current:
            headline += f" No findings on {', '.join(m.name for m in current)}."
    else:
        status = _status([group[0][1] for group in groups])
        headline = cluster.cluster_verdict(current, groups)
    return Page(
        headline=headline,
        status=status,
        about=(
            ", ".join(dict.fromkeys(m.evidence.capture.product for m in members)),
            counted(len(ages or members), "member") if is_cluster else main.where,
            utc(capture.time_s) if capture.time_s else "",
        ),
        summary=[*map(Paragraph, cluster.differences(current))]
        if is_cluster
        else [b for m in current for b in container_blocks(m.diagnosis.ledger)],
        tracks=[*map(_track, members)],
        layers=PARTS.values(),
        symbols=_SYMBOLS,
        first_track=members.index(main),
        cards_title="Findings",
        cards=[_card(group, is_cluster=is_cluster) for group in (*groups, *past)],
        details=list(_details(members)),
    )


def _track(member: MemberReport) -> Track:
    timeline = member.diagnosis.timeline
    incidents = (EventKind.OOM_KILL, EventKind.SPIKE)
    return Track(
        member.name,
        [Point(point.time_s, stack_of(point.ledger)) for point in timeline.points],
        summary=timeline.summary,
        events=[Event(e.kind, e.time_s, e.text, e.end_s) for e in timeline.events],
        opens_at_peak=any(event.kind in incidents for event in timeline.events),
    )


def _status(findings: Sequence[Finding]) -> Badge:
    if not findings:
        return Badge("No findings", "good")
    tone = _SEVERITIES[findings[0].severity].tone
    return Badge(counted(len(findings), "finding"), tone)


def _card(group: FindingGroup, *, is_cluster: bool) -> Card:
    member, finding = group[0]
    badges = [_SEVERITIES[finding.severity]]
    if isinstance(member, StaleReport):
        badges.insert(0, Badge("Stale", "warning"))
    if finding.confidence is not Confidence.CERTAIN:
        badges.append(Badge(finding.confidence.capitalize()))
    where = [cluster.found_on(group)] if is_cluster else []
    return Card(
        finding.title,
        badges,
        [*where, *finding_blocks(finding, member.evidence.capture)],
    )


def _details(members: Sequence[MemberReport]) -> Iterator[Block]:
    if len(members) > 1:
        yield Heading("Members")
        yield cluster.members_sheet(members)
        yield from cluster.shared_limit(members)
    else:
        yield from limit_blocks(members[0].evidence.capture, members[0].diagnosis)
    for group in cluster.clusters_of(members):
        yield from _prefixes(group, is_named=len(members) > 1)
    # Omit the notes that the page shows elsewhere: the timeline's summary and the
    # largest keys.
    if notes := list(cluster.member_notes(members, summaries=False, keys=False)):
        yield Heading("Notes")
        yield from map(Paragraph, notes)


def _prefixes(members: Sequence[MemberReport], *, is_named: bool) -> Iterator[Block]:
    """Yield one member's largest prefixes; all members store the same keys."""
    for member in sorted(members, key=lambda each: isinstance(each, StaleReport)):
        if keys := member.evidence.keys:
            title = "Largest prefixes" + (f" on {member.name}" if is_named else "")
            page = keys_page(keys.prefixes, member.evidence.capture, title, keys=keys)
            yield from (Heading(title), *page.blocks)
            return
