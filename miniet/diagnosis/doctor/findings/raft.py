"""The rule for a large or filling raft log, and the settings that shorten it."""

from dataclasses import replace
from math import ceil, prod

from miniet.common.units import counted, duration, number, rough_size, size
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.finding import (
    Confidence,
    Finding,
    How,
    Severity,
    Step,
    by_hand,
)
from miniet.diagnosis.doctor.remedies import Change, apply, change_settings
from miniet.diagnosis.doctor.setting_forms import can_configure, no_setting
from miniet.diagnosis.doctor.thresholds import (
    FILLING_SHARE,
    HOT_SHARE,
    LOG_BYTES_MIN,
    NOISE_BYTES,
)
from miniet.diagnosis.doctor.usage import Usage, is_large, usage_of
from miniet.diagnosis.evidence.entry_sizes import outlier_count
from miniet.memory.go_sizes import ALLOCATION_FACTOR
from miniet.memory.parts import Part
from miniet.memory.predict.limit import LEARNT_BYTES, LEARNT_ENTRIES
from miniet.memory.predict.raft_log import (
    CATCH_UP,
    TARGET_BYTES,
    LogLength,
    Replication,
    advise_flags,
)
from miniet.releases import CATCHUP_ENTRIES

_SAVED_SHARE_MIN = 0.25
"""Flags count as a fix only if they free at least this share of the raft log."""
_TUNED_BYTES_MIN = 2 * TARGET_BYTES
"""If the raft log flags were already lowered, report the log again only if a fix frees
this many bytes. The advised flags aim at an average of `TARGET_BYTES`, so a somewhat
larger log is normal."""
_WRITE_LESS = "Make the client write smaller values, or write them less often."
_ONLY_CLIENTS = "No safe setting shrinks the raft log."
RAISE_FOR_LOG = Step(
    How.BY_HAND, "Raise the memory limit, or make the writes smaller.", lacks_limit=True
)
_NOT_BY_COMPACTION = "Compaction and defragmentation do not shrink the raft log."


def large_or_filling_log(case: Case) -> Finding | None:
    """Find a raft log that is large now, or will outgrow a known memory limit."""
    finding = raft_log(case) or _filling_log(case)
    if finding is None and (_may_be_large(case) or case.facts.has_unread_load):
        raise NotKnownError("the WAL")
    return finding


def _may_be_large(case: Case) -> bool:
    """Return whether unexplained memory may be entries that the startup replayed."""
    facts, unexplained = case.facts, case.ledger.size(Part.UNEXPLAINED)
    if facts.is_log_read or facts.profiled or unexplained <= NOISE_BYTES:
        return False
    return facts.has_replayed_log or facts.may_overcount_entries


def raft_log(case: Case) -> Finding | None:
    """Find a large raft log: it keeps whole requests until it is truncated."""
    usage, facts = usage_of(case, Part.RAFT_LOG), case.facts
    least = _TUNED_BYTES_MIN if facts.has_low_log_flags else LOG_BYTES_MIN
    if usage is None or usage.size_bytes < least or _is_capped(case):
        case.require("raft_entry_count")
        return None
    each, flags = _written_entry_bytes(case), advised_flags(case)
    is_beyond_flags = usage.size_bytes > each * facts.full_log_count
    may_be_old = is_beyond_flags or not knows_entry_bytes(case)
    if facts.has_new_log_flags and may_be_old and not flags:
        return _not_yet_truncated(case, usage, each)
    shorter = facts.log_length.with_flags(flags)
    mean_count = (shorter.catch_up_count + shorter.longest) // 2
    remaining = _kept_entry_bytes(case) * mean_count
    steps = change_settings(case, flags) if flags else []
    price = _effect(case, shorter)
    condition = "except during a burst of large writes" * _has_bursts(case, shorter)
    if remaining > usage.size_bytes / 2 or not flags:
        steps.append(by_hand(_WRITE_LESS))
    if remaining > (1 - _SAVED_SHARE_MIN) * usage.size_bytes or not flags:
        remaining, steps = TARGET_BYTES // 2, _client_first(case, flags)
        price = _ONLY_CLIENTS * (shorter.longest >= facts.full_log_count)
        condition = "only by changing the client"
    if facts.has_low_log_flags and usage.size_bytes - remaining < _TUNED_BYTES_MIN:
        if not facts.is_log_read:
            raise NotKnownError("the WAL")
        return None
    finding = usage.finding(
        "raft-log",
        f"The raft log holds {usage.amount} of recent writes",
        evidence=(
            _effect_of_low_flags(case),
            _growth(case, each),
            _assumed_defaults(case),
            _writer(case),
            _NOT_BY_COMPACTION,
        ),
        steps=steps,
        price=_price(case, price, shorter),
        remaining_bytes=remaining,
        condition=condition,
    )
    return finding if usage.candidate else replace(finding, flags=flags)


