"""Rules about what stops a cluster: alarms, no leader, members that do not answer."""

from collections.abc import Sequence

from miniet.doctor.case import Case
from miniet.doctor.finding import Finding, Severity, Step, by_hand, run, start_with
from miniet.doctor.remedies import larger_quota, make_room
from miniet.memory.health import Alarm, Member
from miniet.units import counted, number, size

BEHIND_ENTRIES = 5_000
"""Entries that the leader's log keeps for followers. If a follower is further behind,
the leader sends it the whole database."""


def no_space(case: Case) -> Finding | None:
    """Find a NOSPACE alarm: the backend has reached its quota, and writes are refused.

    Compaction and defragmentation make room, but only `alarm disarm` ends the alarm.
    """
    raised = _raised(case, "NOSPACE")
    if not raised:
        return None
    counts = case.counts
    knows_quota = case.is_running and "quota-backend-bytes" in case.capture.flags
    larger = larger_quota(case) if knows_quota else None
    steps = larger or make_room(case)
    if not case.is_running:
        steps.insert(0, start_with(f"--quota-backend-bytes={_room(case)}"))
    return Finding(
        kind="no-space",
        severity=Severity.STOPPED,
        title="It refuses every write: the backend has reached its quota",
        evidence=(
            f"Alarm NOSPACE, raised by {_names(case, raised)}; the backend's file has "
            f"{size(counts.backend_size_bytes)}, "
            f"{size(counts.backend_in_use_bytes)} in use.",
        ),
        steps=[*steps, run(case.ctl("alarm", "disarm"))],
        price=(
            "Older revisions can no longer be read or watched from, and each member "
            "answers nothing while it is defragmented. If the alarm comes back, living "
            "keys fill the quota: start with a larger --quota-backend-bytes."
            if not larger
            else "Living keys fill the quota: compaction would not make room enough. "
            "Every member needs the flag. A larger file is a larger map."
        ),
    )


def corrupt(case: Case) -> Finding | None:
    """Find a CORRUPT alarm: a member's data differ, which stops the whole cluster."""
    raised = _raised(case, "CORRUPT")
    if not raised:
        return None
    members = {member.member_id: member for member in case.health.members}
    steps: list[Step] = []
    if len(members) > 1:
        for alarm in raised:
            member = members.get(alarm.member_id)
            steps += _replace(case, member) if member else _find_and_replace(case)
    else:
        steps.append(by_hand("Restore the data from a snapshot that is older."))
    return Finding(
        kind="corrupt",
        severity=Severity.STOPPED,
        title="It refuses every request: the members' data differ",
        evidence=(f"Alarm CORRUPT, raised for {_names(case, raised)}.",),
        steps=[*steps, run(case.ctl("alarm", "disarm"))],
        price=(
            "The others send the replaced member their whole database. Before, "
            f"{case.ctl('endpoint', 'hashkv', '--cluster')} shows who differs."
        ),
    )


def no_leader(case: Case) -> Finding | None:
    """Find a cluster without a leader: it takes no writes, only serializable reads."""
    if case.health.has_leader is not False:
        return None
    away = _away(case.health.members)
    return Finding(
        kind="no-leader",
        severity=Severity.STOPPED,
        title="The cluster has no leader: it takes no writes",
        evidence=(
            f"{counted(len(away), 'member')} of {len(case.health.members)} "
            f"{'does' if len(away) == 1 else 'do'} not answer"
            f"{': ' if away else ''}{_list(away)}.",
        ),
        steps=[_start(member) for member in away]
        or [run(case.ctl("endpoint", "status", "--cluster", "-w", "table"))],
        price=(
            "A majority of the members must run and reach each other; then they elect "
            "a leader within seconds."
        ),
    )


def members_away(case: Case) -> Finding | None:
    """Find members that do not answer: one more failure may stop the cluster."""
    away = _away(case.health.members)
    if not away or case.health.has_leader is False:
        return None
    voters = [member for member in case.health.members if not member.is_learner]
    running = sum(member.applied_index is not None for member in voters)
    spare = running - (len(voters) // 2 + 1)
    return Finding(
        kind="members-away",
        severity=Severity.SOON,
        title=f"{counted(len(away), 'member')} of the cluster cannot be reached",
        evidence=(
            f"{_list(away)} {'does' if len(away) == 1 else 'do'} not answer. "
            f"{counted(max(0, spare), 'further failure')} can be borne.",
        ),
        steps=[_start(member) for member in away],
        price=(
            "A member that was away for long is sent the whole database. One that "
            "never comes back should be removed, so that it no longer counts."
        ),
    )


def member_behind(case: Case) -> Finding | None:
    """Find a follower so far behind that the leader sends it the whole database."""
    applied = [
        (member.applied_index, member)
        for member in case.health.members
        if member.applied_index is not None
    ]
    if len(applied) < 2:
        return None
    newest = max(index for index, _ in applied)
    lag, member = max(
        ((newest - index, member) for index, member in applied),
        key=lambda pair: pair[0],
    )
    if lag <= BEHIND_ENTRIES:
        return None
    return Finding(
        kind="member-behind",
        severity=Severity.SOON,
        title=f"{member.name} is {number(lag)} entries behind",
        evidence=(
            f"It has applied {number(newest - lag)} of {number(newest)}. The leader "
            f"keeps the last {number(BEHIND_ENTRIES)} for it; beyond that it sends "
            "its whole database.",
        ),
        steps=[
            by_hand(f"Look at the disk and the network of {member.name}."),
            run(case.ctl("endpoint", "status", "--cluster", "-w", "table")),
        ],
        price="Shows whether it catches up: its raft applied index comes nearer.",
    )


def _room(case: Case) -> int:
    """Return a quota large enough to start the server and make its backend smaller."""
    return max(4 << 30, 2 * case.counts.backend_size_bytes)


def _raised(case: Case, kind: str) -> list[Alarm]:
    return [alarm for alarm in case.health.alarms if alarm.kind == kind]


def _names(case: Case, alarms: Sequence[Alarm]) -> str:
    names = {member.member_id: member.name for member in case.health.members}
    return " and ".join(
        names.get(alarm.member_id) or f"member {alarm.member_id:x}" for alarm in alarms
    )


def _find_and_replace(case: Case) -> list[Step]:
    """Say what to do if the alarm names no member, as that of etcd 3.4 and 3.5."""
    return [
        run(case.ctl("endpoint", "hashkv", "--cluster")),
        by_hand(
            "Stop the member whose hash differs and move its data directory away. Then "
            "remove the member, add it again, and start it."
        ),
    ]


def _replace(case: Case, member: Member) -> list[Step]:
    name = member.name or f"{member.member_id:x}"
    urls = ",".join(member.peer_urls)
    return [
        by_hand(f"Stop {name} and move its data directory away."),
        run(case.ctl("member", "remove", f"{member.member_id:x}")),
        run(case.ctl("member", "add", f"{name}", f"--peer-urls={urls}")),
        by_hand(f"Start {name} with what that command prints."),
    ]


def _away(members: Sequence[Member]) -> list[Member]:
    return [member for member in members if member.applied_index is None]


def _start(member: Member) -> Step:
    where = f" ({member.endpoint})" if member.endpoint else ""
    return by_hand(f"Start {member.name or f'member {member.member_id:x}'}{where}.")


def _list(members: Sequence[Member]) -> str:
    return ", ".join(member.name or f"{member.member_id:x}" for member in members)
