"""A WAL on real files survives a power failure between any two writes."""

import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from random import Random

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule

from miniet.raft.messages import Entry, HardState
from miniet.wal import TornWriteError, Wal, WalContents, WalSnapshot, repair
from tests.property.machines import effort
from tests.support.crash_files import Disk, PowerFailure
from tests.support.invariants import check_invariants
from tests.unit.wal.logs import METADATA, NODE, entries

SEGMENT_BYTES = 2048
SEEDS = st.integers(0, 2**32 - 1)
# The system call before which the power fails. In a flush, call 0 is the write and call
# 1 is the sync, unless the flush starts a new segment.
CALLS = st.sampled_from([None, None, 0, 1, 1, 1, 1, 2, 3, 4, 5, 6, 7, 8, 10, 12])

Record = Entry | HardState


def read_back(records: list[Record]) -> tuple[HardState, list[Entry]]:
    """Return the hard state and the entries that replaying these records gives."""
    state, log = HardState(), list[Entry]()
    for record in records:
        if isinstance(record, HardState):
            state = record
        else:
            del log[record.index - 1 :]
            log.append(record)
    return state, log


class WalMachine(RuleBasedStateMachine):
    """Appends, flushes with or without a sync, cuts segments, and loses power.

    records: every appended record, in order. A recovered WAL must match a prefix of
        this list that includes the first `synced_count` records.
    """

    def __init__(self) -> None:
        super().__init__()
        self.base = Path(tempfile.mkdtemp(prefix="miniet-test-"))
        self.failures = 0
        self.records: list[Record] = []
        self.synced_count = 0
        self.term = 1
        root = self.base / "0"
        root.mkdir()
        self.disk = Disk(root)
        self.wal: Wal | None = None

    def teardown(self) -> None:
        if self.wal is not None:
            self.wal.close()
        self.disk.close()
        shutil.rmtree(self.base)

    def call(self, calls_left: int | None, seed: int, act: Callable[[], None]) -> None:
        """Run `act`, and lose power after `calls_left` system calls.

        If `act` makes fewer calls, the power fails when it ends. None means no failure.
        """
        try:
            with self.disk.watched():
                if self.wal is None:
                    self.open()
                self.disk.calls_left = calls_left
                act()
        except PowerFailure:
            pass
        if calls_left is not None:
            self.lose_power(seed)

    def open(self) -> None:
        """Open the WAL as at startup, and check it against the appended records."""
        directory = self.disk.root / "wal"
        if not directory.exists():
            assert not self.synced_count
            self.records.clear()
            self.wal = Wal.create(directory, METADATA, segment_bytes=SEGMENT_BYTES)
            return
        try:
            self.wal, contents = self.opened(directory)
        except TornWriteError:
            assert repair(directory) is not None
            self.wal, contents = self.opened(directory)
        check_invariants(self.wal)
        self.take(contents)

    def opened(self, directory: Path) -> tuple[Wal, WalContents]:
        return Wal.open(directory, WalSnapshot(), segment_bytes=SEGMENT_BYTES)

    def take(self, contents: WalContents) -> None:
        found = (contents.hard_state, contents.entries)
        for count in range(len(self.records), self.synced_count - 1, -1):
            if read_back(self.records[:count]) == found:
                break
        else:
            raise AssertionError(f"{found} is no beginning of {self.records}")
        del self.records[count:]

    def lose_power(self, seed: int) -> None:
        self.failures += 1
        if self.wal is not None:
            self.wal._release_files()
            self.wal = None
        root = self.disk.left(self.base / str(self.failures), Random(seed))
        self.disk.close()
        shutil.rmtree(self.disk.root)
        self.disk = Disk(root)

    @rule(
        back=st.integers(0, 3),
        count=st.sampled_from([0, 1, 2, 2, 4]),
        size=st.sampled_from([0, 60, 500, 1500, 1500]),
        with_state=st.booleans(),
        flush=st.sampled_from([None, False, True, True]),
        calls_left=CALLS,
        seed=SEEDS,
    )
    def save(
        self,
        back: int,
        count: int,
        size: int,
        with_state: bool,
        flush: bool | None,
        calls_left: int | None,
        seed: int,
    ) -> None:
        """Append entries, which may overwrite earlier ones, and optionally flush."""

        def act() -> None:
            assert self.wal is not None
            _, log = read_back(self.records)
            first = max(len(log) + 1 - back, 1)
            self.term += 1
            new: list[Record] = [*entries(first, count, term=self.term, size=size)]
            state = HardState(self.term, NODE, first - 1) if with_state else None
            self.wal.append(state, entries(first, count, term=self.term, size=size))
            self.records += new + ([] if state is None else [state])
            if flush is not None:
                self.wal.flush(flush)
            if flush:
                self.synced_count = len(self.records)

        self.call(calls_left, seed, act)

    @rule(calls_left=CALLS, seed=SEEDS)
    def open_again(self, calls_left: int | None, seed: int) -> None:
        """Close the WAL cleanly and reopen it. The power may fail during either."""

        def act() -> None:
            assert self.wal is not None
            self.wal.close()
            self.wal = None
            self.synced_count = len(self.records)
            self.open()

        self.call(calls_left, seed, act)


TestWal = WalMachine.TestCase
TestWal.settings = effort(30, 15)
