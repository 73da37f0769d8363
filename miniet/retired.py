"""Released names that miniet no longer uses; only `miniet.deprecated` imports this."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from io import StringIO
from typing import Self

from miniet.errors import RequestError
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.predict import profile_of
from miniet.raft import ConfState
from miniet.releases import BASE_RELEASE
from miniet.report.document import Figure
from miniet.report.plot import drawings
from miniet.report.run import Run

BUDGET_BYTES = 64 << 20
VERSION = BASE_RELEASE.name
PROFILES = {name: profile_of(name) for name in ("3.4.9", "3.4", "3.5", "3.6")}


@dataclass(frozen=True, slots=True, order=True)
class Revision:
    """A write transaction (`main`) and the position of a change in it (`sub`)."""

    main: int
    sub: int = 0


@dataclass(frozen=True, slots=True)
class KeyRange:
    """The keys selected by `key` and `range_end` of an etcd request."""

    key: bytes
    range_end: bytes = b""

    @classmethod
    def prefix(cls, prefix: bytes) -> Self:
        """Return the range of all keys that start with `prefix`."""
        if stem := prefix.rstrip(b"\xff"):
            return cls(prefix, stem[:-1] + bytes([stem[-1] + 1]))
        return cls(prefix or b"\0", b"\0")

    @property
    def is_single(self) -> bool:
        """Whether the range selects one key."""
        return not self.range_end

    def __contains__(self, key: bytes) -> bool:
        if self.is_single:
            return key == self.key
        return key >= self.key and (self.range_end == b"\0" or key < self.range_end)


class UnsupportedConfigurationError(RequestError):
    """Never raised: raft supports every membership."""

    def __init__(self, node_id: int, conf_state: ConfState) -> None:
        super().__init__(f"node {node_id:x} does not support {conf_state}")
        self.node_id = node_id
        self.conf_state = conf_state


class PartOf(StrEnum):
    """A part of the resident memory; the value is its name in the legend.

    The parts are in the order of the stack, from the bottom to the top.
    """

    BASELINE = "before the first request"
    LOG = "raft log, payload"
    INDEX = "keys of the index"
    BUFFERS = "uncommitted, payload"
    CLIENTS = "events and responses"
    MAPPED = "mapped backend pages"
    FREED = "freed, kept by Go"
    REST = "everything else"


def split(capture: Capture) -> Mapping[PartOf, int]:
    """Split RSS into known parts and the rest; no part is negative.

    The known parts may add up to more than RSS, because some pages are swapped or were
    never touched. Then the last parts are made smaller.
    """
    process = capture.process
    if process is None:
        return {}
    counts, baseline, go = capture.counts, capture.baseline, capture.go
    known = {
        PartOf.MAPPED: process.mapped_bytes or 0,
        PartOf.BASELINE: (
            baseline.resident_bytes - (baseline.mapped_bytes or 0) if baseline else 0
        ),
        PartOf.LOG: counts.payload_bytes(Component.RAFT),
        PartOf.INDEX: counts.payload_bytes(Component.MVCC),
        PartOf.BUFFERS: counts.payload_bytes(Component.BACKEND),
        PartOf.CLIENTS: counts.payload_bytes(Component.WATCH)
        + counts.payload_bytes(Component.SERVER),
        PartOf.FREED: go.heap_idle_bytes - go.heap_released_bytes if go else 0,
    }
    rest = process.resident_bytes
    parts: dict[PartOf, int] = {}
    for part, held in known.items():
        parts[part] = min(held, rest)
        rest -= parts[part]
    return parts | {PartOf.REST: rest}


def figures(run: Run) -> list[Figure]:
    """Return a run's plots as SVG."""
    found = []
    for name, canvas in drawings(run):
        canvas.savefig(file := StringIO(), format="svg", metadata={"Date": None})
        svg = file.getvalue()
        found.append(Figure(svg[svg.index("<svg") :], name))
    return found
