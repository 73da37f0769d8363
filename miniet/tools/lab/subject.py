"""`Subject`: put load on the servers of a variant, and read them stage by stage."""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from itertools import batched
from types import TracebackType
from typing import Protocol, Self

from miniet.client import ClientError, EtcdClient
from miniet.clock import SystemClock
from miniet.memory.capture import Capture
from miniet.memory.timeline import Timeline
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.record import Record
from miniet.tools.lab.run import Variant
from miniet.tools.lab.target import Server, Servers, Setup

SETTLE_S = 0.25
"""Seconds to wait before a stage is captured.

The backend commits every 100 ms, and miniet reports the new file size one interval
later.
"""
TXN_PUTS = 100
"""Puts per txn while loading; by default a server accepts up to 128."""
_POINT_PERIOD_S = 0.5
_TRACED_POINT_PERIOD_S = 3.0
"""Seconds between timeline captures of a server that runs under tracemalloc.

Each capture takes seconds, because the server forks and the child process reads every
traced allocation.
"""
_POINTS_MAX = 120


class Progress(Protocol):
    """Shows the progress of long tasks, and early results."""

    def begin(self, text: str, total: int | None) -> None:
        """Begin a task with `total` steps; None if the number is unknown."""

    def advance(self, steps: int) -> None:
        """Count `steps` more steps as done."""

    def tell(self, paragraph: str) -> None:
        """Show a part of the answer that is already known."""


