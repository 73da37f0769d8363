"""The memory that the advised restarts, deletes and defragmentations need.

These steps run before any fix has taken effect, with the present WAL and GOMEMLIMIT. So
they can need more memory than the member has ever used.
"""

from collections.abc import Sequence
from dataclasses import replace

from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.finding import Finding
from miniet.diagnosis.doctor.member_facts import DEFAULT_HEAP_FACTOR
from miniet.memory.predict.limit import (
    DEFRAGMENTED_COPIES,
    MemoryLimit,
    Situation,
    Term,
)

_TOMBSTONE_BYTES = 128
"""Heap that deleting a key adds to its keyIndex until the next compaction: new arrays
for two generations and two revisions."""


def steps_bytes(facts: Facts, findings: Sequence[Finding], load: MemoryLimit) -> int:
    """Return the peak unreclaimable bytes during the steps; 0 if they add no load."""
    needs = {need.situation: need.live_bytes for need in load.needs}
    held, peak = needs[Situation.LOAD], 0
    batch = max(facts.batch_bytes_max, *facts.batch_range)
    # A restart replays the WAL, which may still hold large writes that were truncated
    # from the raft log.
    count = min(facts.applied_count, facts.snapshot_count)
    wal = facts.log_heap_bytes(facts.log_payload_bytes(count), count)
    replayed = max(needs[Situation.RESTART], load.terms.get(Term.STATE, 0) + wal)
    deletes = any(finding.kind == "keys" for finding in findings)
    live_batch = facts.live_batch_bytes(after_deletes=deletes)
    knows_live_batch = facts.has_key_sizes and not facts.needs_value_sizes
    for finding in findings:
        if _restarts(finding):
            held = max(held, replayed)
            peak = max(peak, held + batch)
        # Startup and defragmentation each hold a batch of database records in memory.
        # After a compaction, that batch has only live keys. Assume the smaller batch
        # only if key sizes are known, because otherwise all large values may be live.
        if knows_live_batch and any("compact" in s.arguments for s in finding.steps):
            batch = live_batch
        if finding.kind == "keys":
            held += _TOMBSTONE_BYTES * facts.counts.key_count
            batch = max(batch, live_batch)
        # If the backend is full, allow for a defragmentation even if this finding
        # advises none. The user may be following an earlier diagnosis with fewer
        # sources. That diagnosis advises a defragmentation, and refers to this one for
        # the memory limit.
        is_full = finding.kind in ("quota", "no-space") and _restarts(finding)
        if _defragments(finding) or is_full:
            peak = max(peak, held + DEFRAGMENTED_COPIES * batch)
        if finding.kind == "v2-store" and finding.at_stake_bytes:
            # Deleted v2 data is freed only by the next raft snapshot, which first
            # encodes the v2 store again.
            peak = max(peak, held + finding.at_stake_bytes)
    resets_gogc = any(finding.kind == "gogc" for finding in findings)
    factor = DEFAULT_HEAP_FACTOR if resets_gogc else facts.heap_factor
    beside = load.unreclaimable_bytes - load.largest.live_bytes
    return peak and round(facts.with_garbage(peak, factor)) + beside


def with_precondition(
    findings: Sequence[Finding], sentence: str, *, demands_limit: bool = False
) -> list[Finding]:
    """Add `sentence` as a precondition to the first finding with costly steps.

    Steps are costly if they need extra memory: they restart a member, defragment it, or
    delete v2 data.
    """
    changed = list(findings)
    for number, finding in enumerate(findings):
        if _restarts(finding) or _defragments(finding) or finding.kind == "v2-store":
            steps, first = [*finding.steps], finding.steps[0]
            # The client change that precedes the raft log flags needs no memory.
            is_free = not (first.restarts or first.lacks_limit)
            place = int(finding.kind == "raft-log" and is_free and len(steps) > 1)
            steps[place] = replace(
                steps[place],
                precondition=f"{sentence} {steps[place].precondition}".strip(),
                demands_limit=demands_limit,
                limit_request=sentence,
            )
            changed[number] = replace(finding, steps=steps)
            break
    return changed


def _restarts(finding: Finding) -> bool:
    return any(step.restarts for step in finding.steps)


def _defragments(finding: Finding) -> bool:
    return any(step.defragments for step in finding.steps)
