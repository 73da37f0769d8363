"""The memory of each structure, under the same names for a node, a server and etcd.

Heap sizes come from tracemalloc, and the backend's size from the OS.
"""

import gc
import tracemalloc
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path

from miniet.common.compiled import INTERPRETED_VARIABLE, CompiledError, is_compiled
from miniet.common.units import size
from miniet.memory.attribution import component_of
from miniet.memory.components import Component, GoComponent
from miniet.memory.process import read_mapped_bytes
from miniet.memory.tracing import TracingError

ON_HEAP = {
    "raft log": Component.RAFT,
    "keyIndex": Component.MVCC,
    "lease heap": Component.LEASE,
    "watchers": Component.WATCH,
}
REST_OF_SERVER = "rest of the server"
_PLACES = {
    **dict.fromkeys([*ON_HEAP, REST_OF_SERVER], "heap"),
    "backend": "file",
    "mapped backend": "resident part of the file",
}
# The constructors of `Sizes` and its subclasses must work with only this argument,
# because `dataclasses.asdict` copies a dict by calling its class with only the items.
_Items = dict[str, int] | Iterable[tuple[str, int]]


class Sizes(dict[str, int]):
    """A dict from structure name to bytes that prints as a table."""

    def __missing__(self, name: str) -> int:
        raise KeyError(f"no size for {name!r}; use one of {', '.join(map(repr, self))}")

    def __repr__(self) -> str:
        width = max([14, *map(len, self)])
        return "\n".join(
            f"{name:{width}}{size(count):>12}  {_PLACES.get(name, '')}"
            for name, count in self.items()
        )


class EtcdSizes(Sizes):
    """Estimated bytes of etcd's heap.

    note: a caveat that is printed below the sizes; usually empty.
    """

    def __init__(self, sizes: _Items = (), version: str = "", note: str = "") -> None:
        super().__init__(sizes)
        self._version, self.note = version, note

    def __repr__(self) -> str:
        lines = [f"{name:14}{self.cell(name)}" for name in self]
        return "\n".join([*lines, *self.note.splitlines()])

    def cell(self, name: str) -> str:
        """Return the formatted size of a structure, labeled as an estimate."""
        return f"{'~' + size(self[name]):>13}  estimate for etcd {self._version}"


class NodeSizes(Sizes):
    """Measured bytes by structure, printed beside the estimate for etcd.

    etcd: the estimated bytes of the four heap structures in etcd, under the same names.
    """

    def __init__(
        self,
        measured: _Items = (),
        etcd: EtcdSizes | None = None,
        other_node_count: int = 0,
    ) -> None:
        super().__init__(measured)
        self.etcd = etcd or EtcdSizes()
        self._other_node_count = other_node_count

    def __repr__(self) -> str:
        lines = super().__repr__().splitlines()
        for position, name in enumerate(self):
            if name in self.etcd:
                lines[position] += self.etcd.cell(name)
        if count := self._other_node_count:
            nodes = "1 other node" if count == 1 else f"{count} other nodes"
            lines.append(
                f"The measured heap includes {nodes} that a variable or a notebook's "
                "output keeps alive."
            )
        return "\n".join([*lines, *self.etcd.note.splitlines()])


def heap_sizes(by_file: Iterable[tracemalloc.Statistic]) -> Sizes:
    """Sum tracemalloc's per-file statistics by structure, using each file's package."""
    totals: Counter[Component | None] = Counter()
    for statistic in by_file:
        totals[component_of(statistic.traceback[0].filename)] += statistic.size
    return Sizes({name: totals[component] for name, component in ON_HEAP.items()})


def go_heap_sizes(by_component: Mapping[str, int]) -> Sizes:
    """Return the four heap structures of etcd, given the bytes of each `GoComponent`.

    The HTTP/2 stream of a watch is attributed to `GoComponent.CONNECTIONS`, so this
    function adds that whole component to the watchers. To keep client connections out
    of the watchers, do not include their bytes in `by_component`.
    """
    sizes = Sizes({name: by_component[each] for name, each in ON_HEAP.items()})
    sizes["watchers"] += by_component[GoComponent.CONNECTIONS]
    return sizes


def check_can_measure(remedy: str = "") -> None:
    """Raise an error unless tracemalloc is on and can attribute allocations."""
    if is_compiled():
        raise CompiledError(
            "tracemalloc cannot see into the compiled build; run Python with "
            f"{INTERPRETED_VARIABLE}=1"
        )
    if not tracemalloc.is_tracing():
        raise TracingError(
            "tracemalloc is off; call tracemalloc.start() before the writes that you "
            f"want to measure{remedy}"
        )


def measure(backend_path: Path, backend_bytes: int) -> Sizes:
    """Measure the sizes that `ToyNode.memory` returns."""
    check_can_measure()
    gc.collect()  # measure only what is still in use
    sizes = heap_sizes(tracemalloc.take_snapshot().statistics("filename"))
    sizes["backend"] = backend_bytes
    if (mapped_bytes := read_mapped_bytes(backend_path)) is not None:  # only on Linux
        sizes["mapped backend"] = mapped_bytes
    return sizes
