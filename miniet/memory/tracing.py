"""Switch tracemalloc on and off, and read it without stopping the server.

Tracing is process-wide, so two servers in one process share it.

Blocks that exist before `start` are not traced. `read_traced` holds the GIL for a time
proportional to the number of blocks; `read_traced_apart` pauses only for a fork and
does the rest in the child. `benchmarks/run.py tracing` measures the pauses.

Tracing costs about 50 bytes per block, which `Traced.tracer_bytes` reports.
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
"""Stack frames to record per block, which is most of the cost of tracing. Four frames
attribute over 99% of a component's bytes. Three would miss the 6% of a connection's
bytes that `hpack` allocates."""

_APART_S_MAX = 120.0  # the forked child is killed after this time
_READ_BYTES = 1 << 16
# Values that grpcio reads as false.
_GRPC_FALSE = {"0", "f", "false", "n", "no"}
# The forked child only reports memory, so it gets a lower priority than requests.
_CHILD_NICENESS = 10
# Keep the dict keys of lmdb's statistics interned, by holding them in this tuple.
# Otherwise each commit would intern them again, and Python would eventually reallocate
# its table of interned strings. tracemalloc would then attribute that table, about 2
# MB, to the backend.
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
    """Record one stack frame per allocation by default, to make tracing cheaper.

    Call this before tracing starts, in a process that runs only a server.
    """
    global _default_frame_count
    _default_frame_count = 1
    claim_libraries()


def start(frame_count: int = 0) -> None:
    """Trace every block that is allocated from now on, unless tracing is on already.

    Args:
        frame_count: stack frames to record per block; 0 for the default. With fewer
            than `FRAME_COUNT`, many blocks are attributed to no component.
    Raises:
        CompiledError: miniet is running compiled, so blocks have no frames to attribute
            them by.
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

    This holds the GIL while tracemalloc frees its tables: 0.1 s per million blocks, or
    half of that if the process has never forked. The tables cannot be freed in steps.
    """
    tracemalloc.stop()


def read_traced(*, with_snapshot: bool = False) -> Traced:
    """Attribute every traced block to its component, without forking.

    Args:
        with_snapshot: also fill `Traced.packed_snapshot`.

    Raises:
        TracingError: tracing is off.

    Memory: 150 bytes per block while it runs. Cost: one second per million blocks,
    holding the GIL.
    """
    traced, traces = read_sizes()
    return with_details(traced, traces if with_snapshot else None)


def read_sizes() -> tuple[Traced, list[stacks.Trace]]:
    """Like `read_traced`, without source text or snapshot; also return raw traces."""
    _check_tracing()
    # Read these first, because copying the traces allocates memory that would inflate
    # them.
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
    """Fill Python's free list of 2-tuples before the traces are read.

    The free list holds 2,000 freed tuples, about 110 kB. Without this call, tracemalloc
    would still attribute those tuples to the code that last used them.

    Emptying the free list instead would not work. Reading the traces would refill it
    with untraced tuples. The server would then reuse those tuples, and tracemalloc
    would miss them.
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


def read_traced_apart(*, with_snapshot: bool = False) -> Traced:
    """Like `read_traced`, but in a forked process. Call this on a worker thread.

    Redis saves its data in the same way. Other threads pause only during the fork,
    while the kernel copies the page tables. The caller then waits without the GIL. The
    child sees the memory as it was at the fork, and needs about as much extra memory as
    the traces take.

    If forking is not safe, this process reads the traces itself, and other threads
    wait. That is the case on Windows, and in a program that uses grpcio with its fork
    support on. Only miniet's commands turn that support off.

    Args:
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
        answer = _read_child(pid, receiver, monotonic() + _APART_S_MAX)
    finally:
        os.close(receiver)
    traced: Traced = pickle.loads(answer)
    return traced


def _can_fork() -> bool:
    """Return whether this process can fork safely.

    It cannot without `os.fork`, or if grpcio's fork support would start threads in the
    child.
    """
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
            warnings.filterwarnings("ignore", ".*fork", module=__name__)
            pid = os.fork()
        if pid == 0:
            _be_the_child(sender, with_snapshot)
        return pid
    finally:
        os.close(sender)


def _read_child(pid: int, receiver: int, deadline_s: float) -> bytes:
    """Return the child's output and wait for it to exit; kill it at the deadline."""
    # Use `poll`, because `select` rejects file descriptors above 1,023.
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
        # The exit code is unavailable if the program that embeds miniet reaps or
        # ignores its child processes. Assume success if the child sent any output.
        exit_code = 0 if chunks else 1
    if exit_code != 0:
        reason = f"signal {-exit_code}" if exit_code < 0 else f"exit code {exit_code}"
        raise TracingError(
            f"the subprocess that reads the memory traces failed: {reason}"
        )
    return b"".join(chunks)


def _be_the_child(sender: int, with_snapshot: bool) -> NoReturn:
    """In the child: read the traces, send them pickled, and exit without cleanup."""
    exit_code = 1
    try:
        # A garbage collection would write to every shared page, and so copy it.
        gc.disable()
        # Reset the inherited signal handlers, so that a signal simply ends the child.
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)
        _close_all_but(sender)
        os.nice(_CHILD_NICENESS)
        traced, traces = read_sizes()
        # The traces are copied, and analyzing them is faster with tracing off.
        tracemalloc.stop()
        traced = with_details(traced, traces if with_snapshot else None)
        answer = memoryview(pickle.dumps(traced))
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
