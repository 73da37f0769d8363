"""Switch tracemalloc on and off, and read it without stopping the server.

Tracing belongs to the whole process: two servers in one process share it.

Blocks that exist before `start` are not traced. `read_traced` holds the GIL for a time
proportional to the number of blocks; `read_traced_apart` pauses only for a fork and
does the rest in the child. `benchmarks/run.py tracing` measures the pauses.

Tracing takes about 50 bytes per block, `Traced.tracer_bytes`.
"""

import gc
import os
import pickle
import select
import signal
import sys
import tracemalloc
import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from operator import attrgetter
from typing import NoReturn

from miniet.clock import monotonic, time
from miniet.common.compiled import INTERPRETED_VARIABLE, CompiledError, is_compiled
from miniet.memory import stacks
from miniet.memory.attribution import claim_libraries, is_measurement
from miniet.memory.components import Component
from miniet.memory.traced import Line, Traced

FRAME_COUNT = 4
"""Frames to keep per block. Recording frames is most of the cost of tracing. Four reach
a component for over 99% of its bytes; three would miss 6% of a connection's, which
`hpack` allocates."""

_APART_S_MAX = 120.0
_READ_BYTES = 1 << 16
# Values that grpcio reads as false.
_GRPC_FALSE = {"0", "f", "false", "n", "no"}
# Requests are more urgent than the child, which only reports memory.
_CHILD_NICENESS = 10
# This tuple keeps the keys of lmdb's statistics interned. Without it, each commit
# interns them again, until Python reallocates its table of interned strings.
# tracemalloc would then attribute that table, about 2 MB, to the backend.
_LMDB_KEYS = (
    *("psize", "depth", "branch_pages", "leaf_pages", "overflow_pages", "entries"),
    *("map_addr", "map_size", "last_pgno", "last_txnid", "max_readers", "num_readers"),
)

# When tracing began in this process. If Python was started with `-X tracemalloc`, this
# is the time of this module's import.
_since_s = time()
_default_frame_count = FRAME_COUNT


class TracingError(RuntimeError):
    """Tracing is off, or the process that reads the traces has failed."""


def use_one_frame() -> None:
    """Make tracing cheaper in a process that runs only a server; call this first."""
    global _default_frame_count
    _default_frame_count = 1
    claim_libraries()


def start(frame_count: int = 0) -> None:
    """Trace every block that is allocated from now on, unless tracing is on already.

    Args:
        frame_count: frames to keep per block; 0 for the default. With fewer than
            `FRAME_COUNT`, many blocks are attributed to no component.
    Raises:
        CompiledError: miniet runs compiled, so blocks have no frames to book them by.
    """
    global _since_s
    if not tracemalloc.is_tracing():
        if is_compiled():
            raise CompiledError(
                "memory tracing does not work in compiled code; restart miniet with "
                f"{INTERPRETED_VARIABLE}=1"
            )
        tracemalloc.start(frame_count or _default_frame_count)
        _since_s = time()


def stop() -> None:
    """Stop tracing and forget all traces. Does nothing if tracing is off.

    This holds the GIL while tracemalloc frees its tables: 0.1 s per million blocks,
    half of that if there was no fork before. The tables cannot be freed in steps.
    """
    tracemalloc.stop()


def is_tracing() -> bool:
    """Tell whether tracing is on."""
    return tracemalloc.is_tracing()


def read_traced(*, with_snapshot: bool = False) -> Traced:
    """Book every traced block to its component, in this process.

    Args:
        with_snapshot: also fill `Traced.packed_snapshot`.
    Raises:
        TracingError: tracing is off.
    Memory: 150 bytes per block while it runs. Cost: a second per million blocks, with
        the GIL.
    """
    return _reading(with_snapshot)()


def _reading(with_snapshot: bool) -> Callable[[], Traced]:
    """Copy the current traces; return a function that analyses them.

    The returned function runs faster if tracing is switched off before.
    """
    traced, traces = read_sizes()
    return lambda: with_details(traced, traces if with_snapshot else None)


def read_sizes() -> tuple[Traced, list[stacks.Trace]]:
    """Do only the quick part of `read_traced`; also return the raw traces."""
    _check_tracing()
    # Read these first: copying the traces takes memory, which would count here.
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracer_bytes = tracemalloc.get_tracemalloc_memory()
    traces = stacks.current_traces()
    sizes = stacks.sizes_by_stack(traces)
    lines, other_bytes, other_blocks = stacks.attribute(sizes)
    traced = Traced(
        since_s=_since_s,
        frame_count=tracemalloc.get_traceback_limit(),
        bytes_by_component=_sums(lines, attrgetter("bytes")),
        blocks_by_component=_sums(lines, attrgetter("blocks")),
        other_bytes=other_bytes,
        other_blocks=other_blocks,
        measurement_bytes=sum(sum(sizes[s]) for s in sizes if is_measurement(s)),
        peak_bytes=peak_bytes,
        tracer_bytes=tracer_bytes,
        lines=lines,
    )
    return traced, traces


