"""Rules about stored data: history, free pages, the quota, keys and the v2 store."""

from dataclasses import replace

from miniet.common.units import counted, number, rough_size, size
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.finding import (
    Confidence,
    Finding,
    Severity,
    Step,
    by_hand,
    run,
)
from miniet.diagnosis.doctor.pending_pages import pending_bytes
from miniet.diagnosis.doctor.remedies import (
    Change,
    apply,
    check_and_disarm,
    defragment,
    is_stopped,
    knows_alarms,
    lease_renewals,
    make_room,
    regular_compaction,
    restart,
    start_with,
)
from miniet.diagnosis.doctor.space import Filler, Space
from miniet.diagnosis.doctor.thresholds import (
    FLOOR_BYTES,
    NAMES_SHOWN,
    QUOTA_SHARE,
    WASTE_BYTES_MIN,
    WASTE_SHARE,
)
from miniet.diagnosis.doctor.usage import Usage, is_large, usage_of
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.parts import Part
from miniet.memory.predict.live_heap import structure_bytes

_MINOR_SHARE = 0.1
"""A share of the history or of the pages below this is too small to report."""


def history(case: Case) -> Finding | None:
    """Find old revisions that fill the database, and with it the mapped memory."""
    # Without the revision counts, as in etcd 3.3, history from before a restart cannot
    # be detected.
    case.require("index_revision_count", "key_count", "compact_revision")
    facts, in_use = case.facts, case.counts.backend_in_use_bytes
    old, held = facts.old_revision_count, facts.history_bytes
    is_exact = case.evidence.keys is not None and case.evidence.keys.is_exact
    confidence = Confidence.CERTAIN if is_exact else Confidence.LIKELY
    basis = (
        "backend pages"
        if facts.has_key_sizes
        else "backend pages, from the mean size of a revision"
    )
    try:
        retention = Space.of(case).regular_compaction()
    except NotKnownError:  # the quota
        retention = regular_compaction(case, has_filled=facts.has_no_space_alarm)
    steps, reason = _drop_history(case, retention), retention.reason
    index = _index_bytes(case, old) - _index_bytes(case)
    index = round(facts.cost_factor * index)
    # Without regular compaction, history keeps growing, so report it even before it
    # takes half of the file.
    is_growing = case.evidence.metrics and not facts.compacts_regularly
    growing = _mapped(case, held) if is_growing else 0
    is_small = not _is_waste(held, in_use) and not is_large(case, index + growing)
    if is_small or (_has_small_writes(case) and not is_large(case, index)):
        # The estimated history may reach the reporting threshold even though the recent
        # writes are small. Only key sizes can then show which of the two is right.
        is_close = in_use >= WASTE_BYTES_MIN and held >= WASTE_SHARE * in_use
        held = _hidden_history_bytes(case)
        is_open = _has_uncounted_history(case) or (is_close and not facts.has_key_sizes)
        if not (held or is_open):
            return None
        if not held or _is_only_restarted(case):
            raise NotKnownError("the sizes of the keys")
        confidence, basis, reason = Confidence.POSSIBLE, "backend pages", ""
        steps = [
            run(
                case.ctl.miniet("keys"),
                side_effect="This command shows history by prefix.",
            )
        ]
    verb = "may take" if confidence is Confidence.POSSIBLE else "takes"
    usage = Usage(
        held, _mapped(case, held) + index, confidence, basis, whole_bytes=in_use
    )
    return usage.finding(
        "history",
        f"Uncompacted history {verb} {usage.amount} of the backend",
        evidence=(
            f"The backend keeps {counted(old, 'old revision')} and "
            f"{counted(case.counts.key_count, 'live key')} in {size(in_use)}.",
            _last_compaction(case),
            _resident_part(case, held),
            hottest_keys(case),
            reason,
        ),
        steps=steps,
        condition="at most" if confidence is Confidence.POSSIBLE else "",
    )


def free_pages(case: Case) -> Finding | None:
    """Find fragmentation: compaction frees pages, but the file keeps them."""
    file, in_use = case.counts.backend_size_bytes, case.counts.backend_in_use_bytes
    free = file - in_use
    if not _is_waste(free, file):
        return None
    return Usage(
        free, _mapped(case, free), Confidence.CERTAIN, "backend pages"
    ).finding(
        "free-pages",
        f"The backend is fragmented: {size(free)} are free pages",
        evidence=(
            f"The backend is {size(file)}, of which {size(in_use)} are in use.",
            _resident_part(case, free),
        ),
        steps=defragment(case),
    )


