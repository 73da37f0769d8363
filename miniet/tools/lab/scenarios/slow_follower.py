"""`slow-follower`: how much memory does it take to catch up a stopped follower?

One of three members is stopped twice during writes: first for a few entries, then for
many. After restarting, it receives the missed entries, or a snapshot of the whole
database if the leader has truncated them.

From the start of a snapshot transfer until 30 s after its end, the leader does not
truncate its log, so that the follower can continue from the snapshot. The writes go on
to show this. One variant then waits for the next truncation.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from miniet.common.units import KIB, number, size
from miniet.memory.capture import Capture
from miniet.releases import CATCHUP_ENTRIES, SNAPSHOT_HOLD_S
from miniet.report.chart import Chart, Mark, Series
from miniet.tools.lab.charts import bar_charts
from miniet.tools.lab.errors import LabError
from miniet.tools.lab.figures import (
    by_setup,
    has_stage,
    leaders,
    log_length,
    log_source,
    snapshot_period,
    stage_of,
)
from miniet.tools.lab.machine import GIB, Need
from miniet.tools.lab.run import Table, Variant, captures_of
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.sawtooth import entries_written, put_across_snapshots
from miniet.tools.lab.subject import Subject
from miniet.tools.lab.tables import in_mib, table
from miniet.tools.lab.target import CATCH_UP_FLAG, Setup

NAME = "slow-follower"
QUESTION = "When does a follower need a snapshot, and what does it cost?"
DISTURBS = ""
MEMBERS = 3

VALUE_BYTES = 10 * KIB
FEW_PUTS = 1_000
MANY_PUTS = 10_000
MORE_PUTS = 8_000
SNAPSHOT_COUNT = 2_000
SMALL_CATCHUP = 500
HELD_TIMES = 1.2
"""If the leader uses at least this multiple of its follower's memory, the report
concludes that it has postponed truncating its log."""

_KEY = "foo"
_ABSENCES = (("short absence", "back"), ("long absence", "back again"))
"""Stage names for each outage: at its end, and after the follower has caught up."""
_HELD, _RELEASED = "snapshot sent", "hold over"
"""The names of two stages, each of which follows further writes.

`_HELD` is right after the follower's catch-up, when a leader that has sent a snapshot
postpones truncating its log. `_RELEASED` is after the leader has truncated again.
"""


def need(scale: float) -> Need:
    """Budget for a member's log and backend, and for a second backend in transfer."""
    return Need(
        memory_bytes=round(0.1 * GIB + 0.7 * GIB * scale),
        disk_bytes=round(0.3 * GIB + 0.8 * GIB * scale),
    )


def run(lab: Lab) -> None:
    if lab.members < MEMBERS:
        raise LabError(
            "slow-follower needs a quorum while one member is down; pass --members=3 "
            "or more"
        )
    every = f"--snapshot-count={lab.scaled(SNAPSHOT_COUNT)}"
    few = f"{CATCH_UP_FLAG}={lab.scaled(SMALL_CATCHUP)}"
    # Scale the catch-up entries too, or a smaller workload would never exceed them.
    usual = f"{CATCH_UP_FLAG}={lab.scaled(CATCHUP_ENTRIES)}"
    scaled = () if lab.scale == 1 else (usual,)
    setups = (
        Setup("default"),
        Setup(every, (every, *scaled)),
        Setup(f"{every}, few catch-up entries", (every, few)),
        Setup("--emulate=3.6", scaled, "3.6"),
    )
    has_waited = False
    for subject in lab.subjects(setups):
        leader, follower = subject.members[:2]
        both = (leader, follower)
        subject.stage("all run", members=both)
        for puts, (away, back) in zip((FEW_PUTS, MANY_PUTS), _ABSENCES, strict=True):
            follower.stop()
            _put(subject, lab.scaled(puts), away)
            absent = subject.stage(away, members=both, new_peak=True)
            follower.start()  # returns once the follower has caught up
            subject.stage(back, members=both)
        _put(subject, lab.scaled(MORE_PUTS), "follower is back")
        held = subject.stage(_HELD, members=both, collect=True)
        missed_from = absent.counts.raft_last_index - lab.scaled(MANY_PUTS) + 1
        if absent.counts.raft_first_index > missed_from and not has_waited:
            has_waited = True
            subject.idle(SNAPSHOT_HOLD_S, "waiting until the leader may truncate")
            _put(subject, snapshot_period(held) + 1, "until the next snapshot")
            subject.stage(_RELEASED, members=both, collect=True)


