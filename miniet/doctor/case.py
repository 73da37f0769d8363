"""`Case`: the data that a rule judges.

A rule reads counts, flags and other figures from its `Case`. If a figure is not known,
reading it ends the rule, and the diagnosis says which figure was missing. If a figure
is estimated, the rule can read it, and the finding says so.
"""

from dataclasses import dataclass, field, replace
from typing import Any, TypeVar, cast

from miniet.commands import Etcdctl
from miniet.memory.capture import Capture, Source
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.files import Files
from miniet.memory.health import Health
from miniet.memory.process import ProcessMemory
from miniet.predict.component_bytes import go_bytes, profile_bytes
from miniet.predict.prediction import Prediction
from miniet.releases import Release, release_of
from miniet.units import MIB

FLOOR_BYTES = 4 * MIB
"""Memory of an empty etcd. Nobody changes a flag to save less than this."""
BUDGET_BYTES = 64 * MIB
"""Memory that a component may hold before a rule advises a change. It is the size of a
WAL segment: a restart reads this in a second, and an etcd with a quota of 2 GiB is much
larger."""


_Part = TypeVar("_Part")


class NotKnownError(Exception):
    """A rule has read a figure that the capture does not have; the text names it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """The known figures of a member, for one rule to judge."""

    capture: Capture
    prediction: Prediction | None = None
    endpoint: str = ""
    """Host and port of a running server."""
    access: str = ""
    """Flags that every etcdctl command for the server needs: `--endpoints=db:2379`."""
    asked: set[str] = field(default_factory=set)
    """Estimated counts that the rule has read."""

    @property
    def counts(self) -> Counts:
        """The member's counts. Reading an unknown count raises `NotKnownError`."""
        return cast(Counts, _KnownCounts(self.capture, self.asked))

    def knows(self, name: str) -> bool:
        """Tell whether a count is known or estimated."""
        return name not in self.capture.unseen

    def flag(self, name: str) -> int:
        """Return the number that a flag is set to.

        Raises:
            NotKnownError: the capture does not have the flag.
        """
        text = self.capture.flags.get(name, "")
        if not text.lstrip("-").isdigit():
            raise NotKnownError(f"--{name}")
        return int(text)

    @property
    def process(self) -> ProcessMemory:
        """The process's memory. Raises `NotKnownError` if it could not be read."""
        return _known(self.capture.process, "the process")

    @property
    def health(self) -> Health:
        """Alarms and members. Raises `NotKnownError` if they could not be read."""
        return _known(self.capture.health, "alarms and members")

    @property
    def files(self) -> Files:
        """The files on disk. Raises `NotKnownError` for a running server."""
        return _known(self.capture.files, "the files")

    @property
    def is_running(self) -> bool:
        """Whether the capture is of a running server, which can run commands."""
        return self.capture.source is Source.SERVER

    @property
    def is_miniet(self) -> bool:
        """Whether the server is miniet, in Python, and not an etcd in Go."""
        return self.capture.product.startswith("miniet")

    @property
    def release(self) -> Release:
        """The etcd release whose rules the member follows."""
        return release_of(self.capture.profile)

    @property
    def mean_put_bytes(self) -> int:
        """Mean length of key and value over all puts, at least 1."""
        counts = self.counts
        return max(1, counts.put_bytes_total // max(1, counts.put_total))

    @property
    def ctl(self) -> Etcdctl:
        """Builds etcdctl commands for this server: `case.ctl("alarm", "list")`."""
        builder = Etcdctl.parse(self.access, self.endpoint)
        return replace(builder, selects_api=self.capture.product.startswith("etcd 3.3"))

    def held(self, component: Component) -> tuple[int, str]:
        """Return the bytes that a component holds, and how they are known.

        The figure comes from the best source that is available.

        Raises:
            NotKnownError: no source has the component's bytes.
        """
        capture = self.capture
        known = self._untraced(component)
        if capture.traced is None:
            return known
        booked = capture.traced.bytes_by_component.get(component, 0)
        # If tracing began after the start, it has missed blocks: a lower bound.
        is_whole = capture.flags.get("memory-trace") == "true"
        return (booked, "Python, traced") if is_whole or booked >= known[0] else known

    def _is_counted(self, component: Component) -> bool:
        """Tell whether the component is a real etcd's log with exact counts."""
        capture = self.capture
        doubtful = {*capture.unseen, *capture.estimated}
        return (
            component is Component.RAFT
            and not self.is_miniet
            and doubtful.isdisjoint(("raft_entry_count", "raft_payload_bytes"))
        )

    def _untraced(self, component: Component) -> tuple[int, str]:
        # The heap profile is only a sample, so exact counts of entries are better.
        exact = (
            go_bytes(self.prediction, component)
            if self._is_counted(component)
            else None
        )
        if exact is not None:
            return exact.likely, "Go, by its entries"
        measured = profile_bytes(self.capture, component)
        if measured is not None:
            return measured, "Go, by its heap profile"
        payload = self.capture.counts.payload_bytes(component)
        if self.is_miniet and payload:
            return payload, "payload in Python, its overhead not counted"
        band = go_bytes(self.prediction, component)
        if band is None and payload:
            return payload, "payload"
        if band is None:
            raise NotKnownError("the heap profile")
        whose = "what a Go etcd would hold" if self.is_miniet else "Go"
        return band.likely, f"{whose}, predicted"


class _KnownCounts:
    """`Counts` that raise `NotKnownError` when a rule reads an unknown count."""

    __slots__ = ("_asked", "_capture")

    def __init__(self, capture: Capture, asked: set[str]) -> None:
        self._capture = capture
        self._asked = asked

    def __getattr__(self, name: str) -> Any:
        if name in self._capture.unseen:
            raise NotKnownError(name)
        if name in self._capture.estimated:
            self._asked.add(name)
        return getattr(self._capture.counts, name)


def _known(part: _Part | None, name: str) -> _Part:
    if part is None:
        raise NotKnownError(name)
    return part
