"""Runs of pytest with the fixtures. The times include pytest's startup."""

import subprocess
import sys
from functools import partial
from pathlib import Path

from features.interfaces import etcd_binary, real_etcd
from features.row import Alternative, Row, Run

_TESTS = """
import random

import pytest


@pytest.mark.parametrize("number", range({size}))
def test_watch_sees_leased_puts({fixture}, number):
    draw = random.Random(f"{seed} {{number}}")
    client = {server}.client()
    lease = client.lease(60)
    values = [draw.randbytes(draw.randrange(1, 200)) for _ in range(10)]
    with client.watch("/app/", prefix=True) as events:
        for value in values:
            client.put(f"/app/{{draw.randrange(1000)}}", value, lease=lease)
        assert [next(events).value for _ in values] == values
"""
_RUNNING = """
from types import SimpleNamespace

import pytest

from miniet.client import EtcdClient


@pytest.fixture(scope="session")
def running():
    with EtcdClient("{endpoint}") as client:
        yield SimpleNamespace(client=lambda: client)
"""


def tests(fixture: str, run: Run, *options: str) -> None:
    """Run small tests, each with a watch and ten leased puts."""
    server = f"{fixture}()" if fixture.endswith("factory") else fixture
    text = _TESTS.format(size=run.size, seed=run.seed, fixture=fixture, server=server)
    Path("test_small.py").write_text(text)
    # Load only miniet's plugin, so that the other installed plugins add no time.
    plugins = "--disable-plugin-autoload", "-p", "miniet.pytest_plugin"
    command = [sys.executable, "-m", "pytest", "-q", *plugins, *options]
    with run.timed():
        done = subprocess.run(command, capture_output=True, text=True)
    assert done.stdout.splitlines()[-1].startswith(f"{run.size} passed"), done.stdout


def tests_in_a_process(run: Run) -> None:
    tests("etcd", run, "-o", "etcd_process=true")


def tests_on_etcd(run: Run) -> None:
    tests("etcd", run, "-o", f"etcd_binary={etcd_binary()}")


def tests_on_a_running_etcd(run: Run) -> None:
    """Run the same tests on one etcd that is neither started nor reset for them."""
    with real_etcd() as etcd:
        Path("conftest.py").write_text(_RUNNING.format(endpoint=etcd.endpoint))
        tests("running", run)


ROWS = [
    Row(
        "pytest: `etcd`, a watch and ten leased puts in each test",
        partial(tests, "etcd"),
        20,
        "tests",
        Alternative("a new etcd for each", tests_on_etcd, is_sampled=True),
    ),
    Row(
        "pytest: `etcd`, the same tests beside an etcd that needs no startup",
        partial(tests, "etcd"),
        20,
        "tests",
        Alternative("one running etcd, never reset", tests_on_a_running_etcd),
    ),
    Row("pytest: `etcd` with `etcd_process`", tests_in_a_process, 5, "tests"),
    Row("pytest: `etcd_factory`", partial(tests, "etcd_factory"), 3, "tests"),
    Row("pytest: `etcd_cluster`", partial(tests, "etcd_cluster"), 3, "tests"),
]
