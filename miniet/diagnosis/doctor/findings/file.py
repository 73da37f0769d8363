"""Rules about a data directory or a snapshot file."""

from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Finding, Severity, Step, by_hand
from miniet.diagnosis.doctor.space import largest_live_prefixes
from miniet.memory.capture import Source
from miniet.memory.files import Damage

_SET_ASIDE = (
    "Stop the member and rename its data directory. Do not delete the directory."
)
_REJOIN = (
    "If `etcdctl get any-key` succeeds on another member, the cluster has a quorum: "
    "save a snapshot from that member, then remove this member and add it again. Do "
    "not restore a backup on one member of a running cluster."
)
_RESTORE = (
    "If no majority of the members can run, restore the latest backup with `etcdutl "
    "snapshot restore`. Writes made after that backup are lost."
)


def damage(case: Case) -> Finding | None:
    """Find damaged files: etcd cannot open or restore them, or data is missing."""
    damages = case.files.damages
    if not damages:
        return None
    return Finding(
        kind="damage",
        severity=Severity.STOPPED,
        title=f"{damages[0].path} is damaged",
        evidence=tuple(map(_describe, damages)),
        steps=_recover(case),
        price="This report covers only the readable part of the files.",
    )


def saved_alarm(case: Case) -> Finding | None:
    """Find an alarm in a snapshot: it survives a restore."""
    health = case.capture.health
    kinds = {alarm.kind for alarm in (health.alarms if health else ())}
    if not kinds or case.files.damages:
        return None
    if "CORRUPT" in kinds:
        alarm, prefixes = "CORRUPT", ""
        advice = "The data may be corrupt. Prefer a backup from before the alarm."
    else:
        alarm, prefixes = "NOSPACE", largest_live_prefixes(case)
        advice = (
            "After a restore, run `miniet doctor` on the new cluster to get the "
            "commands that clear the alarm."
        )
        if prefixes:
            advice += " Before you raise its quota, check these keys for a leak."
    return Finding(
        kind="saved-alarm",
        severity=Severity.SOON,
        title=f"The snapshot contains a {alarm} alarm",
        evidence=(
            "A cluster restored from this snapshot rejects writes until the alarm is "
            "cleared.",
            *filter(None, [prefixes]),
        ),
        steps=[by_hand(advice)],
    )


def _describe(damage: Damage) -> str:
    where = f", at byte {damage.offset:,}" if damage.offset else ""
    return f"{damage.path}{where}: {damage.message}."


def _recover(case: Case) -> list[Step]:
    if case.capture.source is Source.SNAPSHOT:
        return [
            by_hand(
                "Do not restore from this file. Copy it again, take a new backup, or "
                "use an older one. The cluster it came from may be healthy."
            )
        ]
    confirm = (
        "Confirm the damage in the original directory, with the member stopped: files "
        "that are copied or read during writes can look damaged. If the member uses "
        "--wal-dir, pass the same --wal-dir to miniet."
    )
    health = case.capture.health
    is_alone = health is not None and len(health.voters) == 1
    ways = [_RESTORE] if is_alone else [_REJOIN, _RESTORE]
    start = by_hand("Start the server.", restarts=True)
    return [*map(by_hand, (confirm, _SET_ASIDE, *ways)), start]
