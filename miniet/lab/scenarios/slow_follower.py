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
from itertools import groupby

from miniet.lab.charts import bar_charts
from miniet.lab.errors import LabError
from miniet.lab.figures import has_stage, snapshot_period, stage_of
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.sawtooth import entries_written, put_across_snapshots
from miniet.lab.subject import Subject
from miniet.lab.target import CATCH_UP_FLAG, Setup
from miniet.memory.capture import Capture
from miniet.releases import CATCHUP_ENTRIES, SNAPSHOT_HOLD_S
from miniet.report.run import Chart, Mark, Series, Table, Variant
from miniet.report.series import captures_of
from miniet.units import KIB, MIB, counted, size

NAME = "slow-follower"
QUESTION = (
    "When can a follower that was down catch up from the leader's raft log, and how "
    "much memory does a snapshot transfer use when it cannot?"
)
DISTURBS = ""
MEMBERS = 3

VALUE_BYTES = 10 * KIB
FEW_PUTS = 1_000
MANY_PUTS = 10_000
MORE_PUTS = 8_000
SNAPSHOT_COUNT = 2_000
SMALL_CATCHUP = 500
HELD_TIMES = 1.2
"""A leader with this many times its follower's memory has stopped truncating."""

_KEY = "foo"
_ABSENCES = (("short absence", "back"), ("long absence", "back again"))
"""For each absence the stage at its end, and the stage after the return."""
_HELD, _RELEASED = "snapshot sent", "hold over"
"""The stages after further writes: right after the return, and after the hold."""


def need(scale: float) -> Need:
    """Allow for log and database of a member, and for a second copy on the way."""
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
    # A smaller load would never leave the usual number of catch-up entries behind.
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
            follower.start()  # returns when it has applied what it had missed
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
    """What an absence came to."""

    setup: str
    leader: Capture
    """At the end of the absence."""
    leader_after: Capture
    """After the return."""
    follower: Capture
    """After the return; its process has started for it."""
    last_index: int
    """Index of the last entry that the follower had before."""

    @property
    def missed(self) -> int:
        return self.leader.counts.raft_last_index - self.last_index

    @property
    def needs_database(self) -> bool:
        """Whether the leader's log no longer had the first missed entry."""
        return self.leader.counts.raft_first_index > self.last_index + 1

    @property
    def leader_growth_bytes(self) -> int | None:
        """Return the largest growth of the leader's memory."""
        before, after = self.leader.process, _own_peak_bytes(self.leader_after)
        if before is None or after is None:
            return None
        return max(after - before.resident_bytes + (before.mapped_bytes or 0), 0)


def _own_peak_bytes(capture: Capture) -> int | None:
    """Return a process's highest RSS without the pages of its backend.

    Sending a database reads them all; the kernel takes them back when it needs memory.
    """
    process = capture.process
    if process is None or process.peak_resident_bytes is None:
        return None
    return process.peak_resident_bytes - (process.mapped_bytes or 0)


@dataclass(frozen=True, slots=True)
class _Hold:
    """The memory of both members after the writes that followed a snapshot transfer."""

    setup: str
    what: str
    """`raft log`; for a real etcd `live heap`, as etcd does not report the hold."""
    leader_bytes: int
    follower_bytes: int
    released_bytes: int | None
    """The leader's, at its first snapshot after the hold; None if not awaited."""


def explain(variants: Sequence[Variant]) -> Findings:
    """Say which absences entries made good, and what the others cost."""
    returns = [each for found in _by_setup(variants) for each in _returns(*found)]
    holds = [hold for found in _by_setup(variants) for hold in _hold(*found)]
    verdict = [_answer(returns, holds)]
    for setup, found in groupby(returns, lambda each: each.setup):
        verdict.append(f"In variant '{setup}': {' '.join(map(_story, found))}")
    return Findings(
        verdict=[*verdict, *map(_hold_story, holds), _price(returns)],
        tables=[_table(returns)],
        charts=[_log_chart(variants), *_hold_chart(holds)],
    )


def _by_setup(variants: Sequence[Variant]) -> Iterator[tuple[str, Variant, Variant]]:
    """Yield the name of each setup with its leader and its follower."""

    def setup(variant: Variant) -> str:
        return variant.name.removesuffix(f", {variant.member}")

    for name, members in groupby(variants, setup):
        leader, follower = members
        yield name, leader, follower


