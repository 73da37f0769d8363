"""The pytest plugin: etcd fixtures and the `etcd_memory` marker.

    def test_config(etcd):
        client = connect(etcd.endpoint)  # any etcd v3 client

The ini option `etcd_emulate` selects the etcd release: `pytest -o etcd_emulate=3.5`.

pytest imports this module on every run, so the server is imported only when a test
first needs it.
"""

import tracemalloc
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

import miniet

_MEASURE: "pytest.StashKey[Callable[[miniet.Server], None]]" = pytest.StashKey()
_CREATED: "pytest.StashKey[list[miniet.Server]]" = pytest.StashKey()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("etcd_emulate", "The etcd release that the etcd fixtures behave as.")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "etcd_memory(limit): fail if the test's writes would grow a real etcd by more "
        'than limit, such as "20 MiB".',
    )


@pytest.fixture(scope="session")
def etcd_server(pytestconfig: pytest.Config) -> "Iterator[miniet.Server]":
    """The session's memory-only server, as the previous test left it."""
    with _new_server(pytestconfig) as server:
        yield server


@pytest.fixture
def etcd(etcd_server: "miniet.Server") -> "Iterator[miniet.Server]":
    """A running etcd server, reset before this test."""
    if not etcd_server.is_running:
        etcd_server.start()
    etcd_server.reset()
    was_tracing = tracemalloc.is_tracing()
    yield etcd_server
    # Tracing would also affect tests that do not use this fixture.
    if tracemalloc.is_tracing() and not was_tracing:
        etcd_server.set_tracing(False)


@pytest.fixture
def etcd_factory(
    request: pytest.FixtureRequest,
) -> "Iterator[Callable[..., miniet.Server]]":
    """Starts servers for this test; takes the arguments of `miniet.Server`.

    For example: `etcd_factory(tls=True, users={"app": "secret"}, emulate="3.5")`.
    """
    created = request.node.stash.setdefault(_CREATED, [])
    with ExitStack() as servers:
        servers.callback(created.clear)  # pytest keeps the stash for the whole session

        def start(*arguments: Any, **settings: Any) -> "miniet.Server":
            server = _new_server(request.config, *arguments, **settings)
            servers.enter_context(server)
            created.append(server)
            if measure := request.node.stash.get(_MEASURE, None):
                measure(server)
            return server

        yield start


@pytest.fixture(scope="session")
def _etcd_cluster(pytestconfig: pytest.Config) -> "Iterator[miniet.Cluster]":
    with miniet.Cluster(3, emulate=pytestconfig.getini("etcd_emulate")) as cluster:
        yield cluster


@pytest.fixture
def etcd_cluster(_etcd_cluster: "miniet.Cluster") -> "miniet.Cluster":
    """A healthy three-member cluster, reset before this test."""
    _etcd_cluster.reset()
    return _etcd_cluster


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Restart the session's server if the test stopped it."""
    server = getattr(item, "funcargs", {}).get("etcd_server")
    if server and isinstance(server, miniet.Server) and not server.is_running:
        server.start()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, None]:
    """Apply `etcd_memory` to each server of a test; fixtures' writes do not count."""
    marker = item.get_closest_marker("etcd_memory")
    if marker is None:
        yield
        return
    budgets, measured, problem = ExitStack(), set(), None

    def measure(server: "miniet.Server") -> None:
        if server not in measured:
            measured.add(server)
            budgets.enter_context(server.memory_budget(*marker.args, **marker.kwargs))

    fixtures = getattr(item, "funcargs", {}).values()
    try:
        for value in [*fixtures, *item.stash.get(_CREATED, ())]:
            if isinstance(value, miniet.Server):
                measure(value)
    except Exception as error:
        problem = str(error)
    item.stash[_MEASURE] = measure
    outcome = yield
    del item.stash[_MEASURE]
    try:
        budgets.close()
    except Exception as error:
        problem = problem or str(error)
    if not measured:
        problem = "the test has no server; use the etcd or etcd_factory fixture"
    if problem and outcome.excinfo is None:
        failure = pytest.fail.Exception(f"etcd_memory: {problem}", pytrace=False)
        outcome.force_exception(failure)


def _new_server(
    options: pytest.Config, /, *arguments: Any, **settings: Any
) -> "miniet.Server":
    if "config" not in settings:
        settings.setdefault("emulate", options.getini("etcd_emulate"))
        # MemberAdd opens the peer port, and parallel workers cannot share port 2380.
        settings.setdefault("listen_peer_urls", "http://127.0.0.1:0")
    return miniet.Server(*arguments, **settings)
