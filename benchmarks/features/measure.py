"""Runs a row's work in a new process, and measures it from outside. Needs Linux.

The worker reports when its timed block begins and ends, and waits at both points while
this process reads the CPU time and memory of the worker and all its descendants.
"""

import multiprocessing
import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from features.row import Run, Work

TIMEOUT_S = 600
_POLL_S = 0.02


class Cost(NamedTuple):
    """What a timed block took.

    peak_bytes: the highest rise of RSS, summed over the processes. A process that
        starts in the block counts in full.
    """

    wall_s: float
    cpu_s: float
    peak_bytes: float


class FailedError(Exception):
    """The work raised an exception or timed out, so it has no valid cost."""


def measure(work: Work, size: int, seed: int, shared: Path) -> Cost:
    """Return the cost of the block that `work` times."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    with ours, TemporaryDirectory(dir=shared) as directory:
        run = Run(size, seed, Path(directory), shared, partial(_timed, theirs))
        worker = context.Process(target=_work, args=(work, run))
        worker.start()
        theirs.close()
        try:
            cost = _observe(worker.pid, ours)
        except EOFError:
            cost = None
        except BaseException:
            _kill(worker.pid)
            raise
        finally:
            worker.join(TIMEOUT_S)
            if worker.is_alive():
                _kill(worker.pid)
    if cost is None or worker.exitcode != 0:
        raise FailedError(f"failed at size {size:,}; see the traceback on stderr")
    return cost


def _work(work: Work, run: Run) -> None:
    # A shell's background job ignores SIGINT, and its children would inherit that.
    # Some rows end their command with that signal.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(run.directory)
    work(run)


@contextmanager
def _timed(pipe: Connection) -> Iterator[None]:
    pipe.send(None)
    pipe.recv()
    begun_s = time.perf_counter()
    yield
    pipe.send(time.perf_counter() - begun_s)
    pipe.recv()


def _observe(worker: int, pipe: Connection) -> Cost:
    """Follow one timed block; raise `EOFError` if the worker exits before its end."""
    deadline_s = time.monotonic() + TIMEOUT_S
    if not pipe.poll(TIMEOUT_S):
        raise FailedError("the set-up timed out")
    pipe.recv()
    for pid in _family(worker):
        with suppress(OSError):
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak RSS
    start, cpu_s = _peaks(worker), _cpu_s(worker)
    pipe.send(None)
    peak_bytes, is_over = 0, False
    while not is_over:
        if time.monotonic() > deadline_s:
            raise FailedError("timed out")
        is_over = pipe.poll(_POLL_S)
        rises = (size - start.get(pid, 0) for pid, size in _peaks(worker).items())
        peak_bytes = max(peak_bytes, sum(rises))
    cost = Cost(pipe.recv(), _cpu_s(worker) - cpu_s, peak_bytes)
    pipe.send(None)
    return cost


def _family(pid: int) -> list[int]:
    """Return a process and its descendants."""
    found = [pid]
    with suppress(OSError):  # a process or thread can end at any time
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):
                children = Path(f"/proc/{pid}/task/{thread}/children").read_text()
                for child in children.split():
                    found += _family(int(child))
    return found


def _kill(worker: int) -> None:
    for pid in _family(worker):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _peaks(worker: int) -> dict[int, int]:
    """Return the peak RSS of each process, except forks, which share their pages."""
    peaks = {}
    for pid in _family(worker):
        with suppress(OSError, KeyError):  # a zombie has no VmHWM
            lines = Path(f"/proc/{pid}/status").read_text().splitlines()
            status = dict(line.split(":", 1) for line in lines)
            if _command(pid) != _command(int(status["PPid"])):
                peaks[pid] = int(status["VmHWM"].split()[0]) * 1024
    return peaks


def _command(pid: int) -> bytes:
    return Path(f"/proc/{pid}/cmdline").read_bytes()


def _cpu_s(worker: int) -> float:
    """Return the CPU time of the worker and its descendants, even of ended ones."""
    total_s = 0.0
    for pid in _family(worker):
        with suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            total_s += (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
            # The clock ID that C's clock_getcpuclockid(pid) returns. Unlike the ticks
            # in /proc, it resolves less than 10 ms.
            total_s += time.clock_gettime(~pid << 3 | 2)
    return total_s