def open_backup(case: Case) -> Finding | None:
    """Find a stalled backup, which keeps compacted pages from being reused."""
    facts = case.facts
    pending, in_use = pending_bytes(facts), facts.counts.backend_in_use_bytes
    if not _is_waste(pending, in_use):
        return None
    usage = Usage(
        pending,
        _mapped(case, pending),
        Confidence.LIKELY,
        "backend pages",
        whole_bytes=in_use,
    )
    finding = usage.finding(
        "open-backup",
        f"An unfinished backup keeps {usage.amount} of the backend from being reused",
        evidence=(
            f"The member has {counted(facts.open_backup_count, 'open snapshot stream')}"
            f", and reports {size(in_use)} in use, far more than its revisions need.",
            "Until the backup ends, compaction frees nothing and the file grows.",
        ),
        steps=[
            by_hand(
                "Stop the client that runs the backup, such as a stalled `etcdctl "
                "snapshot save`, then run `miniet doctor` again."
            )
        ],
        price="Do not defragment before that: it would block the member until the "
        "backup ends.",
    )
    return replace(finding, severity=Severity.SOON)


def quota(case: Case) -> Finding | None:
    """Find a database near its quota, at which etcd rejects all writes."""
    if case.facts.has_no_space_alarm:
        return None  # reported as `no-space`
    space = Space.of(case)
    if space.fullest.share < QUOTA_SHARE:
        return None
    evidence = (
        *space.describe(),
        "At the quota, etcd raises NOSPACE and rejects all writes.",
        largest_keys(case) if space.filler is Filler.LIVE_KEYS else hottest_keys(case),
    )
    check = "Then check whether the alarm was already raised:"
    clear = [] if knows_alarms(case) else check_and_disarm(case, check)
    return Finding(
        kind="quota",
        severity=Severity.SOON,
        title=f"The backend is at {space.fullest.share:.0%} of its quota",
        evidence=tuple(filter(None, evidence)),
        at_stake_bytes=space.fullest.size_bytes,
        basis="the whole backend, which becomes read-only",
        steps=space.steps(clear),
    )


def many_keys(case: Case) -> Finding | None:
    """Find a key index that is large because of the number of live keys."""
    usage, facts = usage_of(case, Part.INDEX), case.facts
    if usage is None:
        return None
    held, count = usage.size_bytes, ""
    if facts.knows("key_count"):
        held = min(held, _index_bytes(case, 0, _key_bytes(case)))
        count = f"The store has {counted(facts.counts.key_count, 'key')}."
    resident = round(facts.cost_factor * held)
    if not is_large(case, resident):
        return None
    mapped = _mapped(case, facts.live_data_bytes)
    basis = "keyIndex and mapped pages"
    return Usage(held + mapped, resident + mapped, usage.confidence, basis).finding(
        "keys",
        f"The keyIndex takes {size(held)}",
        evidence=(count, "etcd keeps every key name in memory.", _most_keys(case)),
        steps=[
            run(case.ctl.miniet("keys")),
            *lease_renewals(case, of_keys=True),
            by_hand(
                "Delete the keys that are no longer needed, at most 1,000 in each "
                "request, because a delete loads its whole range. Then compact and "
                "defragment. If all keys are needed, provide this memory.",
                defragments=True,
            ),
        ],
        condition="if all keys are deleted",
    )


def deleted_keys(case: Case) -> Finding | None:
    """Find an index that is much larger than its keys and revisions need."""
    facts = case.facts
    if not facts.profiled:
        unclaimed = facts.live_heap_bytes - case.ledger.live_bytes
        if is_large(case, facts.cost_factor * unclaimed):
            raise NotKnownError("a heap profile")
        return None
    case.require("key_count", "index_revision_count")
    held = case.ledger.size(Part.INDEX)
    needed = _index_bytes(case, facts.old_revision_count, _key_bytes(case))
    resident = round(facts.cost_factor * (held - needed))
    if held < 2 * needed or not is_large(case, resident):
        return None
    steps = make_room(case)
    if not facts.old_revision_count and case.release.keeps_deletes_at_compaction:
        steps = [
            by_hand(
                "Compact again after the next write: this release keeps the keys that "
                "were deleted at the compaction revision."
            )
        ]
    elif not facts.old_revision_count:
        steps = restart(case)
    usage = Usage(
        held, resident, Confidence.LIKELY, "live memory; source: heap profile"
    )
    return usage.finding(
        "deleted-keys",
        "The keyIndex still holds deleted keys or revisions",
        evidence=(
            f"The keyIndex takes {size(held)}, but needs only {size(needed)} for "
            f"{counted(facts.counts.key_count, 'live key')}. A deleted key stays until "
            "a later revision is compacted, and a live key's revision array shrinks "
            "only at a restart.",
        ),
        steps=steps,
        remaining_bytes=needed,
    )


