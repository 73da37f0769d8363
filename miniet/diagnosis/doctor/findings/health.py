"""Rules about the cluster: diverged data, alarms, no leader, and missing members."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace

from miniet.common.units import counted, number, size
from miniet.diagnosis.doctor import remedies
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.finding import (
    Confidence,
    Finding,
    Severity,
    Step,
    by_hand,
    run,
)
from miniet.diagnosis.doctor.space import Filler, Space, steps_without_sizes
from miniet.diagnosis.doctor.thresholds import QUOTA_SHARE
from miniet.memory.health import Alarm, Member, RevisionSample
from miniet.releases import CATCHUP_ENTRIES

_SAFE_WHILE_CORRUPT = (
    "corrupt", "no-leader", "members-away", "member-behind", "no-response",
    "memory-limit", "oom-kill", "unexplained", "no-evidence",
)  # fmt: skip
"""Kinds of findings whose steps only read, or keep the members running."""
_SETTLE_FIRST = by_hand(
    "The fix is withheld while the data may be corrupt. Resolve that first, then run "
    "`miniet doctor` again."
)


def diverged(case: Case) -> Finding | None:
    """Find members whose revisions differ although they applied the same entries."""
    health = case.capture.health
    if health and any(alarm.kind == "CORRUPT" for alarm in health.alarms):
        return None  # `corrupt` compares the hashes
    conflicts = _conflicts(case)
    if not conflicts:
        return None
    title, confidence = "The members' data has diverged", Confidence.CERTAIN
    effect = "Clients get different data, depending on the member that they reach."
    steps = [
        _compare_hashes(case),
        by_hand(
            "Members with the same hash have the same data. Check against your "
            "application which data is correct, because a majority can be wrong."
        ),
        by_hand(
            "If the members with correct data are a majority, stop each other member, "
            "rename its data directory and run `etcdctl member remove` for it. Only "
            "when all of those are removed, add them again. Otherwise, restore the "
            "whole cluster from the correct data."
        ),
    ]
    if not all(behind.is_proven for _, behind in conflicts):
        title, confidence = "The members' data may differ", Confidence.POSSIBLE
        effect = "A status that was read during a write can also look like this."
        check = "Check the running cluster:"
        steps = [run(case.ctl.miniet("doctor", "--cluster"), precondition=check)]
    return Finding(
        kind="corrupt",
        severity=Severity.STOPPED,
        confidence=confidence,
        title=title,
        evidence=[*_describe(conflicts), effect],
        steps=steps,
        price="Until you know which data is correct, keep every data directory and "
        "earlier backup, and do not compact, defragment or restart a member.",
    )


def is_corrupt(findings: Sequence[Finding]) -> bool:
    """Return whether a finding reports that the members' data may differ."""
    return any(finding.kind == "corrupt" for finding in findings)


def unless_corrupt(findings: Sequence[Finding]) -> list[Finding]:
    """Withhold the other fixes while the members' data may differ.

    A backup could save the wrong data, a compaction or a defragmentation destroys the
    evidence, and after a restart the wrong member can lead and send its backend.
    """

    def withheld(finding: Finding) -> Finding:
        step = replace(_SETTLE_FIRST, warns_of_quota=finding.warns_of_quota)
        return replace(finding, steps=[step], price="", flags={})

    return [
        withheld(each)
        if is_corrupt(findings) and each.kind not in _SAFE_WHILE_CORRUPT
        else each
        for each in findings
    ]


def no_space(case: Case) -> Finding | None:
    """Find a NOSPACE alarm: a database has reached its quota, and writes are rejected.

    Compaction and defragmentation free space, but only `alarm disarm` ends the alarm.
    """
    raised = _raised(case, "NOSPACE")
    if not raised:
        return None
    alarm = f"The NOSPACE alarm was raised by {_names(case, raised)}"
    evidence, space = [f"{alarm}."], None
    try:
        space = Space.of(case)
    except NotKnownError:  # report the alarm even if the quota is unknown
        if case.knows("backend_size_bytes"):
            space = Space.at_unknown_quota(case)
    if space:
        sizes, *details = space.describe()
        evidence = [f"{alarm}; {sizes[0].lower()}{sizes[1:]}", *details]
    # Logs and metrics do not prove that the alarm is still active: a log may end before
    # the disarm, and etcd's metric can stay above 0 after it.
    is_stated = remedies.knows_alarms(case) or case.evidence.alarms
    if not is_stated:
        evidence.append("The sources do not show whether the alarm was cleared.")
    is_sure = is_stated or space is None or space.filler is not Filler.NOTHING
    steps, price = _free_space(case, raised, space)
    return Finding(
        kind="no-space",
        severity=Severity.STOPPED,
        confidence=Confidence.CERTAIN if is_sure else Confidence.POSSIBLE,
        title="The cluster rejects writes: a backend reached its quota"
        if is_sure
        else "An earlier NOSPACE alarm may still block writes",
        # Operators read this during an outage. If the doubt about the alarm does not
        # fit, nothing is lost: the steps then list the alarms before they clear one.
        evidence=evidence[:3],
        steps=steps,
        price=price,
    )


