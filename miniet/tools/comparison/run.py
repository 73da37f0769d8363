"""`compare_memory`: validates its arguments, and runs the experiment on each side."""

import inspect
import os
import shutil
import sys
import tracemalloc
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any, Protocol, TypeVar

from miniet.common.directories import TemporaryDirectory
from miniet.common.terminal import escape
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.real_etcd import etcd_flags, release_of_binary
from miniet.node import ToyNode
from miniet.releases import can_emulate
from miniet.server.errors import StartError, UnsupportedError
from miniet.tools.comparison.etcd_calls import EtcdCalls
from miniet.tools.comparison.meters import EtcdMeter, NodeMeter
from miniet.tools.comparison.result import EtcdReading, MemoryComparison, Stage

# The node has no backend quota, so give etcd the largest recommended one.
_FLAGS = ("--enable-pprof", f"--quota-backend-bytes={8 << 30}")

Experiment = Callable[[Any], object]
Reading = TypeVar("Reading", covariant=True)


class _Meter(Protocol[Reading]):
    def begin(self) -> None: ...

    def end(self) -> Reading: ...


def compare_memory(
    experiment: Experiment, etcd: str | os.PathLike[str] | None = None, **settings: Any
) -> MemoryComparison:
    """Run an experiment on a new `ToyNode`, then on a throwaway etcd; measure both.

        def experiment(etcd):
            for _ in range(200):
                revision = etcd.put("key", bytes(2**20))
            yield "200 puts"
            etcd.compact(revision)
            etcd.defragment()
            yield "defragmented"

        print(miniet.compare_memory(experiment, "etcd", snapshot_count=100))

    Args:
        experiment: takes an object with the node's methods. Each `yield` ends a stage
            and names its row; a plain function is one stage. Code after the last
            `yield` is not measured. On etcd, `advance` waits.
        etcd: the path of an etcd 3.4 to 3.7, or its name on PATH; never an endpoint.
            The node emulates its release. Without it, only the node runs.
        **settings: the arguments of `ToyNode`; etcd gets them as flags.
    Returns:
        A table when printed. `stages[0].node` and `stages[0].etcd` have the bytes.
    Raises:
        StartError: the `etcd` program was not found.
        UnsupportedError: its release lacks a setting, or differs from `emulate`.
    """
    if not callable(experiment):
        raise TypeError(f"experiment must be a function, not {experiment!r:.80}")
    if inspect.iscoroutinefunction(experiment) or inspect.isasyncgenfunction(
        experiment
    ):
        raise TypeError("experiment must not be async, because the node's calls block")
    binary = None if etcd is None else _find(etcd)
    if binary:
        settings["emulate"] = _emulated(binary, settings)
    with _restoring_tracemalloc() as was_tracing:
        with ToyNode(**settings) as node:  # validates the settings
            command = [binary, *_FLAGS, *etcd_flags(binary, settings)] if binary else []
            version = node.store.release.name
            if not was_tracing:
                tracemalloc.start()
            on_node = _run(experiment, node, NodeMeter(node), "the toy node")
        del node  # frees its raft log before etcd starts
        if not command:
            return MemoryComparison(version, tuple(Stage(*each) for each in on_node))
        if not was_tracing:
            tracemalloc.stop()
        on_etcd = _run_on_etcd(experiment, command, f"etcd {version}")
    if len(on_node) != len(on_etcd):
        raise ValueError(
            f"the experiment had {len(on_node)} stages on the node, but {len(on_etcd)} "
            "on etcd; it must yield equally often on both"
        )
    pairs = zip(on_node, on_etcd, strict=True)
    stages = (Stage(name, reading, real) for (name, reading), (_, real) in pairs)
    return MemoryComparison(version, tuple(stages))


def _find(etcd: str | os.PathLike[str]) -> str:
    name = os.fspath(etcd)
    found = shutil.which(os.path.expanduser(name))
    if found is None:
        raise StartError(
            f"found no program {name!r}; pass the path of an etcd binary or its name "
            "on PATH, not an endpoint. Without this argument, only the node runs"
        )
    return os.path.abspath(found)


def _emulated(binary: str, settings: dict[str, Any]) -> str:
    """Return the binary's version, if the node can emulate it with `settings`."""
    release, wanted = release_of_binary(binary), settings.get("emulate")
    if not can_emulate(release.name):
        raise UnsupportedError(f"{binary} is etcd {release.name}; use 3.4 to 3.7")
    if wanted not in (None, release.line, release.name):
        raise UnsupportedError(
            f"{binary} is etcd {release.name}, not {wanted!r}; leave out emulate="
        )
    if "snapshot_catchup_entries" in settings and not release.catch_up_flag:
        raise UnsupportedError(
            f"etcd {release.name} has no flag for snapshot_catchup_entries; leave it "
            "out, or use 3.5.14 or later"
        )
    return release.name


@contextmanager
def _restoring_tracemalloc() -> Iterator[bool]:
    """Yield whether tracemalloc is on; on exit, restore its state and its peak."""
    was_tracing = tracemalloc.is_tracing()
    _, peak_bytes = tracemalloc.get_traced_memory()
    try:
        yield was_tracing
    finally:
        if was_tracing:
            # Restore the caller's peak. tracemalloc has no setter for it, so briefly
            # allocate enough to reach it. The allocated pages are never touched, so RSS
            # does not grow.
            bytes(max(0, peak_bytes - tracemalloc.get_traced_memory()[0]))
        else:
            tracemalloc.stop()


def _run_on_etcd(
    experiment: Experiment, command: list[str], side: str
) -> list[tuple[str, EtcdReading]]:
    _show_progress(f"starting {side}")
    with ExitStack() as stack:
        directory = stack.enter_context(TemporaryDirectory())
        cluster = Cluster(1, directory, command=command, has_gates=False)
        member = stack.enter_context(cluster).leader
        stack.callback(member.kill)  # a graceful stop would save the data first
        meter = EtcdMeter(member)
        calls = stack.enter_context(EtcdCalls(member, meter.before_restart))
        return _run(experiment, calls, meter, side)


def _run(
    experiment: Experiment, member: object, meter: _Meter[Reading], side: str
) -> list[tuple[str, Reading]]:
    """Return the name and the reading of each stage."""
    readings: list[tuple[str, Reading]] = []
    _show_progress(f"{side}: running the experiment")
    try:
        with closing(_stages(experiment, member)) as names:
            meter.begin()
            for number, given in enumerate(names, 1):
                name = f"stage {number}" if given is None else str(given)
                readings.append((name, meter.end()))
                _show_progress(f"{side}: measured {name}")
                meter.begin()
    except Exception as error:
        error.add_note(f"in stage {len(readings) + 1} of the experiment, on {side}")
        raise
    if not readings:
        raise ValueError("the experiment did not reach any `yield`, so it has no stage")
    return readings


def _stages(experiment: Experiment, member: object) -> Generator[object, None, None]:
    result = experiment(member)
    if inspect.isgenerator(result):
        yield from result
    else:
        yield getattr(experiment, "__name__", None)


def _show_progress(text: str) -> None:
    if sys.stderr is not None and sys.stderr.isatty():
        sys.stderr.write(f"{escape(text)}\n")
