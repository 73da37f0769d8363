"""For each row of the table: why it grows, what bounds it, and what frees it."""

from dataclasses import dataclass
from typing import Literal

from miniet.common.units import MIB
from miniet.memory import remedies
from miniet.releases import Release, Truncation
from miniet.tools.comparison.result import OTHER, TEMPORARY

Cause = Literal["restart", "ranges", "delete", "defragment", ""]
Explanation = tuple[str, str]
"""A clause on why a row grows, and a sentence on what frees it, which may be empty."""

FIXED: dict[str, Explanation] = {
    "keyIndex": (
        "it keeps every key and revision, even deleted ones, until a compaction "
        "(--auto-compaction-retention)",
        "Compaction frees deleted keys here and in the backend, but a live key keeps "
        "its array of old revisions until that array is full or etcd restarts.",
    ),
    "lease heap": (
        "it has every lease and its keys, and no flag bounds their number",
        remedies.LEASE,
    ),
    "watchers": (
        "each open stream has buffers and goroutines, each watcher that falls behind "
        "has its own unread events, and no flag bounds their bytes",
        "Reading frees the events, and closing a stream frees the rest.",
    ),
    OTHER: (
        "they include the buffers in which the backend and the WAL keep recent writes",
        "",
    ),
    TEMPORARY: ("a request holds all the values that it loads", remedies.RANGE),
}
_REUSE = "Go reuses the pages, so compare alternatives in separate experiments"


@dataclass(frozen=True, slots=True)
class Activity:
    """What happened to etcd in a stage, beyond what the table shows.

    cause: what left most of the garbage; empty for ordinary writes and watches.
    reloaded_bytes: the most that a restart can have added to the raft log.
    raft_index, free_bytes: the last index and the backend's free pages, at the end.
    """

    cause: Cause = ""
    has_restart: bool = False
    reloaded_bytes: int = 0
    raft_index: int = 0
    free_bytes: int = 0


def raft_log(
    release: Release, rule: Truncation, *, grew_in_restart: bool, was_reloaded: bool
) -> Explanation:
    """Explain the raft log, with the flag that matters most for its length."""
    if rule.interval > rule.catchup_entries and not rule.memory_snapshot_count:
        flag = f"--snapshot-count, plus {rule.catchup_entries:,}"
    elif release.catch_up_flag:
        flag = f"--{release.catch_up_flag}"
    else:
        flag = f"--snapshot-count, plus a fixed {rule.catchup_entries:,}"
    reloading = ""
    if was_reloaded and not grew_in_restart:
        reloading = ", and a restart reloads it from the WAL"
    bound = f"is bounded at {rule.longest:,} entries of any size ({flag})"
    return (
        _reload(rule) if grew_in_restart else f"it keeps whole requests, and {bound}",
        f"Compaction does not free the raft log{reloading}; only further writes push "
        "out its oldest entries, and smaller requests keep it smaller.",
    )


def garbage(release: Release, rule: Truncation, cause: Cause) -> Explanation:
    """Explain the memory that is resident, but in no live object."""
    if cause == "restart":
        return f"{_reload(rule)}, and leaves copies of them", f"{_REUSE}."
    if cause == "ranges":
        keys_only = ", even with keys_only," if release.reads_values_for_keys else ""
        return (
            f"each range request holds its keys and values at once{keys_only} and "
            "leaves them as garbage, and concurrent ranges add up",
            f"No flag bounds that, so read narrower key ranges; {_REUSE}.",
        )
    if cause == "delete":
        return (
            "a request that deletes many keys writes a tombstone for each in one "
            "transaction, and leaves its buffers as garbage",
            f"Delete in batches, and then compact; {_REUSE}.",
        )
    if cause == "defragment":
        return (
            "a defragmentation copies the live records through the heap, and leaves "
            "the copies as garbage",
            f"No flag bounds that, but a compaction leaves less to copy; {_REUSE}.",
        )
    return (
        "requests leave garbage, which by default may grow as large as the live "
        f"objects (environment variable GOGC), and {_REUSE}",
        "",
    )


def mapped_backend(mapped_bytes: int, file_bytes: int, free_bytes: int) -> Explanation:
    """Explain the resident pages of the backend's file, given its sizes in bytes."""
    if mapped_bytes > 2 * file_bytes + MIB:
        remedy = "Most of it is empty space: etcd extends the file in steps of 16 MiB."
    elif 2 * free_bytes > file_bytes + MIB:
        remedy = remedies.free_pages(free_bytes)
    else:
        remedy = (
            "Compaction frees history in the backend and the keyIndex; defragmentation "
            "then shrinks the file."
        )
    return (
        "it is the part of the database file that etcd has read (all of it after a "
        "restart), as page cache that the kernel can reclaim; --quota-backend-bytes "
        "bounds the file, and --auto-compaction-retention its old revisions",
        remedy,
    )


def _reload(rule: Truncation) -> str:
    return (
        "a restart reloads all entries since the last snapshot from the WAL, up to "
        f"{rule.snapshot_count:,} (--snapshot-count)"
    )
