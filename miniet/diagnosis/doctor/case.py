"""`Case`: what a diagnostic rule can read about a member and its deployment.

If a rule reads an unknown count or flag, it is aborted, and the diagnosis lists it as
not checked. If it reads an estimated count, the basis of the estimate is added to its
finding.
"""

from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, cast

from miniet.common.commands import Etcdctl
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.ledger import Ledger, ledger_of
from miniet.diagnosis.doctor.pending_pages import pending_bytes
from miniet.diagnosis.evidence.model import Evidence
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.files import Files
from miniet.memory.health import Health
from miniet.releases import Release, release_of


class NotKnownError(Exception):
    """A rule has read a value that the capture lacks. The message names that value."""


@dataclass(frozen=True)
class Case:
    """Everything that a rule can read about one member."""

    evidence: Evidence
    """Everything that is known about the member."""
    endpoint: str = ""
    """Host and port of a running server."""
    access: str = ""
    """Flags that every etcdctl command for the server needs: `--endpoints=db:2379`."""
    asked: set[str] = field(default_factory=set)
    """Names of the estimated `Counts` fields that the current rule has read. The rule's
    finding then explains how these counts were estimated."""

    @property
    def capture(self) -> Capture:
        """The member's counts, flags and process memory, from all sources."""
        return self.evidence.capture

    @cached_property
    def facts(self) -> Facts:
        """Values derived from the evidence."""
        return Facts(self.evidence)

    @cached_property
    def ledger(self) -> Ledger:
        """The member's RSS, split into parts such as the raft log and watchers."""
        return ledger_of(self.facts)

    @property
    def live_data_bytes(self) -> int:
        """Size of the database after a compaction and a defragmentation."""
        self.require("backend_in_use_bytes")
        return max(0, self.facts.live_data_bytes - pending_bytes(self.facts))

    def require(self, *names: str) -> None:
        """Raise `NotKnownError` unless these counts are known or estimated."""
        for name in names:
            if not self.knows(name):
                raise NotKnownError(name)

    @property
    def counts(self) -> Counts:
        """The member's counts. Reading an unknown count raises `NotKnownError`."""
        return cast(Counts, _KnownCounts(self.capture, self.asked))

    def knows(self, name: str) -> bool:
        """Return whether a count is known or estimated."""
        return name not in self.capture.unseen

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
        """Whether the capture is of a running server, so etcdctl can reach it."""
        return self.facts.is_running

    @property
    def is_miniet(self) -> bool:
        """Whether the server is miniet, in Python, and not an etcd in Go."""
        return self.capture.product.startswith("miniet")

    @property
    def release(self) -> Release:
        """The etcd release whose rules the member follows."""
        return release_of(self.capture.profile)

    @property
    def ctl(self) -> Etcdctl:
        """Builds etcdctl commands for this server: `case.ctl("alarm", "list")`."""
        builder = Etcdctl.parse(self.access, self.endpoint)
        return replace(builder, selects_api=self.capture.product.startswith("etcd 3.3"))


class _KnownCounts:
    """`Counts` that raise `NotKnownError` when a rule reads an unknown count."""

    def __init__(self, capture: Capture, asked: set[str]) -> None:
        self._capture = capture
        self._asked = asked

    def __getattr__(self, name: str) -> Any:
        if name in self._capture.unseen:
            raise NotKnownError(name)
        if name in self._capture.estimated:
            self._asked.add(name)
        return getattr(self._capture.counts, name)


def _known[Part](part: Part | None, name: str) -> Part:
    if part is None:
        raise NotKnownError(name)
    return part
