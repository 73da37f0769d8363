"""Remedies: the steps that findings advise, in an order that is safe in production.

- A command addresses the examined endpoint, or an endpoint at which the intended
  member identified itself. An advertised URL alone is not trusted: from here,
  `localhost:2379` may be another cluster.
- A backup precedes every step that discards data.
- Members are defragmented and restarted one at a time, the leader last, and each must
  serve a read again before the next one stops. No step waits for a health check,
  because those fail while an alarm is active.
- No member is defragmented while a snapshot stream is open.
- A remedy starts or restarts each member at most once.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from miniet.common.commands import Etcdctl, command
from miniet.common.units import MIB, counted, duration, format_seconds
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import How, Step, by_hand, run, run_at_server
from miniet.diagnosis.doctor.retention import (
    SHORTEST_S,
    Retention,
    chosen_retention_s,
    fitting_retention,
    revision_count,
)
from miniet.diagnosis.doctor.setting_forms import Settings, setting_steps
from miniet.diagnosis.evidence.configuration import settings_of
from miniet.diagnosis.evidence.series import ALARM
from miniet.memory.capture import Source
from miniet.memory.health import Member
from miniet.probe.flags import lacks_compaction_mode

ALL_SERVE = "`etcdctl get any-key` succeeds on every member"
"""The condition to wait for between steps. This read needs a quorum, and works under
any alarm."""
_MEMORY_VOLUME = (
    "The data is on a volume in memory, which a new container or pod loses. Run "
    "`etcdctl snapshot save` first, and be ready to restore it."
)
_RETENTION = "auto-compaction-retention"
_SLOW_DISK_BYTES_PER_S = 2 * MIB
_TIMEOUT_MINUTES_MIN = 5


@dataclass(frozen=True)
class Change:
    """A change of settings with its introductory text, or only advice in `text`."""

    text: str
    settings: Settings = field(default_factory=dict)
    reason: str = ""
    """Why the history does not fit the quota, if it does not. It is printed in the
    finding's opening paragraph."""
    retention_s: float | None = None
    """The history retention in `settings`."""
    warning: Step | None = None
    """What else to do, because the change alone may not be enough."""


def backup(case: Case, member: Member | None = None) -> list[Step]:
    """Save a snapshot of `member`, by default of the examined one."""
    ctl = case.ctl.at(endpoint_of(case, member)) if member else case.ctl
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(case.capture.time_s))
    source = f"{member.member_id:x}" if member else "backup"
    return [
        run(
            ctl("snapshot", "save", f"etcd-{source}-{stamp}.db"),
            member=member.label if member else "",
            side_effect="The backup contains every key, including secrets.",
        )
    ]


def compact(case: Case) -> list[Step]:
    """Back up, then discard the history before the current revision."""
    if not case.knows("current_revision"):
        words = case.ctl("compact", "--physical", timeout_flag(case)).stages[0]
        compaction = (
            case.ctl("endpoint", "status", "--write-out=fields")
            | command("sed", "-n", 's/^"Revision" : //p')
            | command("xargs", *words)
        )
    elif (
        revision := case.counts.current_revision
    ) > case.capture.counts.compact_revision:
        compaction = case.ctl(
            "compact", "--physical", str(revision), timeout_flag(case)
        )
    else:
        return []
    effect = "Compacted revisions can no longer be read or watched."
    return [*backup(case), run(compaction, side_effect=effect)]


def regular_compaction(
    case: Case, fitting: Retention | None = None, *, has_filled: bool = False
) -> Change:
    """Return the change that keeps history short; it is empty if none is needed.

    Args:
        fitting: the retention that fits the quota; None if the quota is unknown.
        has_filled: whether the backend has reached its quota, or is close to it.
    """
    facts, floor = case.facts, duration(SHORTEST_S)
    fitting = fitting or fitting_retention(case, 0, 0, has_filled=has_filled)
    warning = fitting.warning(has_filled=has_filled)
    change = Change("", reason=fitting.forecast, warning=warning)
    value, chosen_s = format_seconds(fitting.seconds), chosen_retention_s(case)
    remedy = "write less or raise the quota" if has_filled else "write less"
    last_resort = "" if warning else f" If that is too much, {remedy}."
    if case.evidence.context.kubernetes:
        check = f"should compact every {floor}: check its --etcd-compaction-interval."
        text = "" if facts.compacts_regularly else f"kube-apiserver {check}"
    elif text := _why_flags(case, fitting.seconds):
        # Always set the mode. In revision mode, etcd would read the duration as a
        # huge number of revisions, and never compact.
        flags = {"auto-compaction-mode": "periodic", _RETENTION: value}
        change = replace(change, settings=flags, retention_s=fitting.seconds)
    elif count := revision_count(case):
        text = (
            f"etcd keeps {counted(count, 'revision')} of history. If they span over "
            f"{floor}, set {_RETENTION} to fewer revisions, but keep {floor}."
        ) + last_resort
    elif not chosen_s:
        sooner = f"If it spans over {floor}, compact sooner, but keep {floor}."
        text = f"History is compacted regularly. {sooner}{last_resort}"
    else:
        if fitting.is_measured and fitting.seconds < chosen_s:
            text = f" That may not fit the quota, so lower {_RETENTION} to {value}."
        elif chosen_s > SHORTEST_S:
            text = f" To keep less, lower {_RETENTION}, but keep at least {floor}."
        if text := text + last_resort:
            text = f"etcd keeps {duration(chosen_s)} of history.{text}"
    return replace(change, text=text)