def _returns(setup: str, leader: Variant, follower: Variant) -> Iterator[_Return]:
    last = stage_of(follower, "all run").capture.counts.raft_last_index
    for away, back in _ABSENCES:
        at_end = stage_of(leader, away).capture
        returned = stage_of(follower, back).capture
        yield _Return(
            setup=setup,
            leader=at_end,
            leader_after=stage_of(leader, back).capture,
            follower=returned,
            last_index=last,
        )
        last = returned.counts.raft_last_index


def _hold(setup: str, leader: Variant, follower: Variant) -> Iterator[_Hold]:
    """Yield the hold, if a snapshot was sent and its effect was measured."""
    if not any(each.needs_database for each in _returns(setup, leader, follower)):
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


def _hold_story(hold: _Hold) -> str:
    story = (
        f"In variant '{hold.setup}', after the snapshot and further writes, the "
        f"leader's {hold.what} was {size(hold.leader_bytes)} and the follower's "
        f"{size(hold.follower_bytes)}."
    )
    if hold.released_bytes is None:
        return story
    return (
        f"{story} At its next raft snapshot, more than {SNAPSHOT_HOLD_S} s later, the "
        f"leader's was {size(hold.released_bytes)}."
    )


def _log_chart(variants: Sequence[Variant]) -> Chart:
    """Plot each leader's log; a real etcd's only until the snapshot, see `_Hold`."""
    series, marks = [], {}
    for setup, leader, _ in _by_setup(variants):
        captures = captures_of(leader)
        returned = stage_of(leader, "back again").capture
        if returned.go:
            captures = [each for each in captures if each.time_s <= returned.time_s]
        entries = tuple(capture.counts.raft_entry_count for capture in captures)
        series.append(Series(setup, entries, entries_written(captures)))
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
        "The leader truncates its raft log even while a follower is down, retaining "
        "only the catch-up entries. A follower that missed more entries than that "
        "is sent the whole backend."
    )
    hold = max(holds, key=lambda h: h.leader_bytes - h.follower_bytes, default=None)
    if hold is None or hold.leader_bytes < HELD_TIMES * hold.follower_bytes:
        return answer
    return (
        f"{answer} During that transfer and for {SNAPSHOT_HOLD_S} s after it, the "
        f"leader stops truncating: its {hold.what} grew to {size(hold.leader_bytes)}, "
        f"against {size(hold.follower_bytes)} on the follower."
    )


def _story(each: _Return) -> str:
    """Say what the leader kept at the end of an absence, and what it sent then."""
    log = each.leader.counts
    held = (
        f"The follower missed {counted(each.missed, 'entry', 'entries')}, and the "
        f"leader's raft log held {counted(log.raft_entry_count, 'entry', 'entries')} "
        f"({size(log.raft_payload_bytes)})"
    )
    received = size(each.follower.counts.peer_received_bytes_total)
    if not each.needs_database:
        return f"{held}. The follower caught up from the log and received {received}."
    growth = each.leader_growth_bytes
    cost = "" if growth is None else f", and the leader's memory grew by {size(growth)}"
    return (
        f"{held}. That was too few, so the follower needed a snapshot and received "
        f"{received}{cost}."
    )


def _price(returns: Sequence[_Return]) -> str:
    """Say what it costs to make entries suffice for longer."""
    longest = max(returns, key=lambda each: each.leader.counts.raft_entry_count)
    log = longest.leader.counts
    mean = size(log.raft_payload_bytes / max(log.raft_entry_count, 1))
    return (
        f"A higher {CATCH_UP_FLAG} (etcd 3.5.14 and later) covers longer outages. "
        f"Every member then keeps that many entries in memory, {mean} each in this "
        "run."
    )


def _table(returns: Sequence[_Return]) -> Table:
    rows = []
    for each in returns:
        log, follower = each.leader.counts, each.follower
        growth, peak = each.leader_growth_bytes, _own_peak_bytes(follower)
        rows.append(
            (
                each.setup,
                each.missed,
                log.raft_entry_count,
                "backend" if each.needs_database else "entries",
                round(follower.counts.peer_received_bytes_total / MIB, 1),
                "" if growth is None else round(growth / MIB),
                "" if peak is None else round(peak / MIB),
            )
        )
    return Table(
        title="Follower catch-up",
        columns=(
            "variant",
            "missed",
            "log",
            "sent",
            "MiB",
            "leader",
            "follower",
        ),
        rows=tuple(rows),
        note=(
            "missed: entries written during the outage. log: entries in the leader's "
            "raft log. sent, MiB: what the leader sent to the follower, and its size. "
            "leader: the leader's RSS growth during catch-up, in MiB. follower: the "
            "follower's peak RSS since its restart, in MiB. Both RSS values exclude "
            "the mapped backend."
        ),
    )