class Subject:
    """One cluster under one workload; usually it has a single member.

    The load goes to the initial leader. Every stage captures each running member.

    members: the initial leader, then the other members. The subject does not stop them.

    Args:
        prefix: the prefix of all keys on a shared server; empty on the lab's own
            servers. The subject deletes the keys with this prefix on exit.
    """

    def __init__(
        self, setup: Setup, servers: Servers, progress: Progress, prefix: bytes
    ) -> None:
        self.name = setup.name
        leader: Server = servers.leader
        others = [member for member in servers.members if member is not leader]
        self.members = (leader, *others)
        self._servers = servers
        self._progress = progress
        self._prefix = prefix
        self._records = [Record(member, prefix) for member in self.members]
        self._connections = ExitStack()
        self._has_timeline = setup.has_timeline
        self._samples: list[Capture] = []
        self._timeline = Timeline(
            self.read,
            SystemClock(),
            period_s=_TRACED_POINT_PERIOD_S if setup.is_traced else _POINT_PERIOD_S,
            points_max=_POINTS_MAX,
        )

    def __enter__(self) -> Self:
        self.client = self.connect()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            if prefix := self._prefix:
                self.client.delete(prefix, prefix=True)
        except ClientError:
            # Do not mask an earlier error, which is more informative.
            if error is None:
                raise
        finally:
            self._connections.close()

    def connect(self) -> EtcdClient:
        """Open another connection, which the subject closes on exit."""
        return self._connections.enter_context(EtcdClient(self.members[0].endpoint))

    def key(self, name: str) -> bytes:
        """Return a key with the subject's prefix and `name`."""
        return self._prefix + name.encode()

    def put_all(
        self,
        pairs: Iterable[tuple[bytes, bytes]],
        *,
        total: int | None = None,
        in_flight: int = 16,
        text: str = "putting",
    ) -> int:
        """Write each key-value pair with its own put, and return the last revision.

        Args:
            total: the number of key-value pairs, for the progress display.
        """
        self.begin(text, total)
        return self.put_more(pairs, in_flight=in_flight)

    def begin(self, text: str, total: int | None = None) -> None:
        """Show the progress of a new task with `total` steps, such as puts."""
        self._progress.begin(f"{self.name}: {text}", total)

    def put_more(
        self, pairs: Iterable[tuple[bytes, bytes]], *, in_flight: int = 16
    ) -> int:
        """Like `put_all`, but as part of the task that `begin` started."""
        return self.client.put_all(pairs, in_flight=in_flight, on_put=self._advance)

    def put_together(
        self, pairs: Iterable[tuple[bytes, bytes]], *, total: int | None = None
    ) -> int:
        """Write key-value pairs in txns of 100, and return the last revision.

        A key must not occur twice within one txn.
        """
        self.begin("putting", total)
        revision = 0
        for batch in batched(pairs, TXN_PUTS, strict=False):
            revision = self.client.put_together(batch)
            self._advance(len(batch))
        return revision

    def each(self, items: Iterable[int], text: str) -> Iterator[int]:
        """Yield the items; show the progress and take captures for the timeline."""
        items = list(items)
        self.begin(text, len(items))
        for item in items:
            yield item
            self._advance()

    def compact(self) -> int:
        """Compact at the current revision, wait until done, and return it."""
        revision = self.revision()
        self.rest(revision)
        return revision

    def revision(self) -> int:
        """Return the revision of the last change."""
        return int(self.client.status().header.revision)

    def rest(self, revision: int) -> None:
        """Compact, so that etcd's backend buffers do not hide small structures.

        The buffers keep up to 10,000 recently written key-value pairs alive. Only a
        commit without puts releases them, and a compaction causes such a commit.

        Args:
            revision: the revision to compact at. To discard almost no history, pass a
                revision from before the latest writes.
        """
        self._work("compacting", lambda: self.client.compact(revision))

    def defragment(self) -> None:
        """Defragment each member's backend, which releases its free pages."""
        self._work("defragmenting", self.client.defragment)
        for member in self.members[1:]:
            with EtcdClient(member.endpoint) as client:
                client.defragment()

    def restart(self) -> None:
        """Restart all members with their data, and reconnect.

        Raises:
            LabError: the server is not the lab's own.
            StartError: a member does not start.
        """
        self._connections.close()
        self._work("restarting", self._servers.restart)
        self.client = self.connect()
        for record in self._records:
            record.note_restart()

    def idle(self, seconds: float, text: str = "waiting") -> None:
        """Leave the server idle for `seconds`, except for timeline captures."""
        whole = max(round(seconds), 1)
        for _ in self.each(range(whole), text):
            time.sleep(seconds / whole)

    def read(
        self, label: str = "", *, collect: bool = False, new_peak: bool = False
    ) -> Capture:
        """Capture the first member without adding a stage.

        Args:
            new_peak: reset the peak of the resident memory, if the system allows it.
        """
        capture = self._records[0].read(label, collect=collect, new_peak=new_peak)
        if new_peak:
            # Add this capture to the timeline. The peak RSS has just been reset, so no
            # later capture has the old peak.
            self._samples.append(capture)
        return capture

    def sample(self) -> Capture:
        """Capture the first member, and keep the capture in the timeline."""
        self._samples.append(self.read())
        return self._samples[-1]

    def stage(
        self,
        name: str,
        *,
        collect: bool = False,
        new_peak: bool = False,
        idle_s: float = 0.0,
        settle: bool = True,
        members: Collection[Server] | None = None,
        known: Mapping[str, int] | None = None,
    ) -> Capture:
        """Capture the members at the end of a stage.

        Args:
            name: what was done in the stage, as a participle: `loaded`.
            collect: force a garbage collection in a real etcd, to see its live heap.
                Later stages then do not show the garbage of this stage.
            new_peak: reset the peak RSS right after the capture.
            idle_s: seconds without load right before the capture.
            settle: wait until the backend has committed all puts.
            members: the members to capture, if they are running; None for all.
            known: counts known from the workload. They replace counts that are
                estimated or that a real etcd does not report.

        Returns:
            the capture of the first member.
        """
        self.begin(stage_label(name))
        if settle:
            time.sleep(SETTLE_S)
        captures = []
        for record in self._records:
            is_asked = members is None or record.server in members
            if is_asked and record.server.is_running:
                capture = record.read(name, collect=collect, new_peak=new_peak)
                captures.append(record.add(capture, known or {}, idle_s))
        return captures[0]

    def variants(self) -> Sequence[Variant]:
        """Return one variant for each member that has a captured stage.

        Only the first member's variant has a timeline. Without other members, that
        variant is named after the setup alone.
        """
        captures = [*self._samples, *self._timeline.points]
        timeline = tuple(sorted(captures, key=lambda capture: capture.time_s))
        if len(self.members) == 1:
            stages = tuple(self._records[0].stages)
            return [Variant(name=self.name, stages=stages, timeline=timeline)]
        return [
            Variant(
                name=f"{self.name}, {record.server.name}",
                member=record.server.name,
                stages=tuple(record.stages),
                timeline=() if number else timeline,
            )
            for number, record in enumerate(self._records)
            if record.stages
        ]

    def _advance(self, steps: int = 1) -> None:
        self._progress.advance(steps)
        if self._has_timeline:
            self._timeline.step()

    def _work(self, text: str, work: Callable[[], None]) -> None:
        self.begin(text)
        if self._has_timeline:
            self.sample()
        work()
