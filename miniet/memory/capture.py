"""`Capture`: a member's memory at one moment, to be shown, saved and compared."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Self

from miniet.common.terminal import escape
from miniet.common.units import counted, size
from miniet.memory.counts import Counts
from miniet.memory.files import Files
from miniet.memory.go_memory import GoMemory
from miniet.memory.health import Health
from miniet.memory.process import ProcessMemory
from miniet.memory.records import Format
from miniet.memory.traced import Traced
from miniet.releases import ARTICLE_RELEASE, release_of

FORMAT = Format("miniet capture", 1, "miniet memory capture")


class Source(StrEnum):
    """What a capture was read from."""

    SERVER = "server"
    DIRECTORY = "directory"
    """A data directory, whether a server runs on it or not. Its counts are those that
    a server would have right after startup."""
    SNAPSHOT = "snapshot"
    """Only the backend's file, without a raft log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Past:
    """Facts about a running miniet's earlier activity that `Counts` does not show."""

    is_defragmented: bool = False
    """Whether the backend was defragmented since the startup."""
    unread_event_count: int = 0
    unread_event_bytes: int = 0
    """How many more events etcd would hold for slow watchers, and their size. etcd
    reads further ahead than miniet. Negative if it shares events that miniet read once
    for each watcher."""
    simulated_mapped_bytes: int | None = None
    """The bytes of the backend file that a real etcd would have resident. None unless
    `miniet explore` has simulated this size for all requests so far."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Capture:
    """The memory usage of a miniet or etcd member, read from a server or its files.

    Every value is exact, estimated or unavailable. `estimated` lists the fields of
    `counts` that are estimates, and `unseen` lists the unavailable ones. `flags` omits
    flags whose values are unknown. Any other field is None if it is unavailable.
    """

    label: str
    """What happened just before the capture, such as `loaded` or `compacted`."""
    time_s: float
    """Unix time of the capture."""
    product: str
    """The program that runs the server or wrote the files, such as `etcd 3.4.23`."""
    source: Source = Source.SERVER
    profile: str = ARTICLE_RELEASE
    """The etcd release whose rules the member follows, such as `3.4` or `3.5.14`.

    The value is a valid argument for `release_of`.
    """
    flags: Mapping[str, str] = field(default_factory=dict)
    """The flags and environment variables in effect that influence memory usage.

    An example is `{"snapshot-count": "100000"}`. A default value is listed if it is
    known to apply. If a flag is missing, its value is unknown.
    """
    counts: Counts
    unseen: tuple[str, ...] = ()
    """The fields of `counts` that are unavailable. Their value 0 is a placeholder."""
    estimated: Mapping[str, str] = field(default_factory=dict)
    """Maps each estimated field of `counts` to the basis of the estimate."""
    bounds: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """Maps some fields of `counts` that are not exact to their least and greatest
    possible value. They make the prediction of the raft log or the keyIndex a range."""
    process: ProcessMemory | None = None
    """The memory usage of the process; None if it runs on another machine."""
    baseline: ProcessMemory | None = None
    """The process's memory usage before its first request, or when tracing began."""
    traced: Traced | None = None
    """The traced allocations; None if tracing is off, and for a real etcd."""
    go: GoMemory | None = None
    """Go's memory statistics; None unless the member is a real etcd."""
    health: Health | None = None
    """The member's health; None for a snapshot file, which does not record it."""
    files: Files | None = None
    """Details of the files that were read; None for a running server."""
    past: Past | None = None
    """Past activity that `counts` does not show; None except for a running miniet."""

    def __post_init__(self) -> None:
        release_of(self.profile)  # rejects an unknown release in an edited file

    def __repr__(self) -> str:
        counts = self.counts
        known = {
            "key_count": counted(counts.key_count, "key"),
            "raft_payload_bytes": f"raft log {size(counts.raft_payload_bytes)}",
            "backend_size_bytes": f"backend {size(counts.backend_size_bytes)}",
        }
        parts = [text for name, text in known.items() if name not in self.unseen]
        if self.process is not None:
            parts.append(f"RSS {size(self.process.resident_bytes)}")
        if self.traced is not None:
            parts.append(f"traced {size(self.traced.total_bytes)}")
        label = f" {self.label!r}" if self.label else ""
        subject = escape(f"<Capture{label} of {self.product}")
        return f"{subject}: {', '.join(parts) or 'no counts'}>"

    @property
    def live_heap_bytes(self) -> int | None:
        """A real etcd's live heap; None unless a garbage collection was just forced."""
        go = self.go
        return go.heap_alloc_bytes if go is not None and go.is_collected else None

    def to_json(self) -> dict[str, Any]:
        """Return a dict for `json.dumps`, with `format`, `version` and all fields."""
        return FORMAT.to_json(self)

    @classmethod
    def from_json(cls, document: Any) -> Self:
        """Build a capture from the output of `to_json`.

        Raises:
            ValueError: the document is not a capture, has an unsupported version, or
                has an invalid field, which the message names.
        """
        return FORMAT.from_json(cls, document)

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the capture to a file; an existing file is replaced.

        Raises:
            OSError: the file cannot be written.
        """
        FORMAT.save(self, path)

    @classmethod
    def load(cls, path: str | os.PathLike[str]) -> Self:
        """Read a file that `save` wrote.

        Raises:
            ValueError: the file is not a valid capture.
            OSError: the file cannot be read.
        """
        return FORMAT.load(cls, path)
