"""Runs `miniet serve` as a subprocess that tests can kill, stop and restart."""

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import BinaryIO, Protocol, Self

from miniet.embedded.cluster.ports import free_ports

START_SECONDS_MAX = 20.0
STOP_SECONDS_MAX = 20.0
_POLL_SECONDS = 0.002
_ROOT = Path(__file__).parents[2]


def eventually(
    claim: Callable[[], object],
    seconds_max: float = 15.0,
    pause_s: float = _POLL_SECONDS,
) -> bool:
    """Poll `claim`, and return whether it became true within `seconds_max`."""
    deadline = time.monotonic() + seconds_max
    while not claim():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause_s)
    return True


def wait_until(
    claim: Callable[[], bool],
    what: str,
    seconds_max: float = 60.0,
    pause_s: float = _POLL_SECONDS,
) -> None:
    """Poll until `claim` holds; fail with `what` if it never does.

    The timeout only catches a hang, so it must be long enough for a busy machine.
    """
    assert eventually(claim, seconds_max, pause_s), f"not in {seconds_max} s: {what}"


class NotReady(AssertionError):
    """A server has ended, or did not start to serve in time."""


class Process(Protocol):
    """The part of the `subprocess.Popen` interface that `Served` uses."""

    pid: int

    def poll(self) -> int | None: ...
    def wait(self, timeout: float = ...) -> int: ...
    def kill(self) -> None: ...


class Served:
    """Runs `miniet serve` on a data directory and a free port during a `with` block.

    After `kill()` or `stop()`, `start()` restarts the server on the same directory and
    port. The output of all runs is appended to `log_path`.
    """

    program: Sequence[str] = ("-m", "miniet")
    """The arguments to the Python interpreter that select the program."""
    working_directory: Path | None = _ROOT
    """The server's working directory. None inherits the caller's."""

    def __init__(self, data_dir: str | os.PathLike[str], *flags: str) -> None:
        self.data_dir = Path(data_dir)
        self.flags = flags
        self.environment: dict[str, str] = {}
        (self.port,) = free_ports(1)
        self.log_path = self.data_dir.with_name(self.data_dir.name + ".log")
        self._log_begin = 0
        self.start_seconds = 0.0
        """The duration of the last `start()`."""
        self._process: Process | None = None

    @property
    def endpoint(self) -> str:
        """The `host:port` address for clients."""
        return f"127.0.0.1:{self.port}"

    @property
    def is_running(self) -> bool:
        """Whether the server was started, and not stopped or killed by this object."""
        return self._process is not None

    @property
    def pid(self) -> int:
        """Id of the running process."""
        assert self._process is not None
        return self._process.pid

    @property
    def log(self) -> str:
        """The output of the current or most recent run."""
        with open(self.log_path, "rb") as file:
            file.seek(self._log_begin)
            return file.read().decode(errors="replace")

    @property
    def metrics_url(self) -> str:
        """The URL from `--listen-metrics-urls`, which must be among the flags."""
        found = re.search(r"--listen-metrics-urls=(\S+)", " ".join(self.flags))
        assert found is not None
        return found[1]

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def spawn(self) -> None:
        """Start the process without waiting until it is ready."""
        assert self._process is None or self.has_ended()
        arguments = [*self._arguments(), f"--data-dir={self.data_dir}", *self.flags]
        self.log_path.parent.mkdir(parents=True, exist_ok=True)
        with open(self.log_path, "ab") as log:
            self._log_begin = log.tell()
            self._process = self._launch(arguments, log)

    def _command(self) -> list[str]:
        return [sys.executable, *self.program]

    def _arguments(self) -> list[str]:
        url = f"http://{self.endpoint}"
        return [
            "serve",
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
        ]

    def _is_ready(self) -> bool:
        return "serving version=" in self.log

    def _wait(self, is_ready: Callable[[], bool]) -> None:
        in_time = eventually(lambda: self.has_ended() or is_ready(), START_SECONDS_MAX)
        if self.has_ended() or not in_time:
            raise NotReady(f"the server's log ends:\n{self.log[-4000:]}")

    def _launch(self, arguments: list[str], log: BinaryIO) -> Process:
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("ETCD_")
        }
        return subprocess.Popen(
            [*self._command(), *arguments],
            cwd=self.working_directory,
            env=environment | self.environment,
            stdout=log,
            stderr=log,
        )

    def start(self) -> None:
        """Start the process, and wait until it serves clients."""
        begun = time.monotonic()
        self.spawn()
        try:
            self._wait(self._is_ready)
            self.start_seconds = time.monotonic() - begun
        except BaseException:
            self.kill()
            raise

    def refused(self) -> str:
        """Start the process, expect the startup to fail, and return its output.

        The process must exit with code 1 and print no traceback.
        """
        self.spawn()
        code = self.wait_end()
        assert code == 1, f"exit code {code}; it said:\n{self.log}"
        assert "Traceback" not in self.log, self.log
        return self.log

    def wait_end(self) -> int:
        """Wait for the process to end by itself and return its exit code."""
        process = self._process
        assert process is not None
        try:
            return process.wait(STOP_SECONDS_MAX)
        finally:
            self.kill()

    def stop(self, number: int = signal.SIGTERM) -> int | None:
        """Ask the process to end and return its exit code."""
        self.signal(number)
        return self.wait_end()

    def signal(self, number: int) -> None:
        """Send the process a signal; after SIGSTOP, wait until it cannot respond."""
        os.kill(self.pid, number)
        if number == signal.SIGSTOP:
            wait_until(self._is_frozen, "all threads have stopped")

    def _is_frozen(self) -> bool:
        threads = Path(f"/proc/{self.pid}/task").glob("*/status")
        try:
            return all("State:\tT" in each.read_text() for each in threads)
        except FileNotFoundError, ProcessLookupError:  # a thread has just exited
            return False

    def kill(self) -> None:
        """Kill the process with SIGKILL. Do nothing if it has already exited."""
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.wait()

    def has_ended(self) -> bool:
        """Return whether the process has ended by itself."""
        return self._process is not None and self._process.poll() is not None
