"""Child processes that end with this program, even if it is killed."""

import os
import signal
import socket
import subprocess
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import IO

from miniet.clock import monotonic
from miniet.common.system import keep_from_forks, require_real_files
from miniet.embedded.interrupts import finish
from miniet.embedded.processes.pipe import Pipe
from miniet.server.errors import StartError

STOP_S_MAX = 30.0
_KILL_GROUP = ("/bin/sh", "-c", "read line; kill -9 0")
_POLL_S = 0.005


def pause(seconds: float) -> None:
    """Sleep without `time.sleep`, which a test may have mocked."""
    # Wait on a lock instead of an `Event`: `Event.wait` can turn an exception from a
    # signal handler into a RuntimeError.
    with (held := threading.Lock()):
        held.acquire(timeout=max(0.0, seconds))


def check_can_start(name: str) -> None:
    """Raise `StartError` if pyfakefs is active.

    A restart checks this first, so that it does not stop a server that it cannot start
    again.
    """
    require_real_files(f"start, restart or reset {name}", StartError)


class Process:
    """A child process. Forked copies of this program treat it as ended.

    pipe: carries calls to the child, if the child was started with `has_pipe`.
    is_paused: whether the child was sent SIGSTOP and no SIGCONT.
    """

    def __init__(
        self,
        command: Sequence[str],
        process_group: int,
        *,
        has_pipe: bool = False,
        output: IO[bytes] | int | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Start the process; raise `StartError` if the program cannot run."""
        check_can_start("a server's process")
        self.is_paused = False
        # Do not pass on ETCD_ and ETCDCTL_ variables: the user set them for another
        # server.
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("ETCD_", "ETCDCTL_"))
        }
        ours, theirs = map(keep_from_forks, socket.socketpair())
        self.pipe = Pipe(ours)
        with theirs:
            # The child needs a blocking socket, but gevent makes its own sockets
            # non-blocking and starts programs by forking. So pass a plain duplicate of
            # the file descriptor, set to blocking.
            stdin = os.dup(theirs.fileno())
            try:
                os.set_blocking(stdin, True)
                self._popen = subprocess.Popen(
                    command,
                    stdin=stdin if has_pipe else subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    env=inherited | dict(environment or {}),
                    process_group=process_group,
                )
            except BaseException as error:
                self.pipe.close()
                if isinstance(error, OSError):
                    raise StartError(str(error)) from error
                raise
            finally:
                os.close(stdin)
        self.pid = self._popen.pid

    @property
    def is_running(self) -> bool:
        """Whether the process exists, even if it is paused."""
        if self._popen.returncode is not None:
            return False
        # Ask the kernel, because Ctrl-C inside `Popen.poll` can leave its lock held,
        # and it then reports the process as running forever.
        with suppress(ChildProcessError):  # as in a forked copy of this program
            if not os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                return True
        self._popen.poll()  # reaps the process
        return False

    @property
    def ending(self) -> str:
        """How the process ended, such as `ended by SIGKILL`."""
        code = self._popen.poll() or 0
        if code < 0:
            return f"ended by {signal.Signals(-code).name}"
        return f"ended with exit code {code}"

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal; do nothing if the process has ended."""
        if self.is_running:
            self._popen.send_signal(number)
            if number in (signal.SIGSTOP, signal.SIGCONT):
                self.is_paused = number == signal.SIGSTOP
            # Until SIGSTOP has reached all of its threads, the process can respond.
            if number == signal.SIGSTOP:
                with suppress(ChildProcessError):  # it has ended
                    self.wait_until(self._is_stopped_or_resumed, STOP_S_MAX)

    def _is_stopped_or_resumed(self) -> bool:
        flags = os.WSTOPPED | os.WNOHANG | os.WNOWAIT
        return not self.is_paused or os.waitid(os.P_PID, self.pid, flags) is not None

    def wait_until(self, is_ready: Callable[[], bool], timeout_s: float) -> bool:
        """Poll `is_ready`; return False if the process ends or the time is up first."""
        deadline_s = monotonic() + timeout_s
        while not is_ready():
            if not self.is_running or monotonic() >= deadline_s:
                return False
            pause(_POLL_S)
        return True

    def wait(self, timeout_s: float) -> bool:
        """Return whether the process ends within `timeout_s`."""
        self.wait_until(lambda: False, timeout_s)
        return not self.is_running

    def end(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Send a signal and wait; kill the process after a timeout or Ctrl-C."""
        try:
            if number != signal.SIGKILL:
                self.send_signal(number)
                self.send_signal(signal.SIGCONT)  # a paused process sees no SIGTERM
                self.wait(STOP_S_MAX)
        finally:
            finish(self._kill)

    def _kill(self) -> None:
        self.send_signal(signal.SIGKILL)
        # Count the polls instead of measuring time: a test may have replaced the clock.
        for _ in range(round(STOP_S_MAX / _POLL_S)):
            if not self.is_running:
                break
            pause(_POLL_S)
        self.pipe.close()


class ProcessGroup:
    """A process group that is killed when this program ends, however it ends.

    The group's leader is a shell that kills the group when a pipe from this process
    closes. Ctrl-C does not reach the group, so the program can stop the group's
    processes in order.

    id: for the `process_group` of a `Process`.
    """

    def __init__(self) -> None:
        self._leader = Process(_KILL_GROUP, 0, has_pipe=True, output=subprocess.DEVNULL)
        self.id = self._leader.pid

    def close(self) -> None:
        """Kill all processes of the group."""
        finish(self._kill)

    def _kill(self) -> None:
        if self._leader.is_running:
            os.killpg(self.id, signal.SIGKILL)
        self._leader.end(signal.SIGKILL)
