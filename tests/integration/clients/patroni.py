"""Patroni runs two PostgreSQL servers and fails over from one to the other.

It keeps its state in etcd: who leads (a key with a lease), who may be promoted, and the
settings of both. Its package has no acceptance tests, so these steps are our own.
PostgreSQL comes from the system's packages.
"""

import json
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

from miniet.embedded.cluster.ports import free_ports
from tests.integration.clients.suite import (
    PASSED,
    PORT,
    Outcomes,
    SuiteError,
    install_python,
    outer_environment,
    reason,
)

_STEP_SECONDS_MAX = 90.0
"""Longest wait for a step. The leader's key lasts 20 s, Patroni's least."""
_STOP_SECONDS_MAX = 30.0
_POLL_SECONDS = 0.2


@dataclass(frozen=True, slots=True)
class Patroni:
    """Steps of a cluster's life, each taken after the one before it has held."""

    version: str

    @property
    def title(self) -> str:
        """Name and version."""
        return f"patroni {self.version}"

    def install(self, directory: Path) -> None:
        """Install Patroni; PostgreSQL must be there."""
        _postgres_programs()
        install_python(
            directory, [f"patroni[etcd3]=={self.version}", "psycopg[binary]"]
        )

    def run(self, directory: Path, log: Path) -> Outcomes:
        """Start both servers and go through `_STEPS`."""
        outcomes = dict.fromkeys(_STEPS, "not reached")
        with _two_nodes(directory / "venv/bin/patroni", log) as (one, two):
            for claim, step in _STEPS.items():
                try:
                    step(one, two)
                except _NotHeldError as error:
                    outcomes[claim] = reason(
                        f"not within {_STEP_SECONDS_MAX} s: {error}"
                    )
                    break
                outcomes[claim] = PASSED
        return outcomes


class _NotHeldError(Exception):
    """A step did not come about in time; the text says what was last seen."""


class _Node:
    """One PostgreSQL and the Patroni that runs it, with its data in `directory`."""

    def __init__(self, program: Path, directory: Path, log: BinaryIO) -> None:
        self.name = directory.name
        self.rest_port, self.port = free_ports(2)
        self._data = directory / "data"
        self._settings = directory / "patroni.json"
        self._program = program
        self._log = log
        self._process: subprocess.Popen[bytes] | None = None
        directory.mkdir()
        self._settings.write_text(json.dumps(self._configuration(directory)), "utf-8")

    def start(self) -> None:
        """Start Patroni, which starts PostgreSQL."""
        self._process = subprocess.Popen(
            [*_as_postgres(), self._program, self._settings],
            env=outer_environment(),
            stdout=self._log,
            stderr=self._log,
        )

    def kill(self) -> None:
        """End both as a power failure would."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()
        self._process = None
        postmaster = self._data / "postmaster.pid"
        if postmaster.exists():
            os.kill(int(postmaster.read_text().split()[0]), signal.SIGKILL)

    def stop(self) -> None:
        """Ask Patroni to stop PostgreSQL and to end; nothing if it has ended."""
        if self._process is None:
            return
        self._process.terminate()
        try:
            self._process.wait(_STOP_SECONDS_MAX)
            self._process = None
        except subprocess.TimeoutExpired:
            self.kill()

    def ask(self, path: str, body: dict[str, str] | None = None) -> str:
        """Ask Patroni's own API; return the answer with its status, or the error."""
        data = None if body is None else json.dumps(body).encode()
        url = f"http://127.0.0.1:{self.rest_port}{path}"
        try:
            with urllib.request.urlopen(
                urllib.request.Request(url, data), timeout=_STEP_SECONDS_MAX
            ) as answer:
                return f"{answer.status} {answer.read().decode()}"
        except urllib.error.HTTPError as error:
            return f"{error.code} {error.read().decode()}"
        except OSError as error:
            return str(error)

    def sql(self, statement: str) -> str:
        """Run a statement; return its rows, or what PostgreSQL said."""
        done = subprocess.run(
            [
                *(_postgres_programs() / "psql", "-At", "-c", statement),
                f"postgresql://postgres@127.0.0.1:{self.port}/postgres",
            ],
            capture_output=True,
            text=True,
            check=False,
        )
        return (done.stdout + done.stderr).strip()

    def _configuration(self, directory: Path) -> dict[str, Any]:
        rest, database = (f"127.0.0.1:{port}" for port in (self.rest_port, self.port))
        return {
            "scope": "clients",
            "name": self.name,
            "etcd3": {"host": f"127.0.0.1:{PORT}"},
            "restapi": {"listen": rest, "connect_address": rest},
            "bootstrap": {
                "dcs": {
                    # The shortest that Patroni takes.
                    **{"ttl": 20, "loop_wait": 1, "retry_timeout": 3},
                    # No commit without the other server: none may be lost.
                    "synchronous_mode": True,
                    "postgresql": {"use_pg_rewind": True},
                },
                "initdb": ["data-checksums", {"encoding": "UTF8"}],
            },
            "postgresql": {
                **{"listen": database, "connect_address": database},
                "data_dir": str(self._data),
                "bin_dir": str(_postgres_programs()),
                "pgpass": str(directory / "pgpass"),
                "parameters": {"unix_socket_directories": str(directory)},
                "pg_hba": [
                    "host all all 127.0.0.1/32 trust",
                    "host replication all 127.0.0.1/32 trust",
                ],
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
            },
        }


