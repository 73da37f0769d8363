"""The notes below the table: what each row holds, what bounds it and what frees it.

A run decides only which notes are printed, and in which order. Their text depends on
the release and the flags, so it must be true for every experiment.
"""

from collections.abc import Mapping, Sequence

from miniet.common.units import MIB
from miniet.releases import Release, Truncation
from miniet.tools.comparison.result import (
    GARBAGE,
    MAPPED,
    OTHER,
    TEMPORARY,
    Stage,
    shown_structures,
    shows_stacks,
)

_GROWTH_BYTES_MIN = MIB
_GROWTH_SHARE_MIN = 1 / 5  # of the largest growth
_GARBAGE_GROWTH_BYTES_MIN = 16 * MIB


def row_notes(
    stages: Sequence[Stage],
    empty: Mapping[str, int],
    release: Release,
    rule: Truncation,
) -> list[str]:
    """Return a note for each row that grew, largest growth first.

    The notes on temporary objects, garbage, stacks and the WAL always come last. Those
    rows are often the largest, but seldom show what the experiment did.

    Args:
        empty: etcd's sizes before the experiment; empty if no etcd ran.
    """
    columns = [_sizes(stage) for stage in stages]

    def growth(name: str) -> int:
        return max(column.get(name, 0) for column in columns) - empty.get(name, 0)

    rows = [*shown_structures(stages), OTHER, MAPPED, "backend"]
    rows.sort(key=growth, reverse=True)
    # After a restart, even an empty backend can have 16 MiB of mapped pages.
    largest_bytes = max(growth(name) for name in rows if name != MAPPED)
    least_bytes = max(_GROWTH_BYTES_MIN, _GROWTH_SHARE_MIN * largest_bytes)
    rows = [name for name in rows if growth(name) >= least_bytes]
    if growth(TEMPORARY) >= least_bytes:
        rows.append(TEMPORARY)
    if on_etcd := [stage.etcd for stage in stages if stage.etcd]:
        is_unknown = any(GARBAGE not in column for column in columns)
        if is_unknown or growth(GARBAGE) >= _GARBAGE_GROWTH_BYTES_MIN:
            rows.append(GARBAGE)
        if shows_stacks(on_etcd):
            rows.append("stacks")
        rows.append("WAL")
    texts = note_texts(release, rule)
    return [f"{name}: {texts[name]}" for name in rows]


def _sizes(stage: Stage) -> Mapping[str, int]:
    """Return the sizes to explain: etcd's, or else the node's with its estimates."""
    if stage.etcd:
        return stage.etcd.sizes
    node = stage.node
    assert node
    return node.sizes | node.sizes.etcd | {TEMPORARY: node.temporary_bytes}


def note_texts(release: Release, rule: Truncation) -> dict[str, str]:
    """Return the note of each row. With the row's name, a note fits in three lines."""
    return {
        "raft log": _raft_log(release, rule),
        "keyIndex": _key_index(release),
        "lease heap": (
            "A lease stays until it expires or is revoked, even without keys. Only the "
            "quota bounds their number. Each attached key costs more. By default, a "
            "restart renews every TTL. Emptied maps keep their size until a restart."
        ),
        "watchers": (
            "Each watch stream has stacks and a queue of up to "
            f"{release.watch_channel_slots:,} responses of any size. A watcher that "
            "is behind also loads the events that it missed. Reading frees the "
            "events, and closing the stream frees the rest."
        ),
        OTHER: (
            "These include the backend's buffers, which grow with the largest batch of "
            "writes or deletes. Later writes and compactions replace the buffered "
            "values, and a restart frees the buffers."
        ),
        TEMPORARY: (
            "A stage allocated and freed these: the values of any range, truncated log "
            f"entries, and the experiment's own objects. {_range(release)}"
        ),
        GARBAGE: (
            "It starts near 25 MiB. Steady writes add about as much as is live (GOGC), "
            "and a large range, delete, defragmentation or restart more, for minutes. "
            f"{_range(release)}"
        ),
        "stacks": (
            "Each connection and each open stream has goroutines with stacks, which "
            "GOGC does not bound. Closing frees them, although that can wait for a "
            "garbage collection. The RSS falls only later."
        ),
        MAPPED: _mapped_backend(release),
        "backend": (
            "Each put or delete adds a revision. Compaction, which is off by default "
            '(--auto-compaction-retention), lowers "in use", and writes reuse the '
            'rest. Only a defragmentation shrinks the file to "in use", and it needs '
            "memory."
        ),
        "WAL": (
            "Two files of 61 MiB are the minimum, and no flag changes that. Each write "
            "adds to it. Files beyond --max-wals (default 5) are deleted only after a "
            "snapshot, within 30 s. A lower --snapshot-count deletes them sooner."
        ),
    }


def _raft_log(release: Release, rule: Truncation) -> str:
    if rule.memory_snapshot_count:  # the log is also truncated between snapshots
        return (
            f"It holds up to {rule.longest:,} recent requests with values of any size "
            f"(--{release.catch_up_flag}). Compaction does not free them. A restart "
            "reloads those since the last snapshot (--snapshot-count), so it can "
            "shrink or grow."
        )
    # A note has room for one flag. Name the one that accounts for more of the log.
    interval, kept = f"{rule.snapshot_count:,} requests", f"{rule.catchup_entries:,}"
    if release.catch_up_flag and rule.catchup_entries > rule.snapshot_count:
        kept += f" (--{release.catch_up_flag})"
    else:
        interval += " (--snapshot-count)"
    return (
        f"It holds requests with values of any size. Every {interval}, a snapshot "
        f"drops all but {kept}. Compaction frees none, and a restart only those before "
        "the last snapshot."
    )


def _key_index(release: Release) -> str:
    compaction = "a compaction"
    if release.keeps_deletes_at_compaction:
        compaction += " at a later revision"
    return (
        "Each key and each revision costs memory, however small the value. A deleted "
        f"key stays until {compaction}. A live key keeps the room of its compacted "
        "revisions until more writes or a restart free it."
    )


def _range(release: Release) -> str:
    if release.reads_values_for_keys:
        return "Paginate; keys_only and a sorted limit still load every value."
    return "Paginate ranges; a sorted limit can still load every value."


def _mapped_backend(release: Release) -> str:
    spare = ""
    if step_mib := release.file_step_bytes // MIB:
        spare = f', which can exceed "backend" by {step_mib} MiB'
    return (
        "These are the pages that writes, ranges and compactions have read, or all "
        "after a restart or defragmentation. The kernel can reclaim them. "
        f"--quota-backend-bytes bounds the file{spare}."
    )