def _client_first(case: Case, flags: dict[str, int]) -> list[Step]:
    """Return the steps for a raft log that `flags` would hardly shrink."""
    longest = case.facts.log_length.with_flags(flags).longest
    effect = "The new flags only limit what a restart reads from the WAL."
    if longest < case.facts.full_log_count:
        effect = (
            "The new flags free little or nothing now, but limit the log's growth "
            f"to {number(longest)} entries."
        )
    change = Change(effect, flags) if flags else None
    freed = "The memory is freed as smaller writes push the old entries out of the log."
    return [by_hand(f"{_WRITE_LESS} {freed}"), *apply(case, change)]


def _is_capped(case: Case) -> bool:
    return case.is_miniet and bool(case.facts.setting("max-raft-log-bytes"))


def _filling_entry_bytes(case: Case, limit: int) -> int:
    """Return the heap bytes per entry of a raft log that will outgrow `limit`.

    Return 0 if the member would stay within that memory limit even with a full log.
    """
    facts = case.facts
    if not (limit and case.is_running) or _is_capped(case):
        return 0
    mean_max = facts.written_bytes // max(1, facts.applied_count_min)
    each = facts.log_heap_bytes(facts.sustained_entry_bytes or mean_max, 1)
    outgrows = _outgrows(case, each * facts.full_log_count, limit)
    knows_load = knows_entry_bytes(case) or facts.has_unread_load
    if not knows_load and outgrows:
        raise NotKnownError(f"{LEARNT_ENTRIES} writes")
    if outgrows:
        _require_growth_facts(case, each * facts.full_log_count, limit)
        return each
    if facts.is_restarted and not (facts.knows_write_size or facts.has_unread_load):
        raise NotKnownError(f"{LEARNT_ENTRIES} writes")
    # Small entries, such as health probes, keep the mean entry size low. If they have
    # stopped, a log of only writes may exceed the limit. Only the WAL shows whether
    # they still arrive.
    only_writes = facts.log_heap_bytes(write_bytes(case), 1) * facts.full_log_count
    if not facts.sustained_entry_bytes and _outgrows(case, only_writes, limit):
        raise NotKnownError("the WAL")
    return 0


def filling_note(case: Case) -> str:
    """Return a note if the raft log may outgrow the memory limit; otherwise empty.

    The note is for a log that does not have a finding yet.
    """
    facts, limit = case.facts, case.ledger.limit_bytes or 0
    try:
        each = _filling_entry_bytes(case, limit)
    except NotKnownError:  # the rule has listed the raft log as not checked
        return ""
    if not each:
        return ""
    full, condition = each * facts.full_log_count, "If the same writes continue"
    if facts.has_burst_ended:
        condition = "A burst of large writes has ended. If such writes resume"
    return (
        f"{condition}, the raft log will grow from about "
        f"{rough_size(case.ledger.size(Part.RAFT_LOG))} to {rough_size(full)}. With "
        "its other memory and garbage, the member would then exceed its memory limit "
        f"of {size(limit)}."
    )


