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

from miniet.cli.signals import recording_signals
from miniet.common.system import adopt_orphans, restore_terminal, terminal_settings
from miniet.common.units import counted

POLL_S = 0.05
_GRACE_S = 5.0
_SECOND_CTRL_C_S = 3.0


def run(
    words: Sequence[str], environment: Mapping[str, str], may_go_on: Callable[[], bool]
) -> int:
    """Run a program, and return its exit status as a shell reports it.

    Ctrl-C on the terminal is left to the program, and two in a row kill it. After any
    other signal, the program has a few seconds to exit before it is killed.
    """
    settings = terminal_settings()
    with recording_signals() as received:
        program = _Program(words, environment)
        try:
            _supervise(program, may_go_on, received)
        finally:
            _wait_while(lambda: program.send(signal.SIGKILL))
        code = program.process.wait()
    if code < 0 and settings and terminal_settings():
        # A program killed by a signal may have left echo off. Restore the terminal, as
        # a shell does.
        restore_terminal(settings)
    return code if code >= 0 else 128 - code


def _supervise(
    program: _Program, may_go_on: Callable[[], bool], received: list[int]
) -> None:
    """Handle signals until the program exits or the caller must kill it."""

    def wait(timeout_s: float) -> bool:
        """Wait for exit, a signal or the timeout; return whether to keep running."""
        _wait_while(
            lambda: program.is_running() and may_go_on() and not received, timeout_s
        )
        return program.is_running() and may_go_on()

    has_explained = False
    while wait(inf) and received.pop(0) == signal.SIGINT:
        # Only a terminal delivers Ctrl-C to the program too. Without one, forward the
        # SIGINT.
        if terminal_settings() is None:
            program.send(signal.SIGINT)
            wait(_GRACE_S)
            break
        is_running = wait(_SECOND_CTRL_C_S)
        if signal.SIGINT in received:
            return
        if is_running and not has_explained:
            click.echo("miniet: press Ctrl-C twice to kill the command", err=True)
            has_explained = True
    received.clear()
    if not program.is_running() and (left := program.pids()):
        processes = counted(len(left), "process", "processes")
        click.echo(f"miniet: ending {processes} that the command left behind", err=True)
    program.send(signal.SIGTERM)
    _wait_while(lambda: program.pids() and signal.SIGINT not in received)


class _Program:
    """A child process and, on Linux, all processes that it starts.

    They stay in this process group, so that the terminal and job control reach them.
    """

    def __init__(self, words: Sequence[str], environment: Mapping[str, str]) -> None:
        adopt_orphans()
        self._others = _children(os.getpid())
        # Keep the file descriptors inherited from the shell open, as for `<(...)`.
        self.process = subprocess.Popen(words, env=environment, close_fds=False)

    def is_running(self) -> bool:
        """Return whether the direct child is running, and reap exited orphans."""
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
        """Send a signal to each remaining process; return whether there were any."""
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
