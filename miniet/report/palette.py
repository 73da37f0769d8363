"""The colour of each part of RSS and each component, on pages and in PNG plots."""

from dataclasses import dataclass

from miniet.memory.components import Component
from miniet.memory.parts import Part


@dataclass(frozen=True, slots=True)
class Layer:
    """A band of a stacked chart."""

    name: str
    label: str
    colour: str
    is_live: bool = True
    """False for overhead, such as garbage."""


COLOURS = {
    Part.RAFT_LOG: "#D55E00",
    Part.INDEX: "#009E73",
    Part.LEASES: "#F0E442",
    Part.WATCHERS: "#56B4E9",
    Part.WATCH_BACKLOG: "#CC79A7",
    Part.CONNECTIONS: "#0072B2",
    Part.OPEN_CALLS: "#332288",
    Part.RANGES: "#E69F00",
    Part.UNREAD: "#FDD17A",
    Part.DELETES: "#B8860B",
    Part.FAN_OUT: "#88CCEE",
    Part.DEFRAGMENTATION: "#44AA99",
    Part.SNAPSHOT_SEND: "#F4A582",
    Part.SLOW_PEER: "#8C510A",
    Part.AUTH_TOKENS: "#AA4499",
    Part.V2_STORE: "#999933",
    Part.TRACING: "#882255",
    Part.HOST_PROGRAM: "#117733",
    Part.BUFFERS: "#6A5ACD",
    Part.GARBAGE: "#8A94A3",
    Part.FREED_HEAP: "#C3C9D2",
    Part.RUNTIME: "#5C6675",
    Part.MAPPED_FILE: "#CDB994",
    Part.UNEXPLAINED: "#E8E8E8",
}
"""Colours in stacking order.

The seven most common live parts use the colour-blind-safe palette of Okabe and Ito.
Overhead uses muted tones that differ in lightness.
"""

PARTS = {
    part: Layer(part, part.label, colour, part.is_live)
    for part, colour in COLOURS.items()
}
"""The layers of a process's RSS, in stacking order."""
COMPONENTS = {
    component: Layer(component, component.label, COLOURS[part])
    for component, part in (
        (Component.RAFT, Part.RAFT_LOG),
        (Component.MVCC, Part.INDEX),
        (Component.LEASE, Part.LEASES),
        (Component.WATCH, Part.WATCHERS),
        (Component.SERVER, Part.CONNECTIONS),
        (Component.BACKEND, Part.SLOW_PEER),
        (Component.ENGINE, Part.V2_STORE),
        (Component.WAL, Part.BUFFERS),
    )
}
"""The label and colour of each component in a heap chart, from the bottom up."""

LINE_STYLES = {
    "backend size": ("#737F91", "solid"),
    "backend size in use": ("#E0529F", "dash"),
    "mapped backend": (COLOURS[Part.MAPPED_FILE], "area"),
}
"""The colour and line style of the backend's three sizes."""