def v2_store(case: Case) -> Finding | None:
    """Find data in the v2 store, which etcd keeps entirely in memory."""
    usage, writes = usage_of(case, Part.V2_STORE), case.facts.v2_write_count
    if usage is None:
        if writes and not case.facts.profiled:
            raise NotKnownError("a heap profile")
        return None
    return usage.finding(
        "v2-store",
        f"The v2 store holds {usage.amount}",
        evidence=(
            f"Clients sent {counted(writes, 'v2 write')}." if writes else "",
            "The v2 store is kept in memory, is copied for each raft snapshot, and "
            "does not count towards the backend size or quota.",
        ),
        steps=[
            by_hand(
                "Move the clients to the v3 API, back up the data directory, then "
                "delete the v2 keys. A v3 snapshot does not contain them. Finally, set "
                "an unused v2 key to an empty value 1,000 times and delete it, because "
                "the event history keeps the values of the last 1,000 v2 changes."
            )
        ],
        price="Part of the memory stays until the next raft snapshot.",
    )


def _is_waste(waste: int, whole: int) -> bool:
    return waste >= max(WASTE_BYTES_MIN, WASTE_SHARE * whole)


def _has_small_writes(case: Case) -> bool:
    """Return whether the writes since startup suggest that the history is small.

    This cross-checks `history_bytes`. Without key sizes, `history_bytes` uses the mean
    size of all revisions, so large live values inflate it.
    """
    facts = case.facts
    if facts.has_key_sizes or not 0 < facts.counts.put_total < facts.old_revision_count:
        return False
    return facts.old_revision_count * facts.mean_put_bytes < WASTE_BYTES_MIN


def _has_uncounted_history(case: Case) -> bool:
    """Return whether there may be far more old revisions than were counted.

    Changes from before startup are counted only by the store's revision number. A txn
    raises that number by one, however many keys it wrote or deleted.
    """
    facts, counts = case.facts, case.counts
    if facts.has_key_sizes or facts.is_exact("index_revision_count"):
        return False
    kept = counts.current_revision - max(counts.compact_revision, 1)
    is_older = facts.is_restarted and kept > facts.key_change_count
    return is_older and counts.backend_in_use_bytes >= WASTE_BYTES_MIN


def _hidden_history_bytes(case: Case) -> int:
    """Return an upper bound on the history's size, if only counts are known.

    A few large revisions can hold far more than the mean suggests. The result is 0 if
    even the bound is too small to report.
    """
    facts = case.facts
    if facts.has_key_sizes or facts.compacts_regularly:
        return 0
    in_use = facts.counts.backend_in_use_bytes
    most = min(in_use, facts.old_revision_count * facts.request_bytes_max)
    kept = facts.counts.current_revision - facts.counts.compact_revision
    if facts.evidence.metrics and kept <= facts.key_change_count:
        # All history was created since startup, so it holds at most the writes and the
        # values that they replaced.
        most = min(most, 2 * facts.written_bytes)
    return most if _is_waste(most, in_use) and is_large(case, most) else 0


def _is_only_restarted(case: Case) -> bool:
    """Return whether a large history is suspected only because of a recent restart.

    The put and delete counters can rule out a large history. A restart that applies
    lower raft log flags resets these counters.
    """
    facts, counts = case.facts, case.counts
    is_short = (
        counts.compact_revision > 0 and facts.old_revision_count < counts.key_count
    )
    is_small = facts.old_revision_count * facts.mean_put_bytes < WASTE_BYTES_MIN
    return facts.is_just_restarted and facts.has_low_log_flags and is_short and is_small


