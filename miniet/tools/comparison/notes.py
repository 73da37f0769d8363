"""The notes below the table: what each row holds, what bounds it and what frees it.

A run decides only which notes are printed, and in which order. Their text depends on
the release and etcd's settings, so it must be true for every experiment.
"""

from collections.abc import Mapping, Sequence

from miniet.common.units import MIB, format_seconds
from miniet.probe.flags import Settings, locks_backend, parse_flag
from miniet.releases import (
    MAX_WALS,
    REVISION_COMPACTION_S,
    Release,
    Truncation,
    compaction_interval_s,
)
from miniet.server.settings.durations import NS_PER_S
from miniet.tools.comparison.result import (
    GARBAGE,
    MAPPED,
    OTHER,
    TEMPORARY,
    Stage,
    shown_structures,
    shows_stacks,
)

_AUTO_COMPACTION = "auto-compaction"
_GROWTH_BYTES_MIN = MIB
_GROWTH_SHARE_MIN = 1 / 5  # of the largest growth
_GARBAGE_GROWTH_BYTES_MIN = 16 * MIB


def row_notes(
    stages: Sequence[Stage], empty: Mapping[str, int], texts: Mapping[str, str]
) -> list[str]:
    """Return a note for each row that grew, largest growth first.

    The notes on temporary objects, garbage, stacks and the WAL always come last. Those
    rows are often the largest, but seldom show what the experiment did.

    Args:
        empty: etcd's sizes before the experiment; empty if no etcd ran.
        texts: the result of `note_texts`.
    """
    on_etcd = [stage.etcd for stage in stages if stage.etcd]
    on_node = [stage.node for stage in stages if stage.node]
    columns: list[Mapping[str, int]] = [each.sizes for each in on_etcd] or [
        each.sizes | each.sizes.etcd | {TEMPORARY: each.temporary_bytes}
        for each in on_node
    ]

    def growth(name: str) -> int:
        return max(column.get(name, 0) for column in columns) - empty.get(name, 0)

    rows = [*shown_structures(stages), OTHER, MAPPED, "backend"]
    rows.sort(key=growth, reverse=True)
    # After a restart, even an empty backend can have 16 MiB of mapped pages.
    largest_bytes = max(growth(name) for name in rows if name != MAPPED)
    least_bytes = max(_GROWTH_BYTES_MIN, _GROWTH_SHARE_MIN * largest_bytes)
    rows = [name for name in rows if growth(name) >= least_bytes]
    if any("NOSPACE" in each.alarms for each in on_etcd):
        rows.append("NOSPACE")
    if _AUTO_COMPACTION in texts:
        rows.append(_AUTO_COMPACTION)
    if any(each.lease_count for side in (on_etcd, on_node) for each in side):
        rows.append("leases")
    if growth(TEMPORARY) >= least_bytes:
        rows.append(TEMPORARY)
    if on_etcd:
        is_unknown = any(GARBAGE not in column for column in columns)
        if is_unknown or growth(GARBAGE) >= _GARBAGE_GROWTH_BYTES_MIN:
            rows.append(GARBAGE)
        if shows_stacks(on_etcd):
            rows.append("stacks")
        rows.append("WAL")
    return [f"{name}: {texts[name]}" for name in rows]


