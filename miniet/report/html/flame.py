"""Flame graphs of traced memory: component, then file, then source line."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from html import escape
from pathlib import PurePosixPath
from textwrap import wrap
from typing import Any

from miniet.common.units import counted, size
from miniet.memory.compare import Growth
from miniet.memory.components import Component
from miniet.memory.parts import Part
from miniet.memory.traced import Line
from miniet.report.palette import COLOURS, COMPONENTS

_LINE_CHARACTERS_MIN, _LINES_MAX = 24, 6
"""A label's minimum line width and maximum line count.

Together they fit any source line of miniet, including its trailing comment.
"""
_WIDTH_CHARACTERS = 160


@dataclass(frozen=True, slots=True)
class Flame:
    """One flame graph. All sizes are positive."""

    title: str
    lines: Mapping[Component, Sequence[Line]]
    estimated_bytes: Mapping[Component, int] = field(default_factory=dict)
    """Each component's bytes that cannot be traced to a source line. They are drawn as
    one bar per component, with `reason` as its label."""
    reason: str = "older than the trace, estimated"

    def size_of(self, component: Component) -> int:
        """Return the width of a component's bar, in bytes."""
        traced = sum(line.bytes for line in self.lines.get(component, ()))
        return traced + self.estimated_bytes.get(component, 0)

    @property
    def total_bytes(self) -> int:
        """The width of the graph, in bytes."""
        return sum(map(self.size_of, Component))


def grown(title: str, changes: Mapping[Component, Sequence[Line]]) -> Flame:
    """Return the graph of the lines that have grown."""
    return Flame(
        title, {c: [x for x in lines if x.bytes > 0] for c, lines in changes.items()}
    )


def growth_flames(growth: Growth) -> tuple[Flame, Flame]:
    """Return the graphs of a diff: the lines that grew, and those that shrank."""
    changes = {each.component: each.lines for each in growth.components}
    negated = {
        component: [replace(x, bytes=-x.bytes, blocks=-x.blocks) for x in lines]
        for component, lines in changes.items()
    }
    unseen = {each.component: each.untraced_freed_bytes for each in growth.components}
    freed = replace(grown("Net decrease", negated), estimated_bytes=unseen)
    return grown("Net growth", changes), freed


def flame_json(flame: Flame) -> dict[str, Any]:
    """Return a graph as the rows that `flame.js` draws."""
    total = flame.total_bytes
    bars = [_Bar("all", "", total, "all components", colour=COLOURS[Part.FREED_HEAP])]
    for component in Component:
        if flame.size_of(component):
            colour = COMPONENTS[component].colour
            bars += (replace(bar, colour=colour) for bar in _bars(flame, component))
    return {
        "title": f"{flame.title}: {size(total)}",
        "bars": [bar.to_json(total) for bar in bars],
    }


@dataclass(frozen=True, slots=True)
class _Bar:
    id: str
    parent: str
    bytes: int
    name: str
    source: str = ""
    details: str = ""
    colour: str = ""

    def to_json(self, total_bytes: int) -> dict[str, Any]:
        # Escape the text: it comes from a file or a server, and Plotly reads it as
        # markup.
        name, source, details = (
            escape(text, quote=False) for text in (self.name, self.source, self.details)
        )
        amount = f"{size(self.bytes)} ({self.bytes / total_bytes:.0%})"
        # Plotly shrinks a label until it fits, so narrow bars get shorter lines.
        room = max(_LINE_CHARACTERS_MIN, _WIDTH_CHARACTERS * self.bytes // total_bytes)
        lines = wrap(self.source, room, max_lines=_LINES_MAX, placeholder="…")
        label = f"<b>{name}</b>", amount, *(escape(x, quote=False) for x in lines)
        return {
            "id": self.id,
            "parent": self.parent,
            "bytes": self.bytes,
            "colour": self.colour,
            "label": "<br>".join(filter(None, label)),
            "tip": "<br>".join(filter(None, (details or name, amount, source))),
        }


def _bars(flame: Flame, component: Component) -> Iterator[_Bar]:
    yield _Bar(component, "all", flame.size_of(component), component.label)
    if estimated := flame.estimated_bytes.get(component):
        yield _Bar(f"{component}:estimated", component, estimated, flame.reason)
    by_file: dict[str, list[Line]] = defaultdict(list)
    for line in flame.lines.get(component, ()):
        by_file[line.file].append(line)
    for number, (file, lines) in enumerate(by_file.items()):
        parent, name = f"{component}:{number}", PurePosixPath(file).name
        yield _Bar(parent, component, sum(x.bytes for x in lines), name, details=file)
        for line in lines:
            blocks = f", {counted(line.blocks, 'block')}" if line.blocks > 0 else ""
            place = f"{line.file}:{line.line}{blocks}"
            function = line.function.rpartition(".")[2]  # empty in older captures
            yield _Bar(
                f"{parent}:{line.line}",
                parent,
                line.bytes,
                f"{function}:{line.line}" if function else f"line {line.line}",
                line.source,
                f"{line.function} at {place}" if line.function else place,
            )