def _mapped(case: Case, file_bytes: int) -> int:
    """Return the estimated resident size of `file_bytes` of the database file."""
    if case.ledger.resident_bytes is None:
        return file_bytes  # startup maps the whole file
    whole = max(1, case.facts.counts.backend_size_bytes)
    return file_bytes * min(whole, case.ledger.size(Part.MAPPED_FILE)) // whole


def _resident_part(case: Case, file_bytes: int) -> str:
    mapped = _mapped(case, file_bytes)
    if mapped > (1 - _MINOR_SHARE) * file_bytes:
        return ""
    return (
        f"About {rough_size(mapped)} of these pages are resident now; after a "
        "restart, all of them are."
    )


def _index_bytes(case: Case, old_count: int = 0, key_bytes: int = 0) -> int:
    """Return the size of a keyIndex with only the live keys and some old revisions."""
    keys = max(case.facts.counts.key_count, 1)
    counts = Counts(
        key_count=keys,
        index_key_count=keys,
        index_key_bytes=key_bytes,
        index_generation_count=keys,
        index_revision_count=keys + old_count,
    )
    return structure_bytes(GoComponent.MVCC, counts, case.facts.profile).likely


def _key_bytes(case: Case) -> int:
    # `case.counts` records the estimated counts that a rule reads, so the finding will
    # state that the key length is an estimate. `case.facts.counts` records nothing.
    counts = case.counts if case.knows("index_key_bytes") else case.facts.counts
    return counts.index_key_bytes


def _drop_history(case: Case, retention: Change) -> list[Step]:
    if case.evidence.context.kubernetes and case.facts.compacts_regularly:
        advice = "Make the clients write less."
        if hottest_keys(case):
            advice = "Fix the client that rewrites these keys."
        fix = by_hand(
            f"{advice} kube-apiserver already compacts regularly; defragment after its "
            "next compaction has removed these revisions.",
            defragments=True,
        )
        return [fix, *apply(case, retention)]
    if is_stopped(case):
        return [*start_with(case, retention), *make_room(case)]
    return [*make_room(case), *apply(case, retention)]


def _last_compaction(case: Case) -> str:
    counts = case.counts
    if counts.compact_revision <= 0:
        return "The history was never compacted."
    behind = number(counts.current_revision - counts.compact_revision)
    return f"The last compaction was {behind} revisions ago."


def hottest_keys(case: Case) -> str:
    """Return a sentence on the keys with much history; empty if there are none."""
    least = _MINOR_SHARE * case.facts.history_bytes
    names = [
        f"{key.key} ({counted(key.old_revision_count, 'old revision')}, "
        f"{size(key.old_revision_bytes)})"
        for key in case.facts.hottest_keys[:NAMES_SHOWN]
        if key.old_revision_bytes > least
    ]
    return f"Hottest keys: {', '.join(names)}." if names else ""


def largest_keys(case: Case) -> str:
    """Return a sentence on the keys with the largest values; empty if unknown."""
    keys = case.facts.largest_keys[:NAMES_SHOWN]
    names = [f"{key.key} ({size(key.value_bytes)})" for key in keys]
    return f"Largest keys: {', '.join(names)}." if names else ""


def largest_prefix(case: Case) -> str:
    """Return a sentence on the prefix with the most data; empty if unknown."""
    keys = case.evidence.keys
    if keys is None or not keys.ranked_prefixes:
        return ""
    # A scan through the API misses deleted keys, whose prefix could be the largest.
    in_use = case.facts.counts.backend_in_use_bytes
    missed = 0 if keys.is_exact else keys.unattributed_bytes(in_use)
    if missed > max(in_use / 2, FLOOR_BYTES):
        return ""
    row = keys.ranked_prefixes[0]
    # The raft log also holds requests that stored nothing.
    logged = row.counts.log_bytes
    stored = row.counts.payload_bytes - logged
    held = size(stored) if keys.is_exact else f"about {rough_size(stored)}"
    if logged:
        held = f"{size(logged)} in the raft log and {held} in the backend"
    else:
        held += " of data"
    return f"The largest prefix is {row.prefix}, with {held}."


def _most_keys(case: Case) -> str:
    keys = case.evidence.keys
    if keys is None or not keys.ranked_prefixes:
        return ""
    row = max(keys.ranked_prefixes, key=lambda row: row.counts.key_count)
    return f"{row.prefix} has {counted(row.counts.key_count, 'key')}."
