"""The memory of each structure, under the same names for a node, a server and etcd.

Heap sizes come from tracemalloc, and the backend's size from the OS.
"""

import textwrap
import tracemalloc
from collections import Counter
from collections.abc import Iterable, Mapping

from miniet.common.compiled import INTERPRETED_VARIABLE, CompiledError, is_compiled
from miniet.common.units import size
from miniet.memory.attribution import component_of
from miniet.memory.components import Component, GoComponent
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
            f"{name:{width}}{self._text(name):>12}  {_PLACES.get(name, '')}"
            for name in self
        )

    def _text(self, name: str) -> str:
        return size(self[name])


class EtcdSizes(Sizes):
    """Estimated bytes of etcd's heap."""

    def __init__(self, sizes: _Items = (), version: str = "") -> None:
        super().__init__(sizes)
        self._version = version

    def __repr__(self) -> str:
        return "\n".join(f"{name:14}{self.cell(name)}" for name in self)

    def cell(self, name: str) -> str:
        """Return the formatted size of a structure, labeled as an estimate."""
        return f"{'~' + size(self[name]):>13}  estimate for etcd {self._version}"


class NodeSizes(Sizes):
    """A node's or server's bytes by structure, printed beside the estimate for etcd.

    etcd: the estimated bytes of the four heap structures in etcd, under the same names.
    is_estimate: whether its own heap sizes come from its counts, not from tracemalloc.
        The printed table then ends with the reason.
    """

    def __init__(
        self,
        own: _Items = (),
        etcd: EtcdSizes | None = None,
        why_estimated: str = "",
    ) -> None:
        super().__init__(own)
        self.etcd = etcd or EtcdSizes()
        self.is_estimate = bool(why_estimated)
        self._why_estimated = why_estimated

    def __repr__(self) -> str:
        lines = super().__repr__().splitlines()
        for position, name in enumerate(self):
            if name in self.etcd:
                lines[position] += self.etcd.cell(name)
        if self.is_estimate:
            note = f"The heap is estimated from counts, because {self._why_estimated}"
            lines += textwrap.wrap(note, 80)
        return "\n".join(lines)

    def _text(self, name: str) -> str:
        is_estimate = self.is_estimate and _PLACES.get(name) == "heap"
        return "~" * is_estimate + super()._text(name)


def heap_sizes(by_file: Iterable[tracemalloc.Statistic]) -> Sizes:
    """Sum tracemalloc's per-file statistics by structure, using each file's package."""
    totals: Counter[Component | None] = Counter()
    for statistic in by_file:
        totals[component_of(statistic.traceback[0].filename)] += statistic.size
    return Sizes({name: totals[each] for name, each in ON_HEAP.items()})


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


def traced_sizes() -> Sizes:
    """Measure the four heap structures of all nodes and servers in this process."""
    return heap_sizes(tracemalloc.take_snapshot().statistics("filename"))


def named_sizes(by_component: Mapping[Component, int]) -> Sizes:
    """Select the raft log, keyIndex, lease heap and watchers, keyed by their labels."""
    return Sizes({name: by_component[each] for name, each in ON_HEAP.items()})