def _put(subject: Subject, puts: int, text: str) -> None:
    put_across_snapshots(subject, (subject.key(_KEY), bytes(VALUE_BYTES)), puts, text)


@dataclass(frozen=True, slots=True)
class _Return:
    """The outcome of one follower outage."""

    leader: Capture
    """The leader at the end of the outage."""
    leader_after: Capture
    """The leader after the follower has caught up."""
    follower: Capture
    """The follower after it has caught up. Its totals start at the restart."""
    last_index: int
    """The index of the follower's last entry before the outage."""
    is_log_known: bool
    """Whether the length of the leader's log is known.

    It is unknown while a real etcd postpones truncation after an earlier snapshot
    transfer:
    neither its metrics nor its files show the length then.
    """

    @property
    def missed(self) -> int:
        return self.leader.counts.raft_last_index - self.last_index

    @property
    def needs_database(self) -> bool:
        """Whether the leader's log no longer had the first missed entry."""
        return self.leader.counts.raft_first_index > self.last_index + 1

    @property
    def leader_growth_bytes(self) -> int | None:
        """The peak growth of the leader's memory during the catch-up."""
        before, after = self.leader.process, _own_peak_bytes(self.leader_after)
        if before is None or after is None:
            return None
        return max(after - before.resident_bytes + (before.mapped_bytes or 0), 0)


def _own_peak_bytes(capture: Capture) -> int | None:
    """Return a process's highest RSS without the pages of its backend.

    Sending a snapshot reads all those pages, but the kernel can reclaim them.
    """
    process = capture.process
    if process is None or process.peak_resident_bytes is None:
        return None
    return process.peak_resident_bytes - (process.mapped_bytes or 0)


@dataclass(frozen=True, slots=True)
class _Hold:
    """The memory of the leader and the follower while the leader postpones truncation.

    A leader does not truncate its raft log for a while after it has sent a snapshot.
    The sizes are measured after further writes during that time.
    """

    setup: str
    what: str
    """What the sizes measure: `raft log` for miniet, or `live heap` for a real etcd.

    The size of etcd's raft log is unknown while etcd postpones truncation.
    """
    leader_bytes: int
    follower_bytes: int
    released_bytes: int | None
    """The leader's bytes after it truncates again; None if the variant did not wait for
    that."""


def explain(variants: Sequence[Variant]) -> Findings:
    """Report which outages needed a snapshot transfer, and what it cost."""
    clusters = by_setup(variants).items()
    returns = [each for _, pair in clusters for each in _returns(*pair)]
    holds = [hold for setup, pair in clusters for hold in _hold(setup, *pair)]
    trade_off = (
        f"A higher {CATCH_UP_FLAG} (experimental from etcd 3.5.14) covers longer "
        "outages, but every member then keeps that many entries in memory."
    )
    return Findings(
        verdict=[_answer(returns, holds), trade_off],
        tables=[_table(returns)],
        charts=[_log_chart(variants), *_hold_chart(holds)],
    )


def _returns(leader: Variant, follower: Variant) -> Iterator[_Return]:
    last = stage_of(follower, "all run").capture.counts.raft_last_index
    held_until_s = 0.0
    for away, back in _ABSENCES:
        at_end = stage_of(leader, away).capture
        returned = stage_of(follower, back).capture
        result = _Return(
            leader=at_end,
            leader_after=stage_of(leader, back).capture,
            follower=returned,
            last_index=last,
            is_log_known=at_end.go is None or at_end.time_s >= held_until_s,
        )
        yield result
        if result.needs_database:
            held_until_s = returned.time_s + SNAPSHOT_HOLD_S
        last = returned.counts.raft_last_index