def with_details(traced: Traced, traces: list[stacks.Trace] | None) -> Traced:
    """Add the text of each source line, and a snapshot if there are `traces`."""
    packed = "" if traces is None else stacks.pack(traces)
    return replace(
        traced, lines=stacks.with_source(traced.lines), packed_snapshot=packed
    )


def claim_free_pairs() -> None:
    """Fill Python's free list of 2,000 pairs, about 110 kB, before a reading.

    Dead pairs would count for their last user. An empty list would instead get the
    reading's untraced pairs, and hide those that the server creates next.
    """
    list(zip(bytes(2000), bytes(2000), strict=True))


def _check_tracing() -> None:
    if not tracemalloc.is_tracing():
        raise TracingError(
            "memory tracing is off; call set_tracing(True) or pass --trace on before "
            "reading traces"
        )


def _sums(
    lines: Mapping[Component, Sequence[Line]], figure: Callable[[Line], int]
) -> dict[Component, int]:
    return {component: sum(map(figure, found)) for component, found in lines.items()}


def read_traced_apart(
    seconds_max: float = _APART_S_MAX, *, with_snapshot: bool = False
) -> Traced:
    """Do the work of `read_traced` in a forked process. Call this on a thread.

    Redis saves its data in the same way. Other threads stop only during the fork, while
    the kernel copies the page tables; then the caller waits without the GIL. The child
    sees the memory as it was at the fork, and needs as much memory again as the traces.

    If a fork is not safe, this process reads the traces itself and other threads wait.
    That is so on Windows, and in a program that uses grpcio with its fork support on.
    Only miniet's commands turn that off.

    Args:
        seconds_max: time after which the child is killed.
        with_snapshot: also fill `Traced.packed_snapshot`.
    Raises:
        TracingError: tracing is off, or the child failed or took too long.
        OSError: the system cannot start another process.
    """
    _check_tracing()
    if not _can_fork():
        return read_traced(with_snapshot=with_snapshot)
    receiver, sender = os.pipe()
    try:
        pid = _fork_reader(receiver, sender, with_snapshot)
        answer = _read_child(pid, receiver, monotonic() + seconds_max)
    finally:
        os.close(receiver)
    traced: Traced = pickle.loads(answer)
    return traced


def _can_fork() -> bool:
    """Tell whether a forked child would have only the calling thread."""
    if not hasattr(os, "fork"):
        return False
    grpc_follows = os.environ.get("GRPC_ENABLE_FORK_SUPPORT", "1").lower()
    return "grpc" not in sys.modules or grpc_follows in _GRPC_FALSE


def _fork_reader(receiver: int, sender: int, with_snapshot: bool) -> int:
    # Python warns of a fork while other threads run, because a lock that such a thread
    # holds stays locked in the child. This child takes only one shared lock, that of
    # the allocator, which the C library keeps usable. If the child hangs, it is killed.
    try:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", ".*fork", DeprecationWarning, __name__)
            pid = os.fork()
        if pid == 0:
            _be_the_child(sender, with_snapshot)
        return pid
    finally:
        os.close(sender)


def _read_child(pid: int, receiver: int, deadline_s: float) -> bytes:
    """Return what the child sends, and wait for its end; kill it at the deadline."""
    # `select` would not take file descriptors above 1,023.
    poll = select.poll()
    poll.register(receiver, select.POLLIN)
    chunks = []
    while poll.poll(max(deadline_s - monotonic(), 0) * 1000):
        chunk = os.read(receiver, _READ_BYTES)
        if not chunk:
            break
        chunks.append(chunk)
    else:
        os.kill(pid, signal.SIGKILL)
    try:
        exit_code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    except ChildProcessError:
        # The program that uses miniet has already waited for all its children, or it
        # ignores them: the exit code is lost.
        exit_code = 0 if chunks else 1
    if exit_code != 0:
        reason = f"signal {-exit_code}" if exit_code < 0 else f"exit code {exit_code}"
        raise TracingError(
            f"the subprocess that reads the memory traces failed: {reason}"
        )
    return b"".join(chunks)


def _be_the_child(sender: int, with_snapshot: bool) -> NoReturn:
    """Read the traces, send them pickled, and end without cleaning anything up."""
    exit_code = 1
    try:
        # A collection would write to every shared page, and so copy it.
        gc.disable()
        # The child inherits the parent's signal handlers; a signal must simply end it.
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)
        _close_all_but(sender)
        os.nice(_CHILD_NICENESS)
        book = _reading(with_snapshot)
        # With tracing on, the rest would be slower.
        tracemalloc.stop()
        answer = memoryview(pickle.dumps(book()))
        while answer:
            answer = answer[os.write(sender, answer) :]
        exit_code = 0
    finally:
        os._exit(exit_code)


def _close_all_but(kept: int) -> None:
    """Close all inherited file descriptors except `kept`.

    A socket must close when the parent closes it, and no file may stay locked if the
    parent dies.
    """
    for name in os.listdir("/dev/fd"):
        if int(name) != kept:
            with suppress(OSError):  # `listdir` has closed its own descriptor already
                os.close(int(name))
