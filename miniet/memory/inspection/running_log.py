"""Reads from the WAL the raft log that a running etcd holds in memory.

Startup loads only the entries after the newest snapshot on disk. A member that has kept
running also holds the catch-up entries before that snapshot. Since etcd 3.6, it has
also dropped some later entries that startup would load.

The files do not record how many catch-up entries the member keeps. So the entries are
read as with the default number, and bounds cover every number that the WAL allows.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from miniet.engine.request_codec import decode
from miniet.engine.requests import MemberAttributesSetRequest
from miniet.errors import RequestError
from miniet.memory.counts import log_bounds
from miniet.memory.go_sizes import ROUNDING_MAX, allocated_bytes, go_of
from miniet.memory.inspection.raft_log import PUT_TAG, TXN_TAG
from miniet.raft import Entry
from miniet.releases import MAX_REQUEST_BYTES, LogPosition, Release, Truncation
from miniet.wal import WalSnapshot, read_log, valid_snapshots
from miniet.wal.errors import SnapshotNotFoundError
from miniet.wal.segment import list_segments
from miniet.wal.sizes import entry_heads

_PUBLICATION_BYTES_MAX: Final = 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningLog:
    """The part of a running member's raft log that its WAL still has."""

    first_index: int
    last_index: int
    payload_bytes: int
    data_bytes: int
    position: LogPosition
    rule: Truncation
    """The default rule, with the snapshot count that the WAL shows if that is lower."""
    purged_count: int
    """Number of older entries that the member holds in memory, but whose WAL segments
    are deleted."""
    bounds: Mapping[str, tuple[int, int]]
    """The log's `Capture.bounds`, whatever the member's flags are."""


def read_running_log(
    directory: Path,
    member_id: int | None,
    applied_index: int,
    release: Release,
    take: Callable[[Sequence[Entry]], None],
) -> RunningLog:
    """Pass the entries that the member holds to `take`, in order.

    Raises:
        DataError, OSError: the WAL is damaged, has a gap, or was purged meanwhile.
    """
    rule, go = release.truncation(), go_of(release.go)
    snapshots = [WalSnapshot(), *valid_snapshots(directory)]
    on_disk = snapshots[-1]
    # Compute where the member took its last snapshot, on disk or in memory. `on_disk`
    # is the last one on disk, so any later ones were in memory. Raise the rule's
    # snapshot count so that the rule predicts no further snapshot on disk.
    position = replace(rule, snapshot_count=applied_index).advance(
        LogPosition(on_disk.index, on_disk.index, on_disk.index), applied_index
    )
    held = rule.first_kept(position.snapshot_index) if position.snapshot_index else 1
    oldest = list_segments(directory)[0].first_index + 1
    started, in_wal = _sizes_and_startup(directory, member_id, oldest - 1)
    loaded = max((each.index for each in snapshots if each.index < started), default=0)
    held = max(held, loaded + 1)
    if len(own := [each.index for each in snapshots if each.index > started]) > 1:
        count = min(rule.snapshot_count, max(own[-1] - own[-2] - 1, 1))
        rule = replace(rule, snapshot_count=count)
    first = max(held, oldest)
    sizes: list[int] = []

    def take_next(entries: Sequence[Entry]) -> None:
        new = [each for each in entries if each.index >= first + len(sizes)]
        sizes.extend(len(each.data) for each in new)
        take(new)

    if first <= on_disk.index:
        # Read the catch-up entries before the last snapshot. The WAL may have no
        # snapshot at `first - 1`. `read_log` then raises an error, which is harmless:
        # it has already passed the committed entries to `take_next`.
        before = {each.index: each for each in snapshots}.get(first - 1)
        with suppress(SnapshotNotFoundError):
            read_log(directory, before or WalSnapshot(first - 1), take_next)
    take_next(read_log(directory, on_disk, take_next).entries)
    # A release without a flag for the catch-up entries keeps exactly the default.
    earliest, latest = first, first
    if release.catch_up_flag:
        earliest = max(loaded + 1, oldest)
        latest = applied_index if rule.memory_snapshot_count else on_disk.index
    fewest, most = (
        in_wal[max(each, earliest) - oldest :] for each in (latest, earliest)
    )
    purged = _purged_sizes(directory, first - held)
    return RunningLog(
        first_index=first,
        last_index=first + len(sizes) - 1,
        payload_bytes=sum(sizes),
        data_bytes=allocated_bytes(sizes, go),
        bounds=log_bounds(fewest, purged + most, go),
        position=position,
        rule=rule,
        purged_count=first - held,
    )


def _purged_sizes(directory: Path, count: int) -> list[int]:
    """Return the largest possible sizes of `count` entries of the deleted segments."""
    segments = list_segments(directory)
    each_bytes = max((directory / str(name)).stat().st_size for name in segments)
    mean_bytes = segments[0].sequence * each_bytes // max(count, 1)
    return [min(round(ROUNDING_MAX * mean_bytes), MAX_REQUEST_BYTES)] * count


def _sizes_and_startup(
    directory: Path, member_id: int | None, after: int
) -> tuple[int, list[int]]:
    """Scan the entries with an index above `after`.

    Returns:
        The raft index of the member's last startup, or 0 if none is found, and the size
        of each entry. A startup is recognized by the entry in which the member
        publishes its attributes.
    """
    found, sizes = 0, list[int]()
    for index, size, data in entry_heads(directory, after, _PUBLICATION_BYTES_MAX):
        sizes[index - after - 1 :] = [size]  # a new leader may overwrite entries
        if size == len(data) and not data.startswith((PUT_TAG, TXN_TAG)):
            with suppress(ValueError, RequestError):
                request = decode(data)[1]
                if isinstance(request, MemberAttributesSetRequest):
                    found = index if request.member_id == member_id else found
    return found, sizes