def _why_flags(case: Case, seconds: float) -> str:
    """Return the text that introduces the compaction flags; "" if none are needed."""
    retention, chosen_s = case.facts.setting(_RETENTION), chosen_retention_s(case)
    if chosen_s and case.facts.setting("auto-compaction-mode") == "revision":
        return (
            f"In revision mode, etcd reads {_RETENTION}={retention} as billions of "
            "revisions and never compacts."
        )
    if chosen_s or revision_count(case) or case.facts.compacts_regularly:
        return ""
    why = f"From now on, let etcd discard revisions older than {duration(seconds)}."
    written = settings_of(case.evidence.configuration)
    if lacks_compaction_mode(written, case.release):
        return (
            f"etcd {case.release.line} ignores the retention in its config file, "
            f"because the file has no auto-compaction-mode. {why}"
        )
    is_off = retention.startswith("0")  # otherwise it is unknown, or cannot be parsed
    return why if is_off else f"{why} If a shorter retention is set, keep that."


def apply(case: Case, *changes: Change | None) -> list[Step]:
    """Return the steps that make all changes with a single restart at the end."""
    given = [change for change in changes if change]
    advice = [
        Step(How.BY_HAND, each.text, warns_of_quota=bool(each.reason))
        for each in given
        if each.text and not each.settings
    ]
    advice += [each.warning for each in given if each.warning]
    settings = {name: v for change in given for name, v in change.settings.items()}
    if not settings:
        return advice
    first, *others = change_settings(case, settings)
    sentences = [*(each.text for each in given if each.settings), first.precondition]
    others = [replace(step, precondition="Together with that:") for step in others]
    retention_s = next(filter(None, (each.retention_s for each in given)), None)
    first = replace(
        first,
        precondition=" ".join(sentences).strip(),
        retention_s=None if first.how is How.BY_HAND else retention_s,
        warns_of_quota=any(each.reason for each in given if each.settings),
    )
    return [*advice, first, *others]


def is_stopped(case: Case) -> bool:
    """Return whether the source is a data directory not known to be in use.

    The member may then have to be started before commands can reach it.
    """
    files = case.capture.files
    return case.capture.source is Source.DIRECTORY and not (files and files.is_in_use)


def start_with(case: Case, *changes: Change | None) -> list[Step]:
    """Return the steps that make each change, and then start the stopped member."""
    steps = [
        replace(step, side_effect="") for each in changes for step in apply(case, each)
    ]
    start = "Start the server if it is not running."
    if any(step.how is How.START_WITH for step in steps):
        start += " Otherwise, restart it to apply your changes."
        if order := _restart_order(case):
            start = (
                "Start all stopped members with these changes. Only then restart the "
                f"running members with them. {order}"
            )
    return [*steps, by_hand(start, restarts=True)]


def defragment(case: Case) -> list[Step]:
    """Return the steps to defragment: offline for a stopped etcd, otherwise online."""
    files = None if case.is_running else case.capture.files
    if files is None or not files.data_dir or files.is_in_use or case.is_miniet:
        return defragment_online(case)
    if files.damages:
        return [by_hand("Do not defragment damaged files; recover the member first.")]
    tool = "etcdctl" if case.release.minor < 5 else "etcdutl"
    step = run_at_server(
        command(tool, "defrag", f"--data-dir={files.data_dir}"),
        precondition=(
            "Keep the member stopped, and run this command as the owner of the data "
            "directory."
        ),
    )
    return [replace(step, defragments=True)]


