"""Groups partial evidence (parts) by the member that it describes.

Parts that share an ID, name, pod or address are linked. Parts that conflict in one of
these are never merged.

A part without a link, such as a heap profile or a kernel log, is assigned to the only
member that it can belong to, or else to the member whose files are nearest. A note
records that assumption. If several members remain, the part is reported as skipped, or
raises an error if the user passed that file.

For example, a folder with these five files gives the members m1 and m2:

    file          identifies        result
    a/etcd.log    name m1, ID a1    m1
    b/etcd.log    name m2, ID a2    m2
    metrics.txt   ID a2             m2, linked by the ID
    a/heap.txt    nothing           m1, whose log is nearest; with a note
    heap.txt      nothing           skipped, because m1 and m2 are equally near
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from os.path import dirname

from miniet.diagnosis.evidence.errors import EvidenceError, LimitError
from miniet.diagnosis.evidence.identity import (
    Group,
    any_differ,
    differ,
    excludes,
    is_linked,
    is_other_cluster,
    is_same_node,
    kind_of,
    marks_of,
    nearness,
    source_of,
    vagueness,
)
from miniet.diagnosis.evidence.logfiles.events import ALARM_EVENTS
from miniet.diagnosis.evidence.model import Evidence, Kind

PARTS_MAX = 1000


def group_by_member(
    parts: Sequence[Evidence], named: Collection[str]
) -> list[list[Evidence]]:
    """Return the parts of each member.

    A source that lists a whole cluster, such as a status table, only adds rows to the
    members that other sources describe. If there are no other sources, each row becomes
    a member.

    Args:
        named: the sources that the user passed, as opposed to those found in a folder
            or an archive.
    Raises:
        EvidenceError: a named source could belong to several members.
    """
    if len(parts) > PARTS_MAX:
        raise LimitError(
            f"{source_of(parts[-1])}: more than {PARTS_MAX:,} scrapes, captures or "
            "other items in total; pass only the relevant period"
        )
    by_source: dict[str, Group] = defaultdict(list)
    for part in parts:
        if kind_of(part) not in (Kind.NODE_LOG, Kind.ALARMS):
            by_source[source_of(part)].append(part)
    listings = [own for own in by_source.values() if _is_listing(own)]
    singles = [p for own in by_source.values() if not _is_listing(own) for p in own]
    if not singles:
        singles, listings = [row for rows in listings for row in rows], []
    members = _Members(named)
    members.place_all(_linked([_with_rows([part], listings) for part in singles]))
    members.add_rows(listings)
    members.place_all([[part] for part in parts if kind_of(part) is Kind.NODE_LOG])
    for part in parts:
        if kind_of(part) is Kind.ALARMS:
            members.add_to_cluster(part)
    return [
        [first.with_notes(*members.notes), *others] for first, *others in members.groups
    ]


def describe(evidence: Evidence) -> str:
    """Name a member and its first source, for an error message."""
    who = evidence.identity
    member = f"{who.member_id:x}" if who.member_id else ""
    details = filter(None, (who.name or who.instance or who.pod, member, who.version))
    return f"{source_of(evidence)} ({', '.join(details) or 'unnamed'})"


class _Members:
    """Assigns groups of partial evidence to members, and notes those that it skips."""

    def __init__(self, named: Collection[str]) -> None:
        self.groups: list[Group] = []
        self.notes: list[str] = []
        self._named = named

    def place_all(self, groups: list[Group]) -> None:
        """Place groups that share no identifier, the best-identified first."""
        # Among equally well-identified groups, start with one that describes the etcd
        # process, such as the collector script's `host.txt`. The other files in that
        # file's folder can then join the same member.
        waiting = sorted(
            groups, key=lambda each: (vagueness(each), not _has_process(each))
        )
        rivals = [group for group in waiting if marks_of(group)]
        for group in waiting:
            rivals = [each for each in rivals if each is not group]
            self._place(group, [each for each in rivals if excludes(group, each)])

    def _place(self, group: Group, rivals: list[Group]) -> None:
        """Merge `group` into the likeliest member, make it a new one, or skip it.

        Args:
            rivals: evidence that is not assigned yet, and that describes a different
                member than `group` does. If a rival fits the likeliest member at least
                as well as `group` does, `group` is not merged.
        """
        ranks = [
            (nearness(group, member), member)
            for member in self.groups
            if not excludes(group, member)
        ]
        best = max((rank for rank, _ in ranks), default=())
        nearest = [member for rank, member in ranks if rank == best]
        if len(nearest) > 1 and self._is_named(group):
            raise EvidenceError(
                f"{source_of(group[0])} could belong to {describe(nearest[0][0])} or "
                f"to {describe(nearest[1][0])}; put each member's files in their own "
                "folder"
            )
        if len(nearest) == 1 and not any(
            nearness(rival, nearest[0]) >= best and not excludes(rival, nearest[0])
            for rival in rivals
        ):
            _join(nearest[0], group)
        elif self._is_member(group, is_ambiguous=bool(nearest)):
            self.groups.append(group)
        else:
            self._skip(group, "it could not be matched to one member")

    def _is_member(self, group: Group, *, is_ambiguous: bool) -> bool:
        """Return whether `group`, which matches no known member, is a new member."""
        if kind_of(group[0]) is Kind.NODE_LOG:
            return all(kind_of(member[0]) is Kind.NODE_LOG for member in self.groups)
        is_substantial = any(
            kind_of(part) is not Kind.SETTINGS or _outages(part) for part in group
        )
        if self._is_named(group) or (is_substantial and marks_of(group)):
            return True
        # Accept a group that has only settings if it names a member, or if no member is
        # known yet. Otherwise an old manifest, such as one for another etcd version,
        # would show up as an extra member.
        return not is_ambiguous and (
            is_substantial or bool(marks_of(group)) or not self.groups
        )

    def add_rows(self, listings: Sequence[Group]) -> None:
        """Add each member's rows from the sources that list a whole cluster."""
        for rows in listings:
            unused = rows
            for group in self.groups:
                group[:] = _with_rows(group, [rows])
                unused = [row for row in unused if not _holds(group, row)]
                if not any(_holds(group, row) for row in rows):
                    group[0] = group[0].with_notes(
                        f"Ignored {source_of(rows[0])}: none of its members could be "
                        f"matched to {source_of(group[0])}."
                    )
            for row in filter(_outages, unused):
                self._skip([row], "no other source describes that member")

    def add_to_cluster(self, part: Evidence) -> None:
        """Add an alarm list to all members of its cluster, since alarms affect all."""
        ids = {alarm.member_id for alarm in part.alarms}
        raisers = [g for g in self.groups if ids & {p.identity.member_id for p in g}]
        own = [
            group
            for group in self.groups
            if not is_other_cluster([part], group)
            and not (raisers and all(is_other_cluster(g, group) for g in raisers))
        ]
        for group in own:
            group.append(part)
        if not self.groups:
            self.groups.append([part])
        elif not own:
            self._skip([part], "it describes another cluster")

    def _skip(self, group: Group, reason: str) -> None:
        for part in group:
            outages = " and ".join(_outages(part))
            name = describe(part) if marks_of([part]) else source_of(part)
            self.notes.append(
                f"{name} shows {outages}, but {reason}."
                if outages
                else f"Skipped {name}: {reason}."
            )

    def _is_named(self, group: Group) -> bool:
        return source_of(group[0]) in self._named