def _filling_log(case: Case) -> Finding | None:
    """Find a growing raft log that will take the member past its memory limit."""
    facts, limit = case.facts, case.ledger.limit_bytes or 0
    each, held = _filling_entry_bytes(case, limit), case.ledger.size(Part.RAFT_LOG)
    if not each or facts.has_burst_ended or held < FILLING_SHARE * limit:
        return None
    full = each * facts.full_log_count
    flags = advised_flags(case)
    shorter = facts.log_length.with_flags(flags)
    # Advise the flags only if they shorten the log in memory. Some shorten only the WAL
    # replay at startup.
    if shorter.longest >= facts.full_log_count:
        flags = {}
    steps = change_settings(case, flags) if flags else []
    if _outgrows(case, each * shorter.longest + facts.v2_snapshot_bytes, limit):
        steps.insert(0, RAISE_FOR_LOG)
    effect = _effect(case, shorter) if flags else _ONLY_CLIENTS
    return Finding(
        kind="raft-log",
        title="If the same writes continue, the raft log will take the member past its "
        f"memory limit of {size(limit)}",
        evidence=[
            f"The raft log holds about {rough_size(held)} now. etcd keeps up to "
            f"{number(facts.full_log_count)} entries, which would take about "
            f"{rough_size(full)} at {size(each)} each.",
            "With its other memory and garbage, the member would then reach about "
            f"{rough_size(_usage_with_log(case, full, facts.cost_factor))}.",
            *filter(None, [_writer(case)]),
            _NOT_BY_COMPACTION,
        ],
        steps=steps,
        price=_price(case, effect, shorter),
        confidence=Confidence.LIKELY,
        resident_bytes=round(facts.cost_factor * held),
        flags=flags,
    )


def _usage_with_log(case: Case, log_bytes: int, heap_factor: float) -> float:
    """Return the heap, including garbage, if the raft log took `log_bytes`."""
    others = case.ledger.live_bytes - case.ledger.size(Part.RAFT_LOG)
    return case.facts.with_garbage(others + log_bytes, heap_factor)


def _outgrows(case: Case, log_bytes: int, limit: int) -> bool:
    """Return whether the member would exceed `limit` with a log of `log_bytes`.

    The growth of the raft log must also be a main cause of that.
    """
    factor, growth = case.facts.cost_factor, log_bytes - case.ledger.size(Part.RAFT_LOG)
    is_cause = log_bytes >= LOG_BYTES_MIN and is_large(case, factor * growth)
    return is_cause and _usage_with_log(case, log_bytes, factor) > limit


def _require_growth_facts(case: Case, full_bytes: int, limit: int) -> None:
    """Raise `NotKnownError` if a missing fact could disprove the forecast.

    The forecast is that a raft log of `full_bytes` takes the member past `limit`.
    """
    facts = case.facts
    # Without the WAL, a few large writes may have inflated the mean entry size.
    if not facts.sustained_entry_bytes:
        count = facts.applied_count if facts.has_unread_load else facts.write_count_max
        outliers = outlier_count(count) * facts.request_bytes_max
        if facts.written_bytes <= outliers or facts.may_overcount_entries:
            raise NotKnownError("the WAL")
    if not (
        facts.knows_release and facts.knows_snapshot_count and facts.knows_catch_up
    ):
        raise NotKnownError("the raft log flags")
    knows_go = case.evidence.process or facts.setting("GOGC")
    if not knows_go and _usage_with_log(case, full_bytes, 1) <= limit:
        raise NotKnownError("Go's settings")


def _price(case: Case, effect: str, shorter: LogLength) -> str:
    sentences = effect, _catch_up_reason(case, shorter), _byte_limit(case)
    return " ".join(filter(None, sentences))