def note_texts(
    release: Release,
    rule: Truncation,
    arguments: Sequence[str],
    variables: Mapping[str, str],
) -> dict[str, str]:
    """Return the explanations to print below the table, by the name of their row.

    Keep each text short: after its name, it must fit in three lines of 80 columns.

    Args:
        arguments: the flags on etcd's command line.
        variables: etcd's environment.
    """
    flags = Settings.read(arguments, None, lambda _: None).values
    schedule = _auto_compaction(flags)
    return ({_AUTO_COMPACTION: schedule} if schedule else {}) | {
        "raft log": _raft_log(release, rule),
        "keyIndex": _key_index(release),
        "lease heap": (
            "Each lease costs memory, even without keys, and each attached key costs "
            "more. Only a quota bounds their number. Emptied maps keep their size "
            "until a restart."
        ),
        "leases": (
            "A lease stays until it expires or is revoked. A restart or an election "
            "renews every lease that has no checkpoint, so its keys can outlive the "
            "TTL. On a real etcd, the TTL also runs down outside advance()."
        ),
        "watchers": (
            "Each watcher costs memory, even if idle. Each stream has a queue of up to "
            f"{release.watch_channel_slots:,} responses of any size. A watcher that "
            "is behind also loads the events it missed. Reading frees events, and "
            "closing the stream frees the rest."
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
        GARBAGE: _garbage(release, variables),
        "stacks": (
            "Each connection and each open stream has goroutines with stacks, which "
            "GOGC does not bound. Closing frees them, although that can wait for a "
            "garbage collection. The RSS falls only later."
        ),
        MAPPED: _mapped_backend(release, flags),
        "backend": _backend(has_auto_compaction=bool(schedule)),
        "NOSPACE": (
            "A write exceeded the quota. With this alarm, etcd rejects puts and lease "
            "grants, even after a compaction, a defragmentation or a restart, until "
            "you run `etcdctl alarm disarm`."
        ),
        "WAL": _wal(flags),
    }


def _backend(*, has_auto_compaction: bool) -> str:
    compaction = 'Compaction lowers "in use" (at the latest with the next write)'
    if not has_auto_compaction:
        compaction = (
            "Compaction, which is off by default (--auto-compaction-retention), lowers "
            '"in use"'
        )
    return (
        f"Each put or delete adds a revision. {compaction}, and writes reuse the rest. "
        'Only a defragmentation shrinks the file to "in use", and it needs memory.'
    )


def _auto_compaction(flags: Mapping[str, str]) -> str:
    """Return when etcd compacts by itself, and how far; empty if it never does."""
    mode = flags.get("auto-compaction-mode", "periodic")
    name = "auto-compaction-retention"
    if not (retention := parse_flag(name, flags.get(name, ""), mode)):
        return ""
    if mode == "revision":
        interval = _duration(REVISION_COMPACTION_S)
        return (
            f"It first runs {interval} after each startup, and then every {interval}. "
            f"Each run keeps the history of the last {retention:,} revisions; here, a "
            "txn or a range delete counts as one."
        )
    period_s = retention / NS_PER_S
    period, interval = map(_duration, (period_s, compaction_interval_s(period_s)))
    return (
        f"It first runs {period} after each startup, and then every {interval}. Each "
        f"run keeps the history of the last {period}, so the first one frees nothing "
        "that was written since the startup."
    )


def _duration(seconds: float) -> str:
    return f"{seconds:g}s" if seconds % 1 else format_seconds(seconds)


def _garbage(release: Release, variables: Mapping[str, str]) -> str:
    amount = "about as much as is live (GOGC)"
    if variables.get("GOGC") or variables.get("GOMEMLIMIT"):
        amount = "what GOGC and GOMEMLIMIT allow"
    return (
        f"It starts near 25 MiB. Steady load or backups add {amount}; a large "
        f"range, delete, defrag or restart more, for minutes. {_range(release)}"
    )


def _wal(flags: Mapping[str, str]) -> str:
    start = (
        "Two files of 61 MiB are the minimum, and no flag changes that. Each write "
        "adds to it."
    )
    kept = parse_flag("max-wals", flags.get("max-wals", str(MAX_WALS)))
    if kept == 0:
        return f"{start} With --max-wals=0, no file is ever deleted."
    return (
        f"{start} Files beyond --max-wals={kept} are deleted only after a snapshot, "
        "within 30 s. A lower --snapshot-count deletes them sooner."
    )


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


def _mapped_backend(release: Release, flags: Mapping[str, str]) -> str:
    spare = ""
    if step_mib := release.file_step_bytes // MIB:
        spare = f', which can exceed "backend" by {step_mib} MiB'
    pages = (
        "These are the pages that writes, ranges and compactions have read, or all "
        "after a restart or defragmentation. The kernel can reclaim them."
    )
    if locks_backend(flags.get):
        pages = "With mlock, the whole file is resident; the kernel cannot reclaim it."
    name = "quota-backend-bytes"
    is_unlimited = (parse_flag(name, flags.get(name, "")) or 0) < 0
    bound = "No quota" if is_unlimited else f"--{name}"
    return f"{pages} {bound} bounds the file{spare}."