def _join(member: Group, group: Group) -> None:
    sources = set(map(source_of, member))
    first, *others = (part for part in group if not _holds(member, part))
    # Decide whether the user needs a note that the merge is an assumption. The
    # collector script's output needs no note: the script saves each member's files in
    # one folder, next to `host.txt`.
    both = [*member, first]
    is_collected = _has_process(both) and (
        len({dirname(source_of(part)) for part in both}) == 1
    )
    if not (source_of(first) in sources or is_collected or is_same_node(group, member)):
        first = first.with_notes(
            f"Assumed that {source_of(first)} is from the same member as "
            f"{source_of(member[0])}."
        )
    member += [first, *others]


def _has_process(group: Group) -> bool:
    return any(kind_of(part) is Kind.PROCESS for part in group)


def _is_listing(parts: Sequence[Evidence]) -> bool:
    is_table = all(kind_of(part) in (Kind.STATUS, Kind.SETTINGS) for part in parts)
    return is_table and any(differ(parts[0], part) for part in parts[1:])


def _with_rows(group: Group, listings: Sequence[Group]) -> Group:
    """Return a member's evidence plus its rows from tables of the whole cluster.

    A row of such a table, as from `etcdctl endpoint status`, can link the member's ID
    to its address or pod.
    """
    for rows in listings:
        own = [row for row in rows if is_linked([row], group)]
        if own and not any(differ(own[0], row) for row in own[1:]):
            group = group + [row for row in own if not _holds(group, row)]
    return group


def _linked(groups: list[Group]) -> list[Group]:
    """Merge the groups that share an identifier, unless that causes a conflict."""
    merged: list[Group] = []
    for group in sorted(groups, key=vagueness):
        linked = [each for each in merged if is_linked(group, each)]
        if not linked or any(
            any_differ(a, b) for a in linked for b in linked if a is not b
        ):
            merged.append(group)
            continue
        first, *others = linked
        for other in (*others, group):
            first += [part for part in other if not _holds(first, part)]
        merged = [each for each in merged if not any(each is o for o in others)]
    return merged


def _holds(group: Group, part: Evidence) -> bool:
    return any(
        each.identity is part.identity and each.origins is part.origins
        for each in group
    )


def _outages(part: Evidence) -> list[str]:
    counts = part.log.event_counts if part.log else {}
    alarms = {alarm.kind for alarm in part.alarms}
    alarms |= {alarm for alarm, kind in ALARM_EVENTS.items() if kind in counts}
    is_killed = part.configuration.was_oom_killed or "oom" in counts
    return ["an OOM kill"] * is_killed + [f"a {kind} alarm" for kind in sorted(alarms)]
