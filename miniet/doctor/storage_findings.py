"""Rules about storage: raft log, history, free pages, quota, deleted keys."""

from miniet.doctor.case import BUDGET_BYTES, FLOOR_BYTES, Case, NotKnownError
from miniet.doctor.finding import (
    Finding,
    Severity,
    Step,
    by_hand,
    run,
    start_with,
)
from miniet.doctor.remedies import QUOTA_SHARE, defragment, larger_quota, make_room
from miniet.memory.components import Component
from miniet.predict.component_bytes import go_bytes, profile_bytes
from miniet.releases import CATCHUP_ENTRIES, QUOTA_BYTES
from miniet.units import counted, number, size

HISTORY_SHARE = 0.5
"""Share of old revisions from which compaction is advised. Below it, compaction would
free less than it leaves."""
FREE_SHARE = 0.5
"""Share of free pages in the file from which defragmentation is advised. etcd's own
alert (etcdDatabaseHighFragmentationRatio) begins there too. Below it, the next puts
fill the free pages again."""
LATE_ENTRIES = 16
"""Entries by which a cut may be late: it comes after the batch that made it due."""
SNAPSHOT_COUNT_MIN = 1_000
"""Lowest --snapshot-count to advise for releases that always keep 5,000 entries: a
lower number would free little more."""
CATCH_UP_MIN = 100
"""Fewest catch-up entries to advise in a cluster. With fewer, the leader would send its
whole database to a follower after any short delay."""
INDEX_SHARE = 2.0
"""Ratio of the index's size to the size that living keys need. Above it, the index must
have deleted keys too."""