def _hold(setup: str, leader: Variant, follower: Variant) -> Iterator[_Hold]:
    """Yield the members' memory while the leader postponed truncating its log.

    Yield nothing if the leader sent no snapshot, or if the sizes were not measured.
    """
    if not any(each.needs_database for each in _returns(leader, follower)):
        return
    kept, usual = _held_bytes(leader, _HELD), _held_bytes(follower, _HELD)
    if kept is not None and usual is not None:
        what = "live heap" if stage_of(leader, _HELD).capture.go else "raft log"
        yield _Hold(setup, what, kept, usual, _held_bytes(leader, _RELEASED))


def _held_bytes(member: Variant, stage: str) -> int | None:
    if not has_stage(member, stage):
        return None
    capture = stage_of(member, stage).capture
    return capture.live_heap_bytes if capture.go else capture.counts.raft_payload_bytes


def _log_chart(variants: Sequence[Variant]) -> Chart:
    """Plot the length of each leader's raft log.

    For a real etcd, the line ends at the snapshot transfer. etcd then postpones
    truncation without reporting it, so the length is unknown.
    """
    series, marks = [], {}
    for leader in leaders(variants):
        captures = captures_of(leader)
        returned = stage_of(leader, "back again").capture
        if returned.go:
            captures = [each for each in captures if each.time_s <= returned.time_s]
        entries = tuple(capture.counts.raft_entry_count for capture in captures)
        series.append(Series(leader.name, entries, entries_written(captures)))
        for stage, text in (("back", "follower down"), ("back again", "follower back")):
            ends = [captures[0], stage_of(leader, stage).capture]
            marks[text] = Mark(entries_written(ends)[1], text)
    return Chart(
        title="Entries in the leader's raft log",
        series=tuple(series),
        unit="entries",
        axis="entries written",
        marks=tuple(marks.values()),
    )


def _hold_chart(holds: Sequence[_Hold]) -> list[Chart]:
    if not holds:
        return []
    released = f"leader, {SNAPSHOT_HOLD_S} s later"
    return bar_charts(
        f"The {holds[0].what} after a snapshot transfer",
        (hold.setup for hold in holds),
        [
            Series("leader", tuple(h.leader_bytes for h in holds), part="raft-log"),
            Series("follower", tuple(h.follower_bytes for h in holds), part="runtime"),
            Series(released, tuple(h.released_bytes for h in holds), part="garbage"),
        ],
    )


def _answer(returns: Sequence[_Return], holds: Sequence[_Hold]) -> str:
    if not any(each.needs_database for each in returns):
        return (
            "No snapshot was needed: the leader's raft log still had all entries "
            "that the follower missed."
        )
    answer = (
        "A follower that missed more entries than the leader's raft log holds is sent "
        "the whole backend."
    )
    hold = max(holds, key=lambda h: h.leader_bytes - h.follower_bytes, default=None)
    if hold is None or hold.leader_bytes < HELD_TIMES * hold.follower_bytes:
        return answer
    return (
        f"{answer} During that transfer and for {SNAPSHOT_HOLD_S} s after it, the "
        f"leader stops truncating: its {hold.what} grew to {size(hold.leader_bytes)}, "
        f"against {size(hold.follower_bytes)} on the follower (measured)."
    )


def _settings(capture: Capture) -> str:
    catch_up = log_length(capture).catch_up_count
    return f"{number(snapshot_period(capture))} / {number(catch_up)}"


def _log_and_transfer(each: _Return) -> tuple[int | str, str]:
    if not each.is_log_known:
        return "unknown", "unknown"
    sent = "backend" if each.needs_database else "entries"
    return each.leader.counts.raft_entry_count, sent


def _table(returns: Sequence[_Return]) -> Table:
    lengths, sent = zip(*map(_log_and_transfer, returns), strict=True)
    source = log_source(returns[0].leader)
    return table(
        "A short and a long outage under each setting, in entries",
        {
            "interval / catch-up": [_settings(each.leader) for each in returns],
            "missed, measured": [each.missed for each in returns],
            f"in log, {source}": lengths,
            "sent": sent,
            "sent MiB, measured": in_mib(
                each.follower.counts.peer_received_bytes_total for each in returns
            ),
            "RSS MiB, measured": in_mib(each.leader_growth_bytes for each in returns),
        },
        "The settings are the entries between snapshots, and those that a snapshot "
        "leaves. RSS is the leader's growth in catch-up, without the mapped backend.",
    )
