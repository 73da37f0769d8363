"""Runs clients' own tests on etcd and on miniet, and prints what differs.

python -m tests.integration.clients [--release 3.6] [NAME ...]
"""

import argparse
import shutil
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from miniet.embedded.cluster.cluster import MINIET, Address, Cluster
from tests.integration.clients.kubernetes import Kubernetes
from tests.integration.clients.patroni import Patroni
from tests.integration.clients.python_suites import PYTHON_SUITES
from tests.integration.clients.suite import (
    PASSED,
    PORT,
    URL,
    Outcomes,
    Suite,
    SuiteError,
)
from tests.support.binaries import etcd_version, find_binary

CACHE = Path.home() / ".cache/miniet/clients"
SUITES: dict[str, Suite] = {
    **PYTHON_SUITES,
    "patroni": Patroni("4.1.5"),
    "kubernetes": Kubernetes("v0.35.12"),
}
MEMBERS = {"python-etcd3": 3, "aetcd": 3}
"""Members of the cluster that a suite is written for, if not one. These two find the
members `pifpaf1` and `pifpaf2` by their command lines, and stop them by SIGSTOP."""


def main() -> int:
    """Run the suites; 1: one did not run, or a test passes on etcd alone."""
    options = _parser().parse_args()
    if unknown := set(options.names) - SUITES.keys():
        sys.exit(f"no such client: {', '.join(sorted(unknown))}")
    binary = find_binary("etcd", options.release)
    if binary is None:
        sys.exit(f"there is no etcd {options.release} to compare with")
    if _is_taken():
        sys.exit(f"{URL} is taken: the tests would write into whatever serves there")
    _print(f"| Client | etcd {etcd_version(binary)} | miniet, of these | Differ |")
    _print("|---|---|---|---|")
    # All of them run, whatever the one before has brought.
    results = [
        _compare(name, options.release, binary) for name in options.names or SUITES
    ]
    return int(not all(results))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.integration.clients",
        description=f"Run clients' own tests on etcd and on miniet, both on {URL}.",
        epilog=f"Clients: {', '.join(SUITES)}. What is installed stays in {CACHE}.",
    )
    parser.add_argument(
        "--release",
        default="3.6",
        help="etcd release of both servers (default: %(default)s)",
    )
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help="clients to test (default: all)"
    )
    return parser


def _compare(name: str, release: str, binary: str) -> bool:
    """Run a suite on both servers, print its row, return whether miniet passes."""
    suite = SUITES[name]
    try:
        directory = _installed(name, suite)
        with _server(f"{name}/etcd-server", None, (binary,)):
            on_etcd = _run(name, directory, "etcd")
        with _server(f"{name}/miniet-server", release, MINIET):
            on_miniet = _run(name, directory, "miniet")
    except SuiteError as error:
        _say(f"{name}: {error}")
        _print(f"| {suite.title} | not run | | |")
        return False
    passed = [test for test, ended in on_etcd.items() if ended == PASSED]
    differ = [test for test in passed if on_miniet.get(test) != PASSED]
    for test in differ:
        _say(f"  {test}: {on_miniet.get(test, 'did not run')}")
    _print(
        f"| {suite.title} | {len(passed)} of {len(on_etcd)} "
        f"| {len(passed) - len(differ)} of {len(passed)} | {', '.join(differ)} |"
    )
    return bool(passed) and not differ


def _installed(name: str, suite: Suite) -> Path:
    """Return the suite's directory, installed anew if the suite's row has changed."""
    directory = CACHE / name
    mark = directory / "installed"
    if not mark.exists() or mark.read_text("utf-8") != repr(suite):
        _say(f"{name}: installing {suite.title}")
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        suite.install(directory)
        mark.write_text(repr(suite), "utf-8")
    return directory


def _run(name: str, directory: Path, server: str) -> Outcomes:
    log = directory / f"{server}.log"
    log.unlink(missing_ok=True)
    _say(f"{name}: running on {server}; output in {log}")
    begun_s = time.monotonic()
    outcomes = SUITES[name].run(directory, log)
    passed = sum(ended == PASSED for ended in outcomes.values())
    took_s = time.monotonic() - begun_s
    _say(f"{name}: {passed} of {len(outcomes)} passed on {server}, {took_s:.0f} s")
    return outcomes


@contextmanager
def _server(name: str, release: str | None, command: Sequence[str]) -> Iterator[None]:
    """Serve on `URL` while the block lasts; leave the members' logs.

    Args:
        name: of the suite and of the servers' directory: `aetcd/etcd-server`.
        release: what miniet answers as; None for a real etcd.
    """
    directory = CACHE / name
    shutil.rmtree(directory, ignore_errors=True)
    ports = range(PORT, PORT + 10 * MEMBERS.get(directory.parent.name, 1), 10)
    cluster = Cluster(
        len(ports),
        directory,
        emulate=release,
        command=command,
        addresses=[
            Address(f"pifpaf{number}", port, port + 1)
            for number, port in enumerate(ports)
        ],
        has_gates=False,
    )
    try:
        with cluster:
            yield
    finally:
        for member in cluster.members:
            shutil.rmtree(member.data_dir, ignore_errors=True)
    for member in cluster.members:
        if "Traceback" in member.log_path.read_text(errors="replace"):
            raise SuiteError(f"miniet has a fault: see {member.log_path}")


def _is_taken() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", PORT)) == 0


def _say(line: str) -> None:
    """Tell who waits; the table alone goes to the standard output."""
    sys.stderr.write(line + "\n")
    sys.stderr.flush()


def _print(row: str) -> None:
    sys.stdout.write(row + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
