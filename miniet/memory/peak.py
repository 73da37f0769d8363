"""`Peak`: walk the heap, and keep the walk in which the components held the most.

tracemalloc's own peak is one number for the whole process. It includes the caller's
copy of a response, and does not show who held the memory.
"""

import tracemalloc
from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import chain

from miniet.memory.components import Component
from miniet.memory.stacks import Lines, attribute, current_traces, sizes_by_stack

Sizes = Mapping[Component, int]

# A new peak must exceed the last one by the largest of these three margins, so the
# result is too low by at most that much.
_MARGIN_SHARE = 0.03
_MARGIN_BYTES_PER_BLOCK = 2
_MARGIN_BYTES_MIN = 16 * 1024


@dataclass(frozen=True, slots=True)
class Walk:
    """What each source line and each component held at one moment."""

    lines: Lines
    held: Sizes


class Peak:
    """The highest size of all servers in the process. Tracing must be on.

    record_bytes: a traced size that exceeds all earlier ones by the margin.
    """

    def __init__(self, start: Sizes) -> None:
        self._start_bytes = self._peak_bytes = sum(start.values())
        self.record_bytes = self._block_count = self._low_bytes = self._rise_bytes = 0
        self.add(Walk({}, start), start)

    def lines(self) -> Lines:
        """Return what each line of each component held at the peak."""
        held, walked = self._held, self._walk.held
        return {
            c: tuple(
                replace(x, bytes=x.bytes * held[c] // (walked[c] or 1)) for x in lines
            )
            for c, lines in self._walk.lines.items()
        }

    def may_be_exceeded(self, traced_bytes: int) -> bool:
        """Note the process's traced size, and return whether it allows a new peak."""
        if traced_bytes < self._low_bytes:
            self._low_bytes = traced_bytes
        return traced_bytes >= self._low_bytes + self._rise_bytes

    def walk(self) -> Walk:
        """Attribute every traced block."""
        lines, _, other_count = attribute(sizes_by_stack(current_traces()))
        held = {c: sum(line.bytes for line in found) for c, found in lines.items()}
        self._block_count = other_count + sum(x.blocks for x in chain(*lines.values()))
        self.add(walk := Walk(lines, held), held)
        return walk

    def add(self, walk: Walk, held: Sizes, unknown_bytes: int = 0) -> None:
        """Note the present sizes, which may continue an earlier walk by the counts.

        Args:
            unknown_bytes: what the components may hold besides.
        """
        held_bytes = sum(held.values())
        if held_bytes >= self._peak_bytes:
            self._walk, self._held, self._peak_bytes = walk, held, held_bytes
        self.margin_bytes = max(
            round(_MARGIN_SHARE * (self._peak_bytes - self._start_bytes)),
            _MARGIN_BYTES_PER_BLOCK * self._block_count,
            _MARGIN_BYTES_MIN,
        )
        # A new peak needs this rise above the process's lowest size from now on.
        self._low_bytes = tracemalloc.get_traced_memory()[0]
        room_bytes = self.margin_bytes - unknown_bytes
        self._rise_bytes = self._peak_bytes - held_bytes + room_bytes
        self.record_bytes = max(self.record_bytes, self._low_bytes + room_bytes)
