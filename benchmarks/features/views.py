"""The toy node's structures, read as the lists and dicts that they resemble."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from features.row import Row, Run
from miniet import ToyNode

type Fill = Callable[[ToyNode, dict[str, bytes]], tuple[Any, Sequence[Any]]]
"""Fills a node, and returns a view with an index for each of its items."""

PASSES = 5
_open_watchers: list[object] = []


def raft_log(node: ToyNode, pairs: dict[str, bytes]) -> tuple[Any, Sequence[Any]]:
    backend(node, pairs)
    return node.raft_log, range(len(node.raft_log))


def key_index(node: ToyNode, pairs: dict[str, bytes]) -> tuple[Any, Sequence[Any]]:
    backend(node, pairs)
    return node.key_index, list(pairs)


def revisions(node: ToyNode, pairs: dict[str, bytes]) -> tuple[Any, Sequence[Any]]:
    for value in pairs.values():
        node.put("hot", value)
    return node.key_index["hot"], range(len(pairs))


def generations(node: ToyNode, pairs: dict[str, bytes]) -> tuple[Any, Sequence[Any]]:
    for value in [*pairs.values()][::2]:
        node.put("lock", value)
        node.delete("lock")
    return node.key_index["lock"], range(len(node.key_index["lock"]))


def backend(node: ToyNode, pairs: dict[str, bytes]) -> tuple[Any, Sequence[Any]]:
    return node.backend, [node.put(key, value) for key, value in pairs.items()]


def lease_heap(node: ToyNode, pairs: dict[str, bytes]) -> tuple[Any, Sequence[Any]]:
    return node.lease_heap, [node.lease(60 + len(value)) for value in pairs.values()]


def watchers(node: ToyNode, pairs: dict[str, bytes]) -> tuple[Any, Sequence[Any]]:
    _open_watchers.extend(map(node.watch, pairs))
    return node.watchers, range(len(pairs))


def iterate(fill: Fill, run: Run) -> None:
    with ToyNode(snapshot_catchup_entries=2 * run.size) as node:
        view, _ = fill(node, run.pairs())
        with run.timed():
            counts = [sum(1 for _ in view) for _ in range(PASSES)]
        assert counts == [len(view)] * PASSES
        assert len(view) >= run.size


def index(fill: Fill, run: Run) -> None:
    with ToyNode(snapshot_catchup_entries=2 * run.size) as node:
        view, indexes = fill(node, run.pairs())
        with run.timed():
            count = sum(view[each] is not None for each in indexes)
        assert count == len(view) >= run.size


def describe(run: Run) -> None:
    """Print a node that has each of the structures, and each structure."""
    with ToyNode() as node:
        for fill in (backend, lease_heap, watchers):
            fill(node, run.pairs())
        views = node.raft_log, node.key_index, node.backend, node.lease_heap
        with run.timed():
            texts = [str(each) for each in (node, *views, node.watchers)]
    assert str(run.size) in texts[0].replace(",", "")


_VIEWS = {
    "raft_log": raft_log,
    "key_index": key_index,
    "key_index[key]": revisions,
    "backend": backend,
    "lease_heap": lease_heap,
    "watchers": watchers,
}

ROWS = [
    *(
        Row(
            f"ToyNode view: {verb} `{name}`",
            partial(work, fill),
            400,
            "items",
            note="Sorts the heap" if (work, fill) == (iterate, lease_heap) else "",
        )
        for name, fill in _VIEWS.items()
        for verb, work in ((f"{PASSES} loops over", iterate), ("index", index))
    ),
    Row(
        "ToyNode view: index `key_index[key]`, deleted after each put",
        partial(index, generations),
        400,
        "items",
        note="Each index visits the key's generations, which store no positions",
    ),
    Row("ToyNode view: print the node and each view", describe, 400, "items"),
]