def raft_log(case: Case) -> Finding | None:
    """Find a large raft log: it keeps whole proposals until it is cut."""
    counts = case.counts
    entries, payload = counts.raft_entry_count, counts.raft_payload_bytes
    if payload <= BUDGET_BYTES or not entries:
        return None
    held, basis = case.held(Component.RAFT)
    mean = max(1, payload // entries)
    affordable = max(2, BUDGET_BYTES // mean)
    steps, most = _cut(case, affordable, entries)
    after_bytes = held * min(entries, most) // entries
    if most < entries:
        price = (
            "The start reads the log back; it is cut as new entries come, and then "
            f"keeps at most {number(most)}: {size(after_bytes)} of this size. A "
            "follower that falls further behind is sent the whole database."
        )
    else:
        price = "With smaller values the log gets smaller, too."
        after_bytes = BUDGET_BYTES
    return Finding(
        kind="raft-log",
        title=f"The raft log keeps {number(entries)} proposals of {size(mean)} each",
        evidence=(
            f"{size(payload)} of proposals, whole. Compaction and defragmentation do "
            "not reach them.",
            _growth(case, mean),
        ),
        at_stake_bytes=held - after_bytes,
        basis=basis,
        steps=steps,
        price=price,
    )


def history(case: Case) -> Finding | None:
    """Find much history: old revisions take pages in the backend, and memory."""
    counts = case.counts
    kept, keys = counts.index_revision_count, counts.key_count
    old = max(0, kept - keys)
    if old <= HISTORY_SHARE * kept or counts.compact_revision >= (
        counts.current_revision
    ):
        return None
    compacted = (
        f"last compacted at {number(counts.compact_revision)}"
        if counts.compact_revision > 0
        else "never compacted"
    )
    return Finding(
        kind="history",
        title=f"{counted(old, 'old revision')} of {counted(keys, 'key')} are kept",
        evidence=(
            f"The store is at revision {number(counts.current_revision)}, {compacted}; "
            f"{size(counts.backend_in_use_bytes)} of its file are in use.",
        ),
        at_stake_bytes=counts.backend_in_use_bytes * old // max(1, kept),
        basis="pages of the backend, if old revisions are as large as new ones",
        steps=[*_running(case), *make_room(case)],
        price=(
            "Older revisions can no longer be read or watched from; the server answers "
            "nothing while it defragments. With --auto-compaction-retention=1h "
            "compaction happens by itself."
        ),
    )


def free_pages(case: Case) -> Finding | None:
    """Find many free pages: after a compaction they stay in the file and in its map."""
    counts = case.counts
    free = counts.backend_size_bytes - counts.backend_in_use_bytes
    if free <= FREE_SHARE * counts.backend_size_bytes:
        return None
    evidence = [
        f"File of {size(counts.backend_size_bytes)}, "
        f"{size(counts.backend_in_use_bytes)} in use."
    ]
    process = case.capture.process
    if process is not None and process.mapped_bytes is not None:
        resident = size(process.mapped_bytes)
        evidence.append(f"{resident} of it are resident, which counts as RSS.")
    return Finding(
        kind="free-pages",
        title=f"{size(free)} of the backend's file are free pages",
        evidence=evidence,
        at_stake_bytes=free,
        basis="pages of the backend: disk, quota, and RSS as far as resident",
        steps=defragment(case),
        price=(
            "The server answers nothing meanwhile, and holds old and new file at "
            "once: one member at a time, the leader last."
        ),
    )


def quota(case: Case) -> Finding | None:
    """Find a backend that is near its quota: at the quota it refuses all writes."""
    counts = case.counts
    limit = case.flag("quota-backend-bytes") or QUOTA_BYTES
    if limit < 0 or counts.backend_size_bytes < QUOTA_SHARE * limit:
        return None
    if _raised_alarm(case):
        return None  # the finding about the alarm says it
    share = f"{100 * counts.backend_size_bytes / limit:.0f} %"
    larger = larger_quota(case)
    return Finding(
        kind="quota",
        severity=Severity.SOON,
        title=f"The backend has {share} of its quota",
        evidence=(
            f"File of {size(counts.backend_size_bytes)}, quota {size(limit)}; "
            f"{size(counts.backend_in_use_bytes)} in use.",
            "At the quota the server raises an alarm and refuses every write.",
        ),
        at_stake_bytes=counts.backend_size_bytes,
        basis="the whole backend: it becomes read-only",
        steps=larger or [*_running(case), *make_room(case)],
        price=(
            "Older revisions can no longer be read; the server answers nothing while "
            "it defragments."
            if not larger
            else "Living keys fill it: what compaction frees would not be enough. A "
            "larger file is a larger map, and RSS follows what is read of it."
        ),
    )


def deleted_keys(case: Case) -> Finding | None:
    """Find deleted keys in the index.

    Some releases keep keys that were deleted at the revision of a compaction until the
    next compaction.
    """
    if not case.release.keeps_deletes_at_compaction or case.is_miniet:
        return None
    counts = case.counts
    if counts.compact_revision < counts.current_revision - 1 or not case.is_running:
        return None
    held = profile_bytes(case.capture, Component.MVCC)
    needed = go_bytes(case.prediction, Component.MVCC)
    if held is None or needed is None:
        raise NotKnownError("the heap profile")
    if held <= INDEX_SHARE * needed.high + FLOOR_BYTES:
        return None
    revision = counts.current_revision + 1
    return Finding(
        kind="deleted-keys",
        title="The index still has keys that were deleted",
        evidence=(
            f"It holds {size(held)}; its {counted(counts.key_count, 'living key')} "
            f"need {size(needed.likely)}. What is deleted at the very revision of a "
            "compaction stays until the next one.",
        ),
        at_stake_bytes=held - needed.likely,
        basis="Go, by its heap profile",
        steps=[
            run(case.ctl("put", "miniet-doctor", "")),
            run(case.ctl("compact", f"{revision}")),
            run(case.ctl("del", "miniet-doctor")),
        ],
        price="Writes a key, compacts at that revision, and deletes the key.",
    )


def _cut(case: Case, affordable: int, entries: int) -> tuple[list[Step], int]:
    """Choose flags that keep the log to about `affordable` entries.

    Returns:
        The steps, and the most entries that the log has with these flags.
    """
    release = case.release
    flag = "snapshot-catchup-entries" if case.is_miniet else release.catch_up_flag
    health = case.capture.health
    is_alone = health is not None and len(health.members) < 2
    least = 1 if is_alone else CATCH_UP_MIN
    if every := release.memory_snapshot_count:
        catch_up = max(least, affordable - every)
        return [start_with(f"--{flag}={catch_up}")], catch_up + every + LATE_ENTRIES
    if flag:
        catch_up = max(least, min(affordable // 2, CATCHUP_ENTRIES))
        count = max(1, affordable - catch_up - LATE_ENTRIES)
        step = start_with(f"--snapshot-count={count}", f"--{flag}={catch_up}")
        return [step], count + catch_up + LATE_ENTRIES
    if affordable > CATCHUP_ENTRIES:
        step = start_with(f"--snapshot-count={affordable - CATCHUP_ENTRIES}")
        return [step], affordable + LATE_ENTRIES
    steps = [
        by_hand(
            f"etcd {release.name} always keeps the last {number(CATCHUP_ENTRIES)}. "
            "Upgrade to 3.5.14 or later, which have a flag for it."
        )
    ]
    most = CATCHUP_ENTRIES + SNAPSHOT_COUNT_MIN + LATE_ENTRIES
    if most < entries:
        steps.insert(0, start_with(f"--snapshot-count={SNAPSHOT_COUNT_MIN}"))
    return steps, most


def _growth(case: Case, mean: int) -> str:
    """Say how large the log may become with entries of `mean` bytes."""
    release = case.release
    catch_up = CATCHUP_ENTRIES
    try:
        if release.catch_up_flag or case.is_miniet:
            catch_up = case.flag("snapshot-catchup-entries")
        every = release.memory_snapshot_count or case.flag("snapshot-count")
    except NotKnownError:
        return "The log is cut after a number of entries, however large they are."
    return (
        f"It is cut every {number(every)} entries and spares the last "
        f"{number(catch_up)} for slow followers: at this size it may grow to "
        f"{size(mean * (every + catch_up))}."
    )


def _running(case: Case) -> list[Step]:
    """Return the step that starts the server; [] if it runs already."""
    return [] if case.is_running else [by_hand("Start the server.")]


def _raised_alarm(case: Case) -> bool:
    health = case.capture.health
    return health is not None and any(
        alarm.kind == "NOSPACE" for alarm in health.alarms
    )
