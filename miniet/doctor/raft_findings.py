"""The rule for a large raft log, and the settings that shorten it."""

from dataclasses import dataclass
from math import prod

from miniet.doctor.case import Case
from miniet.doctor.finding import Finding, by_hand
from miniet.doctor.parts import Part
from miniet.doctor.remedies import change_settings, floor
from miniet.doctor.usage import usage_of
from miniet.releases import CATCHUP_ENTRIES
from miniet.units import MIB, counted, number, rough_size, size

LOG_BYTES_MIN = 48 * MIB
"""A smaller log is normal: kubeadm's 15,000 entries of 3 KiB take this much."""
TARGET_BYTES = 32 * MIB
"""The size of a full log with the advised settings."""
SNAPSHOT_COUNT_MIN = 1_000
"""The lowest useful --snapshot-count for releases that always keep 5,000 entries."""
_CATCH_UP = "snapshot-catchup-entries"
_HOT_SHARE = 0.3


@dataclass(frozen=True, slots=True)
class ShorterLog:
    """Settings that shorten the raft log."""

    settings: dict[str, int]
    """Only those below the present values."""
    count_min: int
    count_max: int
    """The log then cycles between these numbers of entries."""


def raft_log(case: Case) -> Finding | None:
    """Find a large raft log: it keeps whole requests until it is truncated."""
    usage, facts = usage_of(case, Part.RAFT_LOG), case.facts
    if usage is None or usage.size_bytes < LOG_BYTES_MIN:
        case.require("raft_entry_count")
        return None
    each = entry_bytes(case)
    shorter = shorter_log(case)
    remaining = each * (shorter.count_min + shorter.count_max) // 2
    steps = change_settings(case, shorter.settings) if shorter.settings else []
    price = ""
    if steps:
        price = (
            "After the restart, new writes shrink the log to at most "
            f"{number(shorter.count_max)} entries "
            f"(about {rough_size(each * shorter.count_max)})."
        )
        if (
            burst := burst_bytes(case, shorter.count_max)
        ) > 2 * each * shorter.count_max:
            price += (
                " If the largest writes fill the log, it can still take "
                f"{rough_size(burst)}."
            )
        if facts.peer_count:
            price += " A follower that lags by more entries needs a full snapshot."
    if 2 * remaining > usage.size_bytes or not steps:
        steps.append(by_hand(_write_less(case)))
    if remaining > 0.75 * usage.size_bytes or not shorter.settings:
        remaining = TARGET_BYTES // 2
        price = (
            "etcd's settings can only stop the raft log from growing. Shrinking it "
            "needs the change in the client."
        )
    return usage.finding(
        "raft-log",
        f"The raft log holds {usage.amount} of recent writes",
        evidence=(
            _growth(case, each),
            _assumed_defaults(case),
            _writer(case),
            "Compaction and defragmentation do not shrink the raft log.",
        ),
        steps=steps,
        price=price,
        remaining_bytes=remaining,
    )


def entry_bytes(case: Case) -> int:
    """Return the size to expect of future entries: the mean, or that of the newest."""
    facts, ledger = case.facts, case.ledger
    held = ledger.size(Part.RAFT_LOG)
    held += sum(s.size_bytes for s in ledger.suspects if s.part is Part.RAFT_LOG)
    mean = held // (facts.log_count or facts.catch_up_count)
    return max(1, mean, facts.recent_entry_bytes)


def burst_bytes(case: Case, count: int) -> int:
    """Return the size of `count` entries if the largest writes arrive in a row.

    A long log averages a burst of large values out; a short one holds nothing else.
    The history of hot keys shows bursts that have already left the log.
    """
    writes = {
        key.key: (key.value_bytes, key.old_revision_count or key.version or 1)
        for key in case.facts.hottest_keys
    }
    for share in case.evidence.wal.by_key if case.evidence.wal else ():
        logged = (share.size_bytes // share.count, share.count)
        writes[share.name] = max(logged, writes.get(share.name, logged), key=prod)
    total, usual = 0, (entry_bytes(case), count)
    for each, times in sorted([*writes.values(), usual], reverse=True):
        taken = min(times, count)
        total += each * taken
        count -= taken
    return total


def shorter_log(case: Case) -> ShorterLog:
    """Choose settings that keep the log near `TARGET_BYTES`, within their floors."""
    facts, every = case.facts, case.release.memory_snapshot_count
    affordable = TARGET_BYTES // entry_bytes(case)
    catch_up, least = facts.catch_up_count, SNAPSHOT_COUNT_MIN
    if flag := _catch_up_flag(case):
        wanted = affordable - every if every else affordable // 2
        catch_up = min(catch_up, max(_round_down(wanted), floor(case, flag)))
        least = floor(case, "snapshot-count")
    # Where snapshots do not truncate the log, they still bound what a restart reads.
    count = max(least, _round_down(affordable if every else affordable - catch_up))
    count = min(count, facts.snapshot_count)
    settings = {}
    if count < facts.snapshot_count:
        settings["snapshot-count"] = count
    if catch_up < facts.catch_up_count:
        settings[flag] = catch_up
    return ShorterLog(settings, catch_up, catch_up + (every or count))


def _round_down(count: int) -> int:
    """Keep the first digit: 1,857 becomes 1,000."""
    digits = str(max(0, count))
    return int(digits[0].ljust(len(digits), "0"))


def _catch_up_flag(case: Case) -> str:
    return _CATCH_UP if case.is_miniet else case.release.catch_up_flag


def _write_less(case: Case) -> str:
    advice = "Make the client write smaller values, or write them less often."
    if _catch_up_flag(case):
        return advice
    return (
        f"{advice} etcd {case.release.name} always keeps the last "
        f"{number(CATCHUP_ENTRIES)} entries; 3.5.14 and later have a flag for that."
    )


def _growth(case: Case, each: int) -> str:
    facts = case.facts
    if not facts.log_count or not case.knows("raft_entry_count"):
        return ""
    count = min(facts.log_count, case.counts.raft_entry_count)
    about = "" if facts.is_log_read else "about "
    text = f"The raft log has {about}{counted(count, 'entry', 'entries')}."
    if not facts.setting("snapshot-count"):
        return f"{text} etcd truncates it by entry count, not by size."
    return (
        f"{text} etcd keeps up to {number(facts.full_log_count)} entries, which would "
        f"take about {rough_size(each * facts.full_log_count)} at {size(each)} each."
    )


def _assumed_defaults(case: Case) -> str:
    facts = case.facts
    is_known = facts.is_log_read or facts.profiled or facts.setting(_CATCH_UP)
    if is_known or not case.release.catch_up_flag:
        return ""
    return (
        f"This estimate assumes the default of {number(CATCHUP_ENTRIES)} catch-up "
        "entries; if you have lowered it, also pass etcd's log or configuration."
    )


def _writer(case: Case) -> str:
    """Name the key or prefix that fills the log."""
    if wal := case.evidence.wal:
        for share in (*wal.by_key[:1], *wal.by_prefix[:1]):
            if share.size_bytes >= _HOT_SHARE * wal.size_bytes:
                return (
                    f"{counted(share.count, 'write')} to {share.name} account for "
                    f"{size(share.size_bytes)}."
                )
    for key in case.facts.hottest_keys[:1]:
        if key.version and key.version * key.value_bytes >= _HOT_SHARE * LOG_BYTES_MIN:
            return (
                f"The hottest key is {key.key}: {size(key.value_bytes)}, written "
                f"{counted(key.version, 'time')}."
            )
    return ""