def corrupt(case: Case) -> Finding | None:
    """Find a CORRUPT alarm, and the members whose data differs from the majority's.

    The alarm does not identify the corrupt member, because a corrupt leader blames its
    followers.
    """
    raised = _raised(case, "CORRUPT")
    if not raised:
        return None
    evidence = [f"The CORRUPT alarm names {_names(case, raised)}."]
    evidence += [
        f"{member.label} has hash {found.value} at revision {found.revision}."
        for member in case.health.members
        if (found := member.data_hash)
    ]
    majority = _agreeing_majority(case, raised)
    minority = [member for member in case.health.voters if member not in majority]
    if not majority:
        evidence.append(_why_undecided(case))
        steps, price = (
            _investigate(case),
            (
                "Keep every member's data directory until you know which data is "
                "correct."
            ),
        )
    elif minority:
        evidence.append(f"The data of {_list(minority)} differs from the majority's.")
        steps = remedies.replace_members(case, minority, majority[0])
        when = f"When {remedies.ALL_SERVE}:"
        steps += remedies.disarm(case, when, through=majority[0])
        price = "The leader sends its whole backend to each replaced member."
    else:
        evidence.append("All members now hold the same keys and values.")
        steps = [*remedies.backup(case), *remedies.disarm(case)]
        price = "If the alarm returns, the leader's log shows which check failed."
    if _raised(case, "NOSPACE"):
        price += (
            " Do not run `etcdctl alarm disarm` just to end NOSPACE: it also clears "
            "the CORRUPT alarm."
        )
    return Finding(
        kind="corrupt",
        severity=Severity.STOPPED,
        title="The cluster rejects requests: a corruption check failed",
        evidence=evidence,
        steps=steps,
        price=price,
    )


def no_leader(case: Case) -> Finding | None:
    """Find a member without a leader: it serves only serializable reads."""
    if case.health.has_leader is not False:
        return None
    voters = case.health.voters
    missing = _silent(voters)
    evidence = [
        (
            "The cluster has lost quorum or is electing a leader, or this member is "
            "partitioned from the other members."
        )
    ]
    if missing:
        evidence.append(f"Of {len(voters)} members, {_list(missing)} did not respond.")
    check = (
        "Check that the other members are running and that their peer ports are "
        "reachable."
    )
    return Finding(
        kind="no-leader",
        severity=Severity.STOPPED,
        title="The member has no leader and rejects writes",
        evidence=evidence,
        steps=[_start(member) for member in missing] or [by_hand(check)],
        price=(
            "Once a majority of the members is connected, the cluster elects a "
            "leader within seconds."
        ),
    )


