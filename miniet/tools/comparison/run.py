"""`compare_memory`: starts the node and etcd, and runs the experiment on each."""

import inspect
import os
import sys
import tracemalloc
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any, Protocol

from miniet.common.callbacks import check_result
from miniet.common.directories import TemporaryDirectory
from miniet.common.terminal import escape
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.real_etcd import release_of_binary
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict import profile_of
from miniet.node import limits
from miniet.node.settings import emulated, truncation
from miniet.node.toy_node import ToyNode
from miniet.releases import QUOTA_BYTES, Release
from miniet.server.errors import StartError
from miniet.tools.comparison import arguments, remarks
from miniet.tools.comparison.etcd_calls import EtcdCalls
from miniet.tools.comparison.heap import SAMPLING_RATE
from miniet.tools.comparison.meters import EtcdMeter, NodeMeter
from miniet.tools.comparison.mirrored_calls import MirroredCalls
from miniet.tools.comparison.notes import note_texts, row_notes
from miniet.tools.comparison.result import (
    EtcdReading,
    MemoryComparison,
    NodeReading,
    Stage,
)

_QUOTA_BYTES = 8 << 30
"""The node has no quota, so etcd gets the largest recommended one."""
_START_INDEX = 4
"""The raft index of a new etcd. Its entries add the member, elect it, publish its URLs
and set the cluster version; the node has only the election."""
_SUGGESTION = "pass node=False to run only on etcd, or use miniet.Server"

Experiment = Callable[[Any], object]


class _Meter[Reading](Protocol):
    def begin(self) -> None: ...

    def end(self) -> Reading: ...

    def has_new_requests(self) -> bool: ...


@dataclass(slots=True)
class _Run[Reading]:
    """The finished stages of the experiment on one side, with their names."""

    stages: list[tuple[str, Reading]] = field(default_factory=list)
    has_unmeasured_requests: bool = False


@dataclass(slots=True)
class _Measured:
    """All that was measured so far. It outlives an error in a later stage."""

    on_node: _Run[NodeReading] = field(default_factory=_Run)
    on_etcd: _Run[EtcdReading] = field(default_factory=_Run)
    etcd_meter: EtcdMeter | None = None

    def stages(self) -> tuple[Stage, ...]:
        """Pair the two sides' stages. A side that has not reached one has None."""
        pairs = zip_longest(
            self.on_node.stages, self.on_etcd.stages, fillvalue=(None, None)
        )
        return tuple(
            Stage((name if node else etcd_name) or "", node, etcd)
            for (name, node), (etcd_name, etcd) in pairs
        )

    def result(
        self, release: Release, texts: Mapping[str, str], ending: str
    ) -> MemoryComparison:
        """Return the stages with their notes; `ending` is the last remark, if any."""
        stages, meter = self.stages(), self.etcd_meter
        found: list[str] = []
        if meter:
            found += remarks.heap_remarks(
                stages, meter.failure, has_collected_first=meter.has_collected_first
            )
        if self.on_node.has_unmeasured_requests or self.on_etcd.has_unmeasured_requests:
            found.append(
                "Requests after the last yield were not measured; add a yield."
            )
        found += *remarks.excess_remarks(stages), *remarks.unmeasured_remarks(stages)
        empty = meter.empty if meter and self.on_etcd.stages else {}
        notes = "\n".join(row_notes(stages, empty, texts))
        parts = notes, escape(" ".join([*found, ending]).strip())
        return MemoryComparison(release.name, stages, "\n\n".join(filter(None, parts)))


