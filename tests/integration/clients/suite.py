"""What a suite is: it installs itself, runs, and says how each test ended."""

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

PORT = 2379
"""Where the server listens: etcd's own port, which some suites have in their tests."""
URL = f"http://127.0.0.1:{PORT}"

PASSED = "passed"
Outcomes = dict[str, str]
"""Name of a test -> `PASSED`, or why not, in one line."""

_REASON_CHARACTERS_MAX = 120
_LOG_CHARACTERS = 2000
_COMMAND_SECONDS_MAX = 3600.0


class Suite(Protocol):
    """Tests of a client, which find a server at `URL`."""

    @property
    def title(self) -> str:
        """Name and version, for the table."""

    def install(self, directory: Path) -> None:
        """Bring sources and tools into `directory`, which is empty.

        Raises:
            SuiteError: they cannot be had here.
        """

    def run(self, directory: Path, log: Path) -> Outcomes:
        """Run all tests once, as installed in `directory`, with their output in `log`.

        Raises:
            SuiteError: the suite itself did not run.
        """


class SuiteError(Exception):
    """A suite cannot be installed or started here; the text says why."""


def reason(text: str) -> str:
    """Make one line of what a failed test said."""
    return " ".join(text.split())[:_REASON_CHARACTERS_MAX]


def run_logged(
    command: Sequence[str | Path],
    log: Path,
    *,
    directory: Path,
    environment: Mapping[str, str] | None = None,
) -> int:
    """Run a command in `directory`, add its output to `log`, return its exit code.

    Raises:
        SuiteError: the program is missing, or has not ended within an hour.
    """
    with open(log, "ab") as file:
        try:
            return subprocess.run(
                command,
                cwd=directory,
                env=outer_environment() | dict(environment or {}),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                timeout=_COMMAND_SECONDS_MAX,
                check=False,
            ).returncode
        except FileNotFoundError as error:
            raise SuiteError(f"{command[0]} is not here") from error
        except subprocess.TimeoutExpired as error:
            raise SuiteError(f"{command[0]} does not end: see {log}") from error


def install_with(
    command: Sequence[str | Path],
    directory: Path,
    *,
    environment: Mapping[str, str] | None = None,
) -> None:
    """Run a command that must succeed, with its output in `install.log`.

    Raises:
        SuiteError: it failed; the text has the end of its output.
    """
    log = directory / "install.log"
    if run_logged(command, log, directory=directory, environment=environment):
        end = log.read_text(errors="replace")[-_LOG_CHARACTERS:]
        raise SuiteError(f"{command[0]} failed; its output ends:\n{end}")


def install_python(
    directory: Path, requirements: Sequence[str | Path], python: str = sys.executable
) -> None:
    """Make a virtual environment for the suite alone, with these packages.

    Raises:
        SuiteError: a package cannot be had.
    """
    install_with([python, "-m", "venv", "venv"], directory)
    install_with([python_of(directory), *PIP, "install", *requirements], directory)


PIP = ("-m", "pip", "--disable-pip-version-check")


def python_of(directory: Path) -> Path:
    """Return the Python of the suite's virtual environment."""
    return directory / "venv/bin/python"


def outer_environment() -> dict[str, str]:
    """Return the environment without Python's, etcd's and etcdctl's variables."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("PYTHON", "ETCD_", "ETCDCTL_"))
    }