def _not_yet_truncated(case: Case, usage: Usage, each: int) -> Finding:
    """Return the finding for a raft log whose lowered flags have yet to take effect."""
    count = case.facts.full_log_count
    finding = usage.finding(
        "raft-log",
        f"The raft log still holds {usage.amount} from before the restart",
        evidence=(
            "At startup, etcd reads the whole WAL since its last raft snapshot. It "
            "truncates the log as new writes arrive, and then keeps at most "
            f"{number(count)} entries.",
        ),
        steps=[
            by_hand(
                "Keep the present flags, and run `miniet doctor` again after "
                f"{counted(count - case.facts.applied_count, 'more write')}."
            )
        ],
        remaining_bytes=each * count,
    )
    return replace(finding, severity=Severity.PASSES)


def _written_entry_bytes(case: Case) -> int:
    """Return the heap bytes per raft entry on which to base the advised flags.

    After the flags were lowered, the heap still holds old entries that await
    truncation. The log's assumed length excludes them, so `entry_bytes` is too high.
    That is safe for a memory limit, but would make the advised flags too low.
    """
    facts, wal = case.facts, case.evidence.wal
    if not facts.has_new_log_flags:
        return entry_bytes(case)
    each = _usual_entry_bytes(case)
    if wal and wal.entry_count:
        logged = max(wal.size_bytes // wal.entry_count, facts.recent_entry_bytes)
        each = facts.log_heap_bytes(max(logged, facts.recent_write_bytes), 1)
    return min(each, entry_bytes(case))


def _kept_entry_bytes(case: Case) -> int:
    """Return the expected mean entry size after the raft log is shortened.

    Truncation keeps the newest entries, which can be larger than the log's mean.
    """
    return max([_written_entry_bytes(case), *case.facts.tail_entry_bytes()])


def _usual_entry_bytes(case: Case) -> int:
    """Return the size of an entry that holds a typical stored or written value."""
    facts = case.facts
    written = max(facts.mean_entry_bytes, facts.mean_write_bytes)
    if facts.write_count_min < LEARNT_ENTRIES:
        written = 0
    return facts.log_heap_bytes(max(facts.mean_record_bytes, written), 1)


def knows_entry_bytes(case: Case) -> bool:
    """Return whether enough writes were measured to predict the size of later ones.

    The metrics measure only the writes since startup. Earlier writes count only if the
    WAL was read.
    """
    return case.facts.knows_mean_write or case.facts.knows_log_writes


def entry_bytes(case: Case) -> int:
    """Return the expected heap bytes of each future raft entry.

    It is the mean of the whole log or of its newest entries, whichever is larger.
    Health probes and other small entries can stop, so it is also at least the size of a
    write.
    """
    facts, ledger = case.facts, case.ledger
    held = ledger.size(Part.RAFT_LOG) + ledger.suspected(Part.RAFT_LOG)
    mean = mean_entry_bytes(case, held)
    if facts.has_replayed_log and not facts.is_log_read and knows_entry_bytes(case):
        # The log's length is only a guess, so also use the measured size of the writes
        # since startup.
        written = max(facts.mean_entry_bytes, facts.mean_write_bytes)
        mean = max(mean, facts.log_heap_bytes(written, 1))
    most = round(ALLOCATION_FACTOR * facts.request_bytes_max)
    return max(1, min(mean, most), facts.recent_entry_bytes, write_bytes(case))


def write_bytes(case: Case) -> int:
    """Return the expected data size of a write, without other entries; 0 if unknown."""
    facts = case.facts
    payload = facts.payload_of_heap(case.ledger.size(Part.RAFT_LOG), facts.log_count)
    return max(facts.undiluted_bytes(payload), facts.recent_write_bytes)


def mean_entry_bytes(case: Case, held_bytes: int) -> int:
    """Return the mean size of the entries in a raft log that takes `held_bytes`.

    Without the WAL, the number of entries replayed at startup is a guess. For a small
    log, that guess makes the mean unreliable. The mean is then capped at the size of a
    typical written or stored value.
    """
    facts = case.facts
    count = facts.log_count or facts.catch_up_count
    is_cycling = facts.release.memory_snapshot_count and not facts.is_log_read
    if is_cycling and facts.applied_count > facts.full_log_count:
        # The log's length at Go's last garbage collection is unknown, so assume that it
        # was full.
        count = facts.full_log_count
    mean = held_bytes // count
    if facts.has_replayed_log and not facts.is_log_read and held_bytes < LEARNT_BYTES:
        return min(mean, _usual_entry_bytes(case))
    return mean


def burst_bytes(case: Case, count: int) -> int:
    """Return the size of `count` entries if the largest writes arrive in a row.

    A short raft log may hold nothing but a burst of large values, whereas a long log
    also holds smaller entries. Bursts are found in the WAL, and in the old revisions of
    the most rewritten keys, which outlast the log.
    """
    writes = {
        key.key: (key.value_bytes, key.old_revision_count or key.version or 1)
        for key in case.facts.hottest_keys
    }
    wal = case.evidence.wal
    for share in (*wal.by_key, *wal.batches) if wal else ():
        logged = (share.size_bytes // share.count, share.count)
        writes[share.name] = max(logged, writes.get(share.name, logged), key=prod)
    total, usual = 0, (entry_bytes(case), count)
    for each, times in sorted([*writes.values(), usual], reverse=True):
        taken = min(times, count)
        total += each * taken
        count -= taken
    return total


def _has_bursts(case: Case, shorter: LogLength) -> bool:
    """Return whether a burst of writes could double the shortened raft log's size.

    Only bursts that the WAL shows are considered.
    """
    wal = case.evidence.wal
    if wal is None:
        return False
    width = ceil(shorter.longest / wal.chunk_entry_count)
    runs = (sum(wal.chunk_bytes[n : n + width]) for n in range(len(wal.chunk_bytes)))
    each = max(runs, default=0) / (width * wal.chunk_entry_count)
    return each > 2 * _kept_entry_bytes(case)


def advised_flags(case: Case, replication: Replication | None = None) -> dict[str, int]:
    """Return the flags that shorten the member's raft log as far as is safe."""
    facts, context = case.facts, case.evidence.context
    if facts.version and not facts.knows_release:
        return {}  # an unknown, newer release may have removed either flag
    if facts.has_new_log_flags and not knows_entry_bytes(case):
        return {}
    can_lower = can_configure(context, CATCH_UP) and not _is_rate_premature(case)
    flags = advise_flags(
        facts.log_length,
        replication or facts.replication,
        _kept_entry_bytes(case),
        facts.catch_up_flag if can_lower else "",
    )
    return {name: n for name, n in flags.items() if can_configure(context, name)}


def _is_rate_premature(case: Case) -> bool:
    """Return whether a cluster member restarted too recently to know its write rate."""
    facts = case.facts
    is_early = facts.load_count < LEARNT_ENTRIES
    is_new = facts.is_just_restarted or facts.has_new_log_flags
    return facts.has_peers and is_early and is_new


def _effect(case: Case, shorter: LogLength) -> str:
    full = _kept_entry_bytes(case) * shorter.longest
    text = (
        "After the restart, etcd truncates the log as new writes arrive, and then "
        f"keeps at most {number(shorter.longest)} entries (about {rough_size(full)})."
    )
    if (burst := burst_bytes(case, shorter.longest)) > 2 * full:
        text += (
            " If the largest writes fill the log, it can still take "
            f"{rough_size(burst)}."
        )
    return text


def _catch_up_reason(case: Case, shorter: LogLength) -> str:
    """Explain why the catch-up entries are not lower."""
    facts, replication = case.facts, case.facts.replication
    if not can_configure(case.evidence.context, CATCH_UP):
        return no_setting(case.evidence.context, ["the catch-up entries"])
    if not facts.catch_up_flag:
        if facts.knows_release and not case.release.catch_up_flag:
            return (
                f"etcd {facts.version} always keeps the last "
                f"{number(CATCHUP_ENTRIES)} entries; 3.5.14 and later have a flag for "
                "that."
            )
        return (
            "The flag for catch-up entries depends on the exact etcd version, which "
            f"{'miniet does not know' if facts.version else 'no source shows'}."
        )
    if not replication.has_peers:
        is_lowered = shorter.catch_up_count < facts.catch_up_count
        return "Restore the catch-up entries before you add a member." * is_lowered
    if _is_rate_premature(case):
        return "Keep the catch-up entries: the write rate is not known yet."
    if replication.rate is None:
        return (
            "Fewer catch-up entries are safe only for a known write rate, which needs "
            "process_start_time_seconds or a time series."
        )
    needed = replication.catch_up_min or 0
    advice = f"Keep at least {number(needed)} catch-up entries"
    if needed > facts.catch_up_count:
        advice = "Do not lower the catch-up entries"
    return (
        f"{advice}: a follower needs about {duration(replication.restart_s)} to "
        "restart, at up to "
        f"{number(round(replication.rate.entries_per_s))} writes per second, and is "
        "sent the whole backend if it misses more."
    )


def _byte_limit(case: Case) -> str:
    if not case.is_miniet:
        return ""
    limit = max(TARGET_BYTES, case.facts.request_bytes_max)
    text = (
        "Unlike etcd, miniet can also limit the log in bytes: pass "
        f"--max-raft-log-bytes={limit} on its command line."
    )
    if case.facts.has_peers:
        text += " A follower that misses more is sent the whole backend."
    return text


def _effect_of_low_flags(case: Case) -> str:
    """Return a sentence that confirms that already lowered flags are effective.

    Without it, further advice would suggest that the earlier fix failed.
    """
    facts = case.facts
    default = LogLength.of(facts.release, {}).longest
    if not facts.has_low_log_flags or facts.full_log_count > default / 2:
        return ""
    return (
        "The lowered flags already shorten the log; by default it keeps up to "
        f"{number(default)} entries."
    )


def _growth(case: Case, each: int) -> str:
    facts = case.facts
    if not facts.log_count or not case.knows("raft_entry_count"):
        return ""
    count = min(facts.log_count, case.counts.raft_entry_count)
    about = "" if facts.is_exact("raft_entry_count") else "about "
    text = f"The raft log has {about}{counted(count, 'entry', 'entries')}."
    if not facts.setting("snapshot-count"):
        return f"{text} etcd truncates it by entry count, not by size."
    newest = facts.recent_entry_bytes, facts.recent_write_bytes
    basis = ", like the newest" * (each in newest)
    return (
        f"{text} etcd keeps up to {number(facts.full_log_count)} entries, which would "
        f"take about {rough_size(each * facts.full_log_count)} at {size(each)} each"
        f"{basis}."
    )


def _assumed_defaults(case: Case) -> str:
    facts = case.facts
    is_profiled = facts.profiled[Part.RAFT_LOG] >= LOG_BYTES_MIN
    if facts.is_log_read or is_profiled or facts.knows_catch_up:
        return ""
    missing = "startup log" if case.evidence.log else "log"
    if not case.evidence.configuration.settings:
        missing += " or configuration"
    return (
        f"This estimate assumes the default of {number(CATCHUP_ENTRIES)} catch-up "
        f"entries; if you have lowered it, also pass etcd's {missing}."
    )


def _writer(case: Case) -> str:
    """Return a sentence on the key or prefix that fills the raft log, if any."""
    if wal := case.evidence.wal:
        for share in (*wal.by_key[:1], *wal.by_prefix[:1]):
            if share.size_bytes >= HOT_SHARE * wal.size_bytes:
                return (
                    f"{counted(share.count, 'write')} to {share.name} account for "
                    f"{size(share.size_bytes)}."
                )
    for key in case.facts.hottest_keys[:1]:
        if key.version and key.version * key.value_bytes >= HOT_SHARE * LOG_BYTES_MIN:
            return (
                f"The hottest key is {key.key}: {size(key.value_bytes)}, written "
                f"{counted(key.version, 'time')}."
            )
    return ""