def compare_memory(
    experiment: Experiment,
    etcd: str | os.PathLike[str] | None = None,
    *,
    node: bool = True,
    **settings: Any,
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

    If a stage raises, or after Ctrl-C, the table of the finished stages is added to the
    exception's notes, which its traceback prints. etcd's authentication must stay off.

    etcd gets a quota of 8 GiB, and inherits variables such as `GOGC`, but no `ETCD_*`.
    Before 3.5.14, it has no flag for `snapshot_catchup_entries`.
    With `node=False`, the experiment's `close()` disconnects until its next `yield` or
    `restart()`. `close()` and `restart()` end all watchers and fail running calls, so
    stop your threads first. An interrupted write can make the heap's measurement fail.

    Each write is repeated on a second etcd, whose heap is measured. On few cores,
    writes can therefore take twice as long. If the second etcd fails, the disk is
    nearly full, or another client writes or stays connected, the heap is measured on
    the first etcd instead. With `node=False`, it is then unknown. A few requests of
    another client can go unnoticed once it has disconnected: ten that add no revision,
    one write for each lease whose TTL has passed, and two for each write that the quota
    rejected.

    Args:
        experiment: takes an object with the node's methods. Each `yield` ends a stage
            and names its column; a plain function is one stage. Code after the last
            `yield` is not measured. On etcd, `advance` waits.
        etcd: the path of an etcd 3.4 to 3.7, or its name on PATH; never an endpoint.
            The node emulates its release. Without it, only the node runs.
        node: with False, only etcd runs. The experiment may then use threads and all
            methods of `EtcdClient`, and the settings may be any of etcd's flags, except
            its addresses and directories.
        **settings: the arguments of `ToyNode`; etcd gets them as flags. A flag's name
            has underscores, as in `quota_backend_bytes=2**26`.
    Returns:
        A table when printed. `stages[0].node.sizes` and `stages[0].etcd.sizes` have
        the bytes of each structure.
    Raises:
        TypeError, ValueError: a setting is unknown, or its value is invalid.
        StartError: the `etcd` program was not found, or rejected a flag's value.
        UnsupportedError: its release lacks a setting, or differs from `emulate`.
    """
    arguments.check_experiment(experiment)
    if not node and etcd is None:
        raise TypeError(
            'node=False needs an etcd to run on; pass etcd="etcd" or a path'
        )
    binary = None if etcd is None else arguments.find_binary(etcd, settings)
    if binary:
        settings["emulate"] = release_of_binary(binary).name
    if node:
        with limits.suggesting(_SUGGESTION):
            arguments.check_node_settings(settings)
    release = emulated(settings.get("emulate"))
    catchup_entries = settings.get(
        "snapshot_catchup_entries",
        settings.get("experimental_snapshot_catchup_entries", 0),
    )
    rule = truncation(release, settings.get("snapshot_count"), catchup_entries)
    flags = arguments.flags_of(binary, settings) if binary else []
    texts = note_texts(release, rule, flags, os.environ)

    measured = _Measured()
    try:
        with _restoring_tracemalloc() as was_tracing:
            if node:
                _run_on_node(experiment, settings, measured.on_node)
                if not was_tracing:
                    tracemalloc.stop()
            if binary:
                _run_on_etcd(experiment, binary, flags, measured)
    except BaseException as error:  # including Ctrl-C
        if measured.stages():
            ending = f"The run ended with the {type(error).__name__} above."
            table = measured.result(release, texts, ending)
            error.add_note(f"\nThe stages that had finished:\n\n{table}")
        raise
    ending = "" if binary else 'To measure a real etcd, pass etcd="etcd" or a path.'
    return measured.result(release, texts, ending)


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


def _start_etcds(binary: str, flags: list[str], stack: ExitStack) -> MirroredCalls:
    """Start two etcds, and return the experiment's client.

    The experiment runs on the first etcd. The second repeats its writes, so that Go's
    heap can be measured there without changing the RSS of the first.
    """

    def start(flags: list[str], environment: dict[str, str]) -> Member:
        with ExitStack() as own:  # after a failure, free the disk space immediately
            directory = own.enter_context(TemporaryDirectory())
            options: dict[str, Any] = {"environment": environment, "has_gates": False}
            cluster = Cluster(1, directory, command=binary, flags=flags, **options)
            member = own.enter_context(cluster).leader
            own.callback(member.kill)  # a graceful stop would save the data first
            stack.enter_context(own.pop_all())
        return member

    quota_flag = "--quota-backend-bytes"
    flags = [f"{quota_flag}={_QUOTA_BYTES}", *flags]
    first = start(flags, {})
    # Put the user's GODEBUG last, so that its memprofilerate overrides the default.
    # Leave out a rate of 0, which would turn the heap profile off.
    given = os.environ.get("GODEBUG", "").split(",")
    kept = (each for each in given if each not in ("", "memprofilerate=0"))
    options = [f"memprofilerate={SAMPLING_RATE}", *kept]
    environment = {"GODEBUG": ",".join(options), "GOGC": "50"}
    # The second etcd has no quota, because its file can reach one a few writes sooner.
    own_flags = ["--enable-pprof", f"{quota_flag}=-1"]
    if release_of_binary(binary).minor > 4:  # only some patches of 3.4 have this flag
        own_flags.append("--unsafe-no-fsync")
    shared = [each for each in flags if not each.startswith("--listen-metrics-urls")]
    second: EtcdCalls | StartError
    try:
        member = start([*shared, *own_flags], environment)
        second = stack.enter_context(EtcdCalls(member))
    except StartError as error:
        second = error
    quotas = (each.partition("=")[2] for each in flags if each.startswith(quota_flag))
    quota_bytes = go_integer([*quotas][-1]) or QUOTA_BYTES
    calls = stack.enter_context(MirroredCalls(first, second, quota_bytes))
    stack.callback(calls.mirror.close)
    return calls


class _PaddedNode(ToyNode):
    """A node whose raft log gets real entries in place of etcd's startup entries."""

    _missing_entry_count = 0


def _run_on_node(
    experiment: Experiment, settings: Mapping[str, Any], run: _Run[NodeReading]
) -> None:
    """Run the experiment on a new node, whose raft log starts at etcd's index."""
    with _PaddedNode(**settings) as node, limits.suggesting(_SUGGESTION):
        while node.raft_log.last_index() < _START_INDEX:
            node.delete("absent")  # adds an entry, but no revision
        # Keep one entry, so that `len(node.raft_log)` is that of a plain node.
        if node.raft_log.first_index() < _START_INDEX:
            node.raft_log.compact(_START_INDEX - 1)
        if not tracemalloc.is_tracing():
            tracemalloc.start()
        _run(experiment, node, NodeMeter(node), "the toy node", run)


def _run_on_etcd(
    experiment: Experiment, binary: str, flags: list[str], measured: _Measured
) -> None:
    """Run the experiment on a new etcd, and add its stages to `measured`."""
    name, node_count = release_of_binary(binary).name, len(measured.on_node.stages)
    _show_progress(f"starting etcd {name}")
    # Programs that compare with the node rely on `heap_bytes` being a number.
    # With node=False, an undisturbed RSS matters more.
    first_flags = [*flags, "--enable-pprof"] if node_count else flags
    with ExitStack() as stack:
        calls = _start_etcds(binary, first_flags, stack)
        meter = measured.etcd_meter = EtcdMeter(
            calls, profile_of(name).go, may_collect_first=node_count > 0
        )
        _run(experiment, calls, meter, f"etcd {name}", measured.on_etcd)
    if node_count not in (0, etcd_count := len(measured.on_etcd.stages)):
        raise ValueError(
            f"the experiment had {node_count} stages on the node, but {etcd_count} on "
            "etcd; it must yield equally often on both"
        )


def _run[Reading](
    experiment: Experiment,
    member: object,
    meter: _Meter[Reading],
    side: str,
    run: _Run[Reading],
) -> None:
    """Run the experiment on one side, and add each stage to `run` as it ends."""
    _show_progress(f"{side}: running the experiment")
    try:
        with closing(_stages(experiment, member)) as names:
            meter.begin()
            for number, given in enumerate(names, 1):
                name = f"stage {number}" if given is None else str(given)
                run.stages.append((name, meter.end()))
                _show_progress(f"{side}: measured {name}")
                meter.begin()
    except BaseException as error:
        note = f"in stage {len(run.stages) + 1} of the experiment, on {side}"
        if isinstance(member, MirroredCalls) and "lease not found" in str(error):
            note += "; there, leases expire in real time, so they may need a longer TTL"
        elif "toy node is closed" in str(error):
            note += "; to measure what close() frees in etcd, pass node=False"
        error.add_note(note)
        raise
    if not run.stages:
        raise ValueError("the experiment did not reach any `yield`, so it has no stage")
    run.has_unmeasured_requests = meter.has_new_requests()


def _stages(experiment: Experiment, member: object) -> Generator[object]:
    result = experiment(member)
    check_result("experiment", result, may_yield=True)
    if inspect.isgenerator(result):
        yield from result
    else:
        yield getattr(experiment, "__name__", None)


def _show_progress(text: str) -> None:
    if sys.stderr is not None and sys.stderr.isatty():
        sys.stderr.write(f"{escape(text)}\n")