def make_room(case: Case) -> list[Step]:
    """Back up, compact and defragment: shrink the database to its live keys."""
    return [*compact(case), *defragment_online(case)]


def change_settings(case: Case, settings: Settings) -> list[Step]:
    """Restart the members with new settings.

    Args:
        settings: by flag name (`snapshot-count`) or runtime variable (`GOGC`).
    """
    evidence = case.evidence
    *steps, last = _backup_first(
        case, setting_steps(evidence.configuration, settings, evidence.context)
    )
    if last.how is How.BY_HAND:
        return [*steps, last]
    restarting = _restart_order(case) or "Restart the server to apply the change."
    return [*steps, replace(last, side_effect=restarting)]


def restart(case: Case) -> list[Step]:
    """Restart the members with unchanged settings."""
    text = _restart_order(case) or "Restart the server."
    return _backup_first(case, [by_hand(text, restarts=True)])


def _backup_first(case: Case, steps: Sequence[Step]) -> list[Step]:
    """Add a backup warning to the first step if a restart can erase the data."""
    first, *others = steps
    if case.evidence.configuration.has_memory_volume:
        text = f"{_MEMORY_VOLUME} {first.precondition}".strip()
        first = replace(first, precondition=text)
    return [first, *others]


def lease_renewals(case: Case, *, of_keys: bool = False) -> list[Step]:
    """Return the step that rules out elections, if they may have kept leases alive.

    It precedes any step that blames a client for leases or for live keys.

    Args:
        of_keys: return nothing if no lease has keys.
    """
    facts = case.facts
    held = facts.counts.attached_key_count if of_keys else facts.counts.lease_count
    if not (facts.leader_change_count and held):
        return []
    seen = counted(facts.leader_change_count, "leader change")
    period = f"in the {duration(facts.uptime_s)} " if facts.uptime_s else ""
    fact = (
        f"The member has seen {seen} {period}since startup. A new leader renews every "
        "lease, so leases and their keys can outlive their TTL."
    )
    advice = (
        "If leaders change more often than the TTL, the clients may not be at fault. "
        "Then check the members' disk latency, network and restarts, let the leases "
        "expire, and run `miniet doctor` again."
    )
    return [Step(How.BY_HAND, advice, precondition=fact)]


def remove_member(case: Case, member: Member, *, precondition: str = "") -> list[Step]:
    """Remove a member from the cluster."""
    removal = case.ctl("member", "remove", f"{member.member_id:x}")
    return [run(removal, member=member.label, precondition=precondition)]


def replace_members(
    case: Case, members: Sequence[Member], healthy: Member
) -> list[Step]:
    """Give `members` a new copy of the data; all commands go to `healthy`.

    All of `members` are removed before any rejoins, so that none can become leader and
    replicate its own data.
    """
    ctl = case.ctl.at(endpoint_of(case, healthy))
    steps = backup(case, healthy)
    for member in members:
        steps += [
            by_hand(f"Stop {member.label} and rename its data directory."),
            run(
                ctl("member", "remove", f"{member.member_id:x}"),
                member=member.label,
                precondition=(
                    "Once the remaining members have a leader, remove the stopped "
                    "member:"
                ),
            ),
        ]
    for member in members:
        urls = f"--peer-urls={','.join(member.peer_urls)}"
        steps += [
            run(ctl("member", "add", urls, "--", member.label), member=member.label),
            by_hand(
                f"Start {member.label} with the settings that `etcdctl member add` "
                "printed."
            ),
        ]
    return steps


def disarm(
    case: Case, precondition: str = "", *, through: Member | None = None
) -> list[Step]:
    """Clear all alarms."""
    ctl = case.ctl.at(endpoint_of(case, through)) if through else case.ctl
    return [run(ctl("alarm", "disarm"), precondition=precondition)]


def knows_alarms(case: Case) -> bool:
    """Return whether a source lists all alarms. Scrapes and logs do not."""
    evidence, health = case.evidence, case.capture.health
    files = case.capture.files
    if (files and files.data_dir) or (health and health.members):
        return True
    # etcd 3.3's status has neither the applied index nor the alarms.
    if evidence.status:
        return evidence.status.applied_index is not None
    is_recorded = ALARM in case.facts.sample.series
    return is_recorded or not (evidence.metrics or evidence.log)