def members_away(case: Case) -> Finding | None:
    """Find members that did not respond: each is down, or its state is unknown.

    An open peer connection does not prove that a member is up, because it stays open
    while the process hangs.
    """
    health = case.health
    if health.has_leader is False:
        return None
    if not health.members and case.facts.has_peers:
        raise NotKnownError("the member list")
    silent = _silent(health.members)
    down = [member for member in silent if member.is_down]
    unknown = [member for member in _silent(health.voters) if member not in down]
    quorum = len(health.voters) // 2 + 1
    spare = sum(member not in silent for member in health.voters) - quorum
    # The cluster has a leader, so a quorum is running. If fewer than a quorum
    # responded, some running members are unreachable from this host. A missing response
    # then proves nothing, so report only the members that are known to be down.
    suspects = down if spare < 0 else down + unknown
    if unknown and not suspects:
        raise NotKnownError(f"the status of {_list(unknown)}")
    if not suspects:
        return None
    title = f"{_list(down)} {'are' if down[1:] else 'is'} down or cut off"
    evidence = [
        f"Neither this host nor the examined member can reach {_list(down)}."
    ] * bool(down)
    if unknown:
        title = title if down else f"{_list(unknown)} did not respond"
        evidence.append(
            f"The state of {_list(unknown)} is unknown: a member that hangs looks the "
            "same as one that this host cannot reach."
        )
    if all(member.is_learner for member in suspects):
        evidence.append("A learner does not vote, so quorum is not affected.")
    elif spare > 0:
        evidence.append(
            f"The cluster tolerates {counted(spare, 'more member failure')}."
        )
    else:
        evidence.append(
            f"One more member failure {'may lose' if unknown else 'loses'} quorum."
        )
    return Finding(
        kind="members-away",
        severity=Severity.SOON,
        title=f"Member{'s' * (len(down or unknown) > 1)} {title}",
        evidence=evidence,
        steps=[step for member in suspects for step in _recover(case, member)],
        price="After a long outage, the leader sends a member its whole backend.",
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
    oldest, member = min(applied, key=lambda pair: pair[0])
    if newest - oldest <= CATCHUP_ENTRIES:
        return None
    return Finding(
        kind="member-behind",
        severity=Severity.SOON,
        title=f"{member.label} is {number(newest - oldest)} entries behind",
        evidence=(
            f"{member.label} has applied {number(oldest)} of {number(newest)} raft "
            "entries. By default, the leader may send its whole backend to a "
            f"follower that is more than {number(CATCHUP_ENTRIES)} entries behind.",
        ),
        steps=[
            by_hand(f"Check the disk latency and the network of {member.label}."),
            run(case.ctl("endpoint", "status", "--cluster", "--write-out=table")),
        ],
        price="Repeat the command to see whether the member catches up.",
    )


def _conflicts(case: Case) -> list[tuple[RevisionSample, RevisionSample]]:
    """Return a sample that is ahead and one that is behind, for each diverged pair."""
    members = case.capture.health.members if case.capture.health else ()
    samples = case.evidence.revisions or [s for m in members for s in m.revisions]
    pairs = [(a, b) for a in samples for b in samples if a.is_ahead_of(b)]
    # The last pair of two members wins: the one whose raft indexes are closest.
    pairs.sort(key=lambda pair: -abs(pair[0].last_index - pair[1].first_index))
    closest = {
        (ahead.member, behind.member): (ahead, behind) for ahead, behind in pairs
    }
    return [closest[names] for names in sorted(closest)]


def _describe(conflicts: Sequence[tuple[RevisionSample, RevisionSample]]) -> list[str]:
    names: dict[str, list[str]] = {}
    for ahead, behind in conflicts:
        text = (
            f"had reached revision {number(ahead.revision)} at raft index "
            f"{number(ahead.last_index)}, but {behind.member} only "
            f"{number(behind.revision)}"
        )
        if ahead.last_index != behind.first_index:
            text += f" at index {number(behind.first_index)}"
        names.setdefault(text, []).append(ahead.member)
    return [
        f"Member{'s' * (len(each) > 1)} {', '.join(each)} {text}."
        for text, each in names.items()
    ]


def _compare_hashes(case: Case) -> Step:
    """Return the step that hashes the voters' data. A learner rejects the request."""
    pause = "Pause the clients that write, then"
    voters = case.capture.health.voters if case.capture.health else []
    endpoints = [remedies.endpoint_of(case, member) for member in voters]
    if not (endpoints and all(endpoints)):
        return by_hand(f"{pause} run `etcdctl endpoint hashkv` on each voting member.")
    ctl = case.ctl.at(",".join(endpoints))
    hashes = ctl("endpoint", "hashkv", remedies.timeout_flag(case))
    return run(hashes, precondition=f"{pause} compare the hashes:")


def _free_space(
    case: Case, raised: Sequence[Alarm], space: Space | None
) -> tuple[list[Step], str]:
    """Return the steps that end a NOSPACE alarm, and a closing remark."""
    present = {member.member_id for member in case.health.members}
    is_listed = any(member.peer_urls for member in case.health.members)
    if is_listed and not any(alarm.member_id in {0, *present} for alarm in raised):
        return remedies.disarm(case), (
            "The member that raised the alarm has left the cluster, but the alarm "
            "remains."
        )
    when = "When all members have room," if case.facts.has_peers else "Then"
    if space and space.filler is Filler.NOTHING:
        when = "There is room, so just"
        if not space.has_all_members:
            when = (
                "This backend has room. Run `miniet doctor` on each other member, and "
                "follow the steps for one that is full. If all have room,"
            )
    clear = remedies.clear_no_space(case, when)
    if space is None:
        return steps_without_sizes(case, clear), ""
    steps = space.steps(clear)
    is_own = {alarm.member_id for alarm in raised} == {case.health.member_id}
    if not space.knows_quota and (is_own or not case.facts.has_peers):
        enough = size(space.fullest.size_bytes / QUOTA_SHARE)
        shortcut = (
            f"If the quota is above {enough} by now, only clear the alarm, with the "
            "server running."
        )
        steps.insert(0, by_hand(shortcut))
    return steps, ""


def _agreeing_majority(case: Case, raised: Sequence[Alarm]) -> list[Member]:
    """Return the majority of voters with equal data hashes; empty if unproven.

    Every voter needs a hash, because an unchecked voter could become leader and send
    its data to the replaced member.
    """
    voters = case.health.voters
    named = {alarm.member_id for alarm in raised}
    relevant = [*voters, *(m for m in case.health.members if m.member_id in named)]
    if len(voters) < 2 or not all(member.data_hash for member in relevant):
        return []
    [(common, count)] = Counter(member.data_hash for member in voters).most_common(1)
    if 2 * count <= len(voters):
        return []
    majority = [member for member in voters if member.data_hash == common]
    majority.sort(key=lambda member: not remedies.endpoint_of(case, member))
    return majority if remedies.endpoint_of(case, majority[0]) else []


def _why_undecided(case: Case) -> str:
    unchecked = [member for member in case.health.members if not member.data_hash]
    if unchecked:
        return (
            f"No data hash is available for {_list(unchecked)}, so miniet cannot "
            "determine which member is corrupt."
        )
    return (
        "No majority of reachable members has the same data hash, so miniet cannot "
        "determine which data is correct."
    )


def _investigate(case: Case) -> list[Step]:
    """Return read-only steps, for when the corrupt member is unknown."""
    backups = [
        step
        for member in case.health.voters
        if remedies.endpoint_of(case, member)
        for step in remedies.backup(case, member)
    ]
    return [
        *(backups or remedies.backup(case)),
        run(case.ctl("endpoint", "hashkv", "--cluster", remedies.timeout_flag(case))),
        by_hand(
            "If hashes are missing, run `miniet doctor` again from a host that "
            "reaches every member, as an etcd user with the root role. If no "
            "majority has the same hash, compare the backups with your application's "
            "data."
        ),
    ]


def _raised(case: Case, kind: str) -> list[Alarm]:
    if not (case.health.alarms or remedies.knows_alarms(case)):
        raise NotKnownError("the output of `etcdctl endpoint status`")
    return [alarm for alarm in case.health.alarms if alarm.kind == kind]


def _names(case: Case, alarms: Sequence[Alarm]) -> str:
    named = (member for member in case.health.members if member.name)
    names = {member.member_id: f"member {member.name}" for member in named}
    names[0] = "an unidentified member"
    return " and ".join(
        names.get(alarm.member_id) or f"member {alarm.member_id:x}" for alarm in alarms
    )


def _silent(members: Sequence[Member]) -> list[Member]:
    return [member for member in members if member.is_silent]


def _recover(case: Case, member: Member) -> list[Step]:
    if not member.is_learner:
        return [_start(member)]
    state = "is down or cut off" if member.name else "was added but never started"
    check = (
        f"Learner {member.label} ({', '.join(member.peer_urls)}) {state}. Start it, or "
        "remove it if it is not needed:"
    )
    return remedies.remove_member(case, member, precondition=check)


def _start(member: Member) -> Step:
    where = f" ({member.endpoint})" if member.endpoint else ""
    if not member.name:
        return by_hand(
            f"Start {member.label} ({', '.join(member.peer_urls)}), which was added "
            "but never started, with the settings that `member add` printed."
        )
    if member.is_down:
        return by_hand(f"Start {member.label}{where}, or restore its network.")
    return by_hand(
        f"On the host of {member.label}{where}, check whether etcd responds. Restart "
        "it only if it does not."
    )


def _list(members: Iterable[Member]) -> str:
    return ", ".join(member.label for member in members)
