"""Run the user's program on this terminal, and leave none of its processes behind."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path

import click

from miniet.cli.signals import without_ctrl_c
from miniet.system import adopt_orphans

POLL_S = 0.05
_GRACE_S = 5.0


def run(
    words: Sequence[str], environment: Mapping[str, str], may_go_on: Callable[[], bool]
) -> int:
    """Run a program, and return its exit status as a shell reports it.

    Call this inside `exit_on_signals`. Ctrl-C on the terminal is left to the program,
    and a second one kills it. After any other signal, it has a few seconds to end.
    """
    program = _Program(words, environment)

    def is_running() -> bool:
        return program.is_running() and may_go_on()

    try:
        with suppress(KeyboardInterrupt, SystemExit):
            with suppress(SystemExit):
                try:
                    _wait_while(is_running, inf)
                except KeyboardInterrupt:
                    if not (is_from_terminal := _is_in_foreground()):
                        program.send(signal.SIGINT)
                    _wait_while(is_running)
                    if is_from_terminal and is_running():
                        click.echo(
                            "miniet: press Ctrl-C again to kill the command", err=True
                        )
                        _wait_while(is_running, inf)
            program.send(signal.SIGTERM)
            _wait_while(program.pids)
    finally:
        with without_ctrl_c():
            _wait_while(lambda: program.send(signal.SIGKILL))
    code = program.process.wait()
    return code if code >= 0 else 128 - code


class _Program:
    """A child process and, on Linux, all processes that it starts.

    They stay in this process group, so that the terminal and job control reach them.
    """

    def __init__(self, words: Sequence[str], environment: Mapping[str, str]) -> None:
        adopt_orphans()
        self._others = _children(os.getpid())
        # Descriptors from the shell stay open, such as that of `<(...)`.
        self.process = subprocess.Popen(words, env=environment, close_fds=False)

    def is_running(self) -> bool:
        """Return whether the first process runs; reap the orphans that have ended."""
        for pid in _children(os.getpid()) - self._others - {self.process.pid}:
            os.waitpid(pid, os.WNOHANG)
        return self.process.poll() is None

    def pids(self) -> list[int]:
        """Return the remaining processes, parents first."""
        first = {self.process.pid} if self.is_running() else set()
        pids = [*first | _children(os.getpid()) - self._others]
        for pid in pids:
            pids += _children(pid)
        return pids

    def send(self, number: int) -> bool:
        """Send a signal to each process; return whether there was one."""
        pids = self.pids()
        for pid in pids:
            with suppress(OSError):
                os.kill(pid, number)
        return bool(pids)


def _children(pid: int) -> set[int]:
    found: set[int] = set()
    with suppress(OSError):  # the process has just ended
        for path in Path(f"/proc/{pid}/task").glob("*/children"):
            found.update(map(int, path.read_text().split()))
    return found


def _wait_while(is_left: Callable[[], object], timeout_s: float = _GRACE_S) -> None:
    deadline_s = time.monotonic() + timeout_s
    while is_left() and time.monotonic() < deadline_s:
        time.sleep(POLL_S)


def _is_in_foreground() -> bool:
    try:
        with open("/dev/tty") as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False
