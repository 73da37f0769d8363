"""Write to a server while capturing the exact extremes of the raft log's length.

A server keeps no high-water mark of its log. But the log shrinks only at a snapshot,
and snapshots occur at known indexes. So the workload pauses for a capture right before
and right after each snapshot.
"""

import time
from collections.abc import Sequence
from itertools import repeat

from miniet.memory.capture import Capture
from miniet.tools.lab.figures import log_length, snapshot_period
from miniet.tools.lab.subject import Subject

_POLLS, _POLL_S = 20, 0.05
"""How often to poll for a truncation, and the seconds between polls. The wait is
bounded, because a leader that has just sent a snapshot does not truncate."""


def put_across_snapshots(
    subject: Subject, pair: tuple[bytes, bytes], puts: int, text: str
) -> None:
    """Put a key-value pair `puts` times, with captures around each raft snapshot."""
    subject.begin(text, puts)
    capture = subject.read()
    length = log_length(capture)
    if capture.go and snapshot_period(capture) < length.snapshot_count:
        # etcd 3.6 truncates every 101 entries, and each capture reads its whole WAL.
        # These truncations are all alike, so capture only the last one.
        skipped = max(puts - snapshot_period(capture) - 1, 0)
        subject.put_more(repeat(pair, skipped))
        capture, puts = subject.read(), puts - skipped
    while (until := _entries_until_snapshot(capture)) <= puts:
        puts -= until
        subject.put_more(repeat(pair, until - 1))
        if capture.counts.raft_last_index + until > length.catch_up_count + 1:
            longest = subject.sample()
            subject.put_more([pair])
            _await_truncation(subject, longest)
            capture = subject.sample()
        else:  # The log is still too short for this snapshot to truncate it.
            subject.put_more([pair])
            capture = subject.read()
    subject.put_more(repeat(pair, puts))


def _entries_until_snapshot(capture: Capture) -> int:
    """Return the number of entries until the next snapshot; 1 for the next entry.

    The capture may not show the latest snapshot yet.
    """
    every = snapshot_period(capture) + 1
    counts = capture.counts
    return every - (counts.raft_last_index - counts.raft_snapshot_index) % every


def _await_truncation(subject: Subject, before: Capture) -> None:
    """Wait for the truncation, on releases that truncate after a disk snapshot."""
    if snapshot_period(before) < log_length(before).snapshot_count:
        return
    for _ in range(_POLLS):
        if subject.read().counts.raft_first_index > before.counts.raft_first_index:
            return
        time.sleep(_POLL_S)


def entries_written(captures: Sequence[Capture]) -> tuple[int, ...]:
    """Return the raft entries written between the first capture and each capture."""
    first = captures[0].counts.raft_last_index
    return tuple(capture.counts.raft_last_index - first for capture in captures)
