"""Forks servers from a process, the nursery, that has already imported miniet.

A startup then takes 0.1 s instead of 0.4 s, which helps tests that start dozens of
servers. After the fork, the child runs the same code as `miniet serve`. A kill during
startup therefore interrupts file operations rather than imports.
"""

import atexit
import functools
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import BinaryIO

from tests.support.served import Process, Served, wait_until

_ROOT = Path(__file__).parents[2]


class Nursery:
    """The process that forks servers. Each command and response is a line of JSON."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.support.nursery"],
            cwd=_ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def ask(self, *command: object) -> int | None:
        """Send one command and return its response."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps(command) + "\n")
        self._process.stdin.flush()
        answer: int | None = json.loads(self._process.stdout.readline())
        return answer

    def close(self) -> None:
        """Stop the process, and close its pipes."""
        with self._process:
            self._process.kill()


@functools.cache
def the_nursery() -> Nursery:
    """Return the shared nursery, which runs until this process exits."""
    nursery = Nursery()
    atexit.register(nursery.close)
    return nursery


class ForkedServed(Served):
    """A `Served` whose process comes from the nursery."""

    def _launch(self, arguments: list[str], log: BinaryIO) -> Process:
        return _Forked(arguments, self.log_path, self.environment)


class _Forked:
    """A forked server, with the methods of a `subprocess.Popen`."""

    def __init__(
        self, arguments: list[str], log_path: Path, environment: dict[str, str]
    ) -> None:
        pid = the_nursery().ask("fork", arguments, str(log_path), environment)
        assert pid is not None
        self.pid = pid
        self._code: int | None = None

    def poll(self) -> int | None:
        if self._code is None:
            self._code = the_nursery().ask("poll", self.pid)
        return self._code

    def wait(self, timeout: float = 20.0) -> int:
        wait_until(lambda: self.poll() is not None, "the server has ended", timeout)
        assert self._code is not None
        return self._code

    def kill(self) -> None:
        if self.poll() is None:
            os.kill(self.pid, 9)


def _poll(pid: int) -> int | None:
    found, status = os.waitpid(pid, os.WNOHANG)
    return os.waitstatus_to_exitcode(status) if found else None


def _serve_commands() -> list[str] | None:
    """Run commands from stdin.

    Return the server's arguments in a forked child, or None in the parent at EOF.
    """
    for line in sys.stdin:
        command, *rest = json.loads(line)
        if command == "poll":
            answer = _poll(*rest)
        else:
            arguments, log_path, environment = rest
            answer = os.fork()
            if not answer:
                os.environ.update(environment)
                _become_a_server(log_path)
                return list(arguments)
        sys.stdout.write(json.dumps(answer) + "\n")
        sys.stdout.flush()
    return None


def _become_a_server(log_path: str) -> None:
    """Detach from the nursery's pipes, and redirect stdout and stderr to the log."""
    nothing = os.open(os.devnull, os.O_RDONLY)
    log = os.open(log_path, os.O_WRONLY | os.O_APPEND)
    os.dup2(nothing, 0)
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.close(nothing)
    os.close(log)


def main() -> None:
    """Run the nursery process."""
    # Import everything that a server needs, so that the children do not have to.
    import miniet.cli.group
    import miniet.cli.serve
    import miniet.server.http.pages

    for name in [name for name in os.environ if name.startswith("ETCD_")]:
        del os.environ[name]
    # Threads do not survive a fork. grpcio starts none before it is first used.
    assert len([*Path("/proc/self/task").glob("*")]) <= 1  # 0 if there is no /proc
    arguments = _serve_commands()
    if arguments is not None:
        miniet.cli.group.main(arguments, prog_name="miniet")


if __name__ == "__main__":
    main()
