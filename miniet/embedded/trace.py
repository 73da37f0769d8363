"""`MemoryTrace`: a tracemalloc diff of a block of code, by server component."""

from miniet.memory.capture import Capture
from miniet.memory.compare import compare
from miniet.memory.components import Component
from miniet.units import KIB, signed_size

_COUNTS = {
    Component.RAFT: {"raft_entry_count": ("entry", "entries")},
    Component.MVCC: {
        "index_key_count": ("key", "keys"),
        "index_revision_count": ("revision", "revisions"),
    },
    Component.LEASE: {"lease_count": ("lease", "leases")},
    Component.WATCH: {"watcher_count": ("watcher", "watchers")},
    Component.SERVER: {"connection_count": ("connection", "connections")},
}


class MemoryTrace:
    """Memory that the server allocated in a block and still held at its end.

    `print(trace)` shows a table, and `trace["raft"]` is one component's growth in
    bytes. Allocations of the calling code and its client are left out.

    Attributes:
        before, after: the captures at both ends of the block.
    """

    def __init__(self, before: Capture) -> None:
        self.before = before
        self.after: Capture | None = None

    @property
    def by_component(self) -> dict[Component, int]:
        """Growth in bytes of each component that changed, largest change first."""
        if self.after is None:
            raise RuntimeError("the trace is incomplete; read it after the with block")
        changed = compare(self.before, self.after).components
        return {each.component: each.growth_bytes for each in changed}

    @property
    def total_bytes(self) -> int:
        """Growth of the server's Python heap."""
        return sum(self.by_component.values())

    def __getitem__(self, name: str) -> int:
        for component in Component:
            if name in (component, component.label):
                return self.by_component.get(component, 0)
        labels = ", ".join(repr(component.label) for component in Component)
        raise KeyError(f"unknown component {name!r}; use one of {labels}")

    def __repr__(self) -> str:
        if self.after is None:
            return "<MemoryTrace, incomplete>"
        rows = [
            (component.label, size, self._contents(component))
            for component, size in self.by_component.items()
        ]
        noise_bytes = max(KIB, abs(self.total_bytes) // 100)
        rows = [row for row in rows if row[2] or abs(row[1]) >= noise_bytes]
        if other := self.total_bytes - sum(size for _, size, _ in rows):
            rows.append(("other", other, ""))
        rows.append(("Python heap", self.total_bytes, ""))
        database = self._growth("backend_size_bytes")
        rows.append(("database file", database, "memory-mapped, not on the heap"))
        lines = [f"{'Component':<22}{'Growth':>11}  Contents"]
        lines += (
            f"{name:<22}{signed_size(size):>11}  {note}" for name, size, note in rows
        )
        return "\n".join(line.rstrip() for line in lines)

    def _growth(self, count: str) -> int:
        assert self.after is not None
        return int(
            getattr(self.after.counts, count) - getattr(self.before.counts, count)
        )

    def _contents(self, component: Component) -> str:
        return ", ".join(
            f"{growth:+,} {one if abs(growth) == 1 else many}"
            for count, (one, many) in _COUNTS.get(component, {}).items()
            if (growth := self._growth(count))
        )
