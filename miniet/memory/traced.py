"""`Traced`: bytes that tracemalloc saw, by component and by source line."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from miniet.memory.components import Component


@dataclass(frozen=True, slots=True)
class Line:
    """Memory that one source line allocated and that is still in use."""

    file: str
    """Path within the project, such as `miniet/raft/memory_storage.py`."""
    line: int
    bytes: int
    blocks: int
    source: str = field(default="", compare=False)
    """The text of the line; empty if unknown."""
    function: str = field(default="", compare=False)
    """The enclosing function, such as `MemoryStorage.append`; empty if unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Traced:
    """A tracemalloc snapshot: blocks allocated since tracing was switched on."""

    since_s: float
    """Unix time at which tracing began."""
    frame_count: int
    """Number of stack frames recorded per block."""
    bytes_by_component: Mapping[Component, int]
    """Bytes attributed to each component; 0 for a component that has none."""
    blocks_by_component: Mapping[Component, int]
    other_bytes: int
    """Bytes attributed to no component: libraries and the interpreter itself."""
    other_blocks: int
    measurement_bytes: int = 0
    """The part of `other_bytes` that measuring allocated, such as earlier captures."""
    peak_bytes: int
    """Peak traced bytes of the whole process, since tracing began or the peak was
    reset."""
    tracer_bytes: int
    """Size of tracemalloc's own tables; no other value includes them."""
    lines: Mapping[Component, tuple[Line, ...]]
    """The source lines of each component, largest first."""
    untraced_bytes: Mapping[Component, int] | None = None
    """Bytes that each component already held when tracing began, estimated from its
    counts; None if unknown. tracemalloc sees neither this memory nor its release."""
    packed_snapshot: str = field(default="", repr=False)
    """All blocks with their stacks, for `stacks.unpack`; empty unless requested."""

    @property
    def total_bytes(self) -> int:
        """All traced bytes, without `tracer_bytes`."""
        return sum(self.bytes_by_component.values()) + self.other_bytes