@contextmanager
def _two_nodes(program: Path, log: Path) -> Iterator[tuple[_Node, _Node]]:
    with (
        tempfile.TemporaryDirectory(prefix="miniet-patroni-") as directory,
        open(log, "ab") as file,
    ):
        one, two = (
            _Node(program, Path(directory, name), file) for name in ("one", "two")
        )
        try:
            yield one, two
        finally:
            two.stop()
            one.stop()


def _await(ask: Callable[[], str], wanted: str) -> None:
    """Ask until the answer begins with `wanted`.

    Raises:
        _NotHeldError: it does not in time.
    """
    deadline_s = time.monotonic() + _STEP_SECONDS_MAX
    while not (answer := ask()).startswith(wanted):
        if time.monotonic() > deadline_s:
            raise _NotHeldError(answer)
        time.sleep(_POLL_SECONDS)


def _first_leads(one: _Node, two: _Node) -> None:
    one.start()
    _await(lambda: one.ask("/leader"), "200")


def _second_follows(one: _Node, two: _Node) -> None:
    two.start()
    _await(lambda: two.ask("/synchronous"), "200")
    _await(lambda: one.sql("CREATE TABLE rows (name text)"), "CREATE TABLE")
    _await(lambda: one.sql("INSERT INTO rows VALUES ('before')"), "INSERT")


def _second_takes_over(one: _Node, two: _Node) -> None:
    one.kill()
    _await(lambda: two.ask("/leader"), "200")


def _row_is_kept(one: _Node, two: _Node) -> None:
    _await(lambda: two.sql("SELECT name FROM rows"), "before")


def _first_comes_back(one: _Node, two: _Node) -> None:
    one.start()
    _await(lambda: one.ask("/synchronous"), "200")


def _lead_is_given_back(one: _Node, two: _Node) -> None:
    _await(lambda: two.ask("/switchover", {"leader": "two", "candidate": "one"}), "200")
    _await(lambda: one.ask("/leader"), "200")
    _await(lambda: one.sql("SELECT name FROM rows"), "before")


_STEPS: dict[str, Callable[[_Node, _Node], None]] = {
    "the first server leads": _first_leads,
    "the second follows": _second_follows,
    "the second leads after the first was killed": _second_takes_over,
    "a committed row is there": _row_is_kept,
    "the first comes back and follows": _first_comes_back,
    "the lead is given back": _lead_is_given_back,
}


def _postgres_programs() -> Path:
    """Return the directory of PostgreSQL's programs.

    Raises:
        SuiteError: there is no PostgreSQL.
    """
    # Debian keeps them out of PATH, in a directory for each version.
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    if (path := shutil.which("initdb")) is not None:
        found.append(Path(path).resolve())
    if not found:
        raise SuiteError("PostgreSQL is not here: install postgresql")
    return found[-1].parent


def _as_postgres() -> Sequence[str]:
    """Return what starts a program as another user than root, which PostgreSQL wants.

    In a user namespace of its own it has that name, and still reaches root's files.
    """
    if os.getuid() != 0:
        return ()
    user = pwd.getpwnam("postgres").pw_uid
    return ("unshare", "--user", f"--map-user={user}", f"--map-group={user}", "--")
