"""`GoMemory`: what a real etcd reports about its own heap."""

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class GoMemory:
    """Go's memory metrics, in bytes, and its heap profile by component."""

    heap_alloc_bytes: int
    """All objects, including garbage not yet swept unless a collection was forced."""
    heap_in_use_bytes: int
    """Spans that hold at least one object."""
    heap_idle_bytes: int
    heap_released_bytes: int
    """The part of the idle heap that Go has returned to the system."""
    stack_in_use_bytes: int
    next_gc_bytes: int
    """Heap size at which the next collection ends."""
    is_collected: bool = False
    """A collection was forced right before, so `heap_alloc_bytes` is the live heap."""
    version: str = ""
    """Go version that the server was built with, as `1.19.8`; empty if not known."""
    bytes_by_component: Mapping[str, int] | None = None
    """The heap profile, by `GoComponent`; None without pprof."""

    def live_bytes(self, gogc: int = 100) -> int:
        """Estimate the live heap at the last collection from the goal of the next.

        The last collection was two minutes ago at most. Measured moments after a load:
        4 % off in the median, 13 % at worst; up to 30 % too much right after a start.
        Do not use it for a heap that has come near its GOMEMLIMIT.

        Args:
            gogc: garbage allowed, in percent of the live heap.
        Source: Go's runtime/mgcpacer.go; stacks count from 1.18 on.
        """
        if self.is_collected:
            return self.heap_alloc_bytes
        scanned = (
            0 if self.version.startswith(_STACKS_LEFT_OUT) else self.stack_in_use_bytes
        )
        live = (self.next_gc_bytes - scanned * gogc / 100) / (1 + gogc / 100)
        return min(round(live), self.heap_alloc_bytes)


_STACKS_LEFT_OUT = tuple(f"1.{minor}." for minor in range(9, 18))