def clear_no_space(case: Case, when: str) -> list[Step]:
    """Return the steps that clear a NOSPACE alarm.

    `when` is the start of the first instruction, as in "<when> clear the alarm:".
    """
    if knows_alarms(case):
        return disarm(case, f"{when} clear the alarm:")
    return check_and_disarm(case, f"{when} list the alarms:")


def check_and_disarm(case: Case, precondition: str) -> list[Step]:
    """Clear a NOSPACE alarm when the current alarms are unknown."""
    return [
        run(case.ctl("alarm", "list"), precondition=precondition),
        *disarm(case, "If the list shows NOSPACE and no other alarm, clear it:"),
    ]


def endpoint_of(case: Case, member: Member) -> str:
    """Return an endpoint that is known to reach `member`; empty if there is none."""
    if not case.ctl.endpoint:
        # The evidence comes from saved files. From this host, its URLs may reach
        # another cluster.
        return ""
    is_examined = member.member_id == case.health.member_id
    return member.verified_endpoint or (case.ctl.endpoint if is_examined else "")


def defragment_online(case: Case) -> list[Step]:
    effect = (
        "A member blocks requests while it is defragmented, and needs disk space for "
        "a second copy of its data."
    )

    def step(ctl: Etcdctl, member: str = "") -> Step:
        words = ctl("defrag", timeout_flag(case))
        return replace(run(words, member=member, side_effect=effect), defragments=True)

    voters, check = _voters(case), _no_backup(case)
    endpoints = [endpoint_of(case, member) for member in voters]
    if _is_alone(case):
        steps = [step(case.ctl)]
    elif voters and all(endpoints):
        steps = []
        for member, endpoint in zip(voters, endpoints, strict=True):
            steps.append(step(case.ctl.at(endpoint), member.label))
            if member is not voters[-1]:
                steps.append(_caught_up(case, member))
    else:
        steps = [step(case.ctl)]
        check += (
            " Run this command with each member's endpoint, one at a time, "
            f"{_leader_last(case)}. Each time, first wait until {ALL_SERVE}."
        )
    return [replace(steps[0], precondition=check), *steps[1:]]


def _caught_up(case: Case, member: Member) -> Step:
    """Return a step that waits until `member` has a quorum and has caught up.

    The step is a linearizable read. `endpoint health` makes the same read, but also
    fails while an alarm is active.
    """
    ctl = case.ctl.at(endpoint_of(case, member))
    return run(
        ctl("get", "health", "--keys-only", timeout_flag(case)),
        member=member.label,
        side_effect="Each `get` waits until that member has caught up.",
    )


def _no_backup(case: Case) -> str:
    """Return the text that warns against defragmenting while a backup is running."""
    if count := case.facts.open_backup_count:
        first = (
            f"This member has {counted(count, 'open snapshot stream')}. Wait for that "
            "backup to end, or stop its client"
        )
    else:
        first = "Make sure that no backup or snapshot transfer is running"
    return f"{first}: a defragmentation would block the member until it ends."


def timeout_flag(case: Case) -> str:
    """Return a timeout that suffices to rewrite the database on a slow disk.

    With the default timeout of 5 s, etcdctl exits while the member keeps working. The
    next command would then block a second member.
    """
    minutes = case.capture.counts.backend_size_bytes // _SLOW_DISK_BYTES_PER_S // 60
    return f"--command-timeout={max(_TIMEOUT_MINUTES_MIN, minutes)}m"


def _restart_order(case: Case) -> str:
    if _is_alone(case) or (case.evidence.metrics and not case.facts.has_peers):
        return ""
    order = (
        f"Restart one member at a time, {_leader_last(case)}. Before each restart, "
        f"wait until {ALL_SERVE}."
    )
    if down := ", ".join(m.label for m in _voters(case) if m.is_down):
        order = f"Start {down} first, or a restart could lose quorum. {order}"
    if case.capture.health and case.capture.health.alarms:
        order += (
            " While an alarm is active, `endpoint health` and /health fail, so do not "
            "rely on a probe or rolling update that uses them."
        )
    return order


def _leader_last(case: Case) -> str:
    names = (f" ({member.label})" for member in _voters(case) if member.is_leader)
    return f"the leader{next(names, '')} last"


def _voters(case: Case) -> list[Member]:
    """Return the voting members, the leader last; empty if they are unknown."""
    voters = case.capture.health.voters if case.capture.health else []
    return sorted(voters, key=lambda member: (member.is_leader, member.label))


def _is_alone(case: Case) -> bool:
    return len(_voters(case)) == 1
