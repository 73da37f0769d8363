"""The pytest plugin: etcd fixtures and the `etcd_memory` marker.

    def test_config(etcd):
        client = connect(etcd.endpoint)  # any etcd v3 client

The ini options `etcd_emulate`, `etcd_process` and `etcd_binary` select what backs the
fixtures, as in `pytest -o etcd_emulate=3.5`.

pytest imports this module on every run, so the server is imported only when a test
first needs it. For the same reason, the hooks must work on a pytest that is too old for
the fixtures.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from dataclasses import fields, is_dataclass
from traceback import walk_tb
from typing import Any

import pytest

import miniet

# Exclude miniet from pytest's assertion rewriting, to keep imports fast. pytest
# rewrites every module of a plugin's distribution. It would ignore pip's bytecode, and
# compile the whole server again in each new environment. There is no public way to opt
# out. If pytest lacks this private attribute, imports are only slower.
for _hook in sys.meta_path:
    getattr(_hook, "_must_rewrite", set()).discard("miniet")

# Import `preload` before any mock is active. pyfakefs and `patch.dict(sys.modules)`
# unload every module that was imported while they were active. If they unloaded
# `preload`, its record of the modules to restore would be lost.
from miniet.embedded.setup.preload import preload_factories, restore_unloaded  # noqa: E402

_HAS_STASH = hasattr(pytest, "StashKey")  # since pytest 7.0
_new_key: Callable[[], Any] = pytest.StashKey if _HAS_STASH else object
_MEASURE: pytest.StashKey[Callable[[miniet.Server], None]] = _new_key()
_BINARY: pytest.StashKey[str] = _new_key()
_CREATED: pytest.StashKey[list[miniet.Server | miniet.Cluster]] = _new_key()
_API_MODULES = tuple(
    f"miniet.{name}"
    for name in (
        "client",
        "embedded",
        "common.keys",
        "pytest_plugin",
        "testing",
    )
)
_API_ERRORS = AssertionError, OSError, TypeError, ValueError


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("etcd_emulate", "The etcd release that the etcd fixtures behave as.")
    parser.addini(
        "etcd_process",
        "Run the servers of the etcd fixtures in child processes.",
        type="bool",
        default=False,
    )
    parser.addini("etcd_binary", "Back the etcd fixtures with this real etcd program.")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(_ShortErrors())
    config.addinivalue_line(
        "markers",
        "etcd_memory(limit): fail if the test's writes would grow a real etcd by more "
        'than limit, such as "20 MiB".',
    )
    if binary := config.getini("etcd_binary"):
        path = shutil.which(os.path.expanduser(binary))
        if path is None:
            raise pytest.UsageError(
                f"etcd_binary: {binary} is not executable; pass the path of an etcd"
            )
        if _HAS_STASH:
            # Store an absolute path, because tests may change the working directory.
            config.stash[_BINARY] = os.path.abspath(path)


def _binary(config: pytest.Config) -> str | None:
    """Return the real etcd that backs the fixtures, if any."""
    return config.stash.get(_BINARY, None) if _HAS_STASH else None


def _check_pytest() -> None:
    if not _HAS_STASH:
        pytest.fail(
            "miniet's fixtures and etcd_memory need pytest 7.0 or later, not "
            f"{pytest.__version__}: pip install --upgrade pytest",
            pytrace=False,
        )


def _check_override(
    fixture: str, dependency: str, value: object, kind: str, *attributes: str
) -> None:
    """Fail if an unrelated fixture overrides a dependency of a miniet fixture.

    It checks attributes and not the type, because a deliberate override may be a proxy.
    """
    if not all(hasattr(value, name) for name in attributes):
        pytest.fail(
            f"miniet's {fixture} fixture needs a miniet.{kind} from {dependency}, but "
            f"another fixture named {dependency} overrides miniet's and returns "
            f"{type(value).__name__}. Rename that fixture, or define an {fixture} "
            f"fixture that returns {fixture}_factory().",
            pytrace=False,
        )


def pytest_report_header(config: pytest.Config) -> list[str]:
    binary = _binary(config)
    return [f"etcd fixtures: {binary}"] if binary else []


@pytest.fixture(scope="session")
def etcd_server(pytestconfig: pytest.Config) -> Iterator[miniet.Server]:
    """The session's memory-only server, as the previous test left it."""
    with _new_server(pytestconfig) as server:
        yield server


@pytest.fixture
def etcd(
    etcd_server: miniet.Server, pytestconfig: pytest.Config
) -> Iterator[miniet.Server]:
    """A running etcd server, reset before this test."""
    used = "is_running", "reset", "_link"
    _check_override("etcd", "etcd_server", etcd_server, "Server", *used)
    if _binary(pytestconfig):
        from miniet.embedded.cluster.real_etcd import RealEtcd

        if not isinstance(etcd_server, RealEtcd):
            pytest.skip(
                "your etcd_server fixture runs miniet, not etcd_binary; instead, "
                "define an etcd fixture that returns etcd_factory(...)"
            )
    if not etcd_server.is_running:
        etcd_server.start()
    etcd_server.reset()
    was_tracing = _is_tracing(etcd_server)
    yield etcd_server
    # Turn off memory tracing if this test turned it on. Otherwise tracing would also
    # affect later tests, even those that do not use this fixture.
    if _is_tracing(etcd_server) and not was_tracing:
        etcd_server.set_tracing(False)


@pytest.fixture
def etcd_factory(
    request: pytest.FixtureRequest,
) -> Iterator[Callable[..., miniet.Server]]:
    """Starts servers for this test; takes the arguments of `miniet.Server`.

    For example: `etcd_factory(tls=True, users={"app": "secret"}, emulate="3.5")`.
    """
    created = _prepare_factory(request)
    with ExitStack() as servers:
        # Empty the list at teardown: pytest keeps it in the stash for the whole
        # session.
        servers.callback(created.clear)

        def start(*arguments: Any, **settings: Any) -> miniet.Server:
            server = _new_server(request.config, *arguments, **settings)
            servers.enter_context(server)
            created.append(server)
            if measure := request.node.stash.get(_MEASURE, None):
                measure(server)
            return server

        yield start


@pytest.fixture(scope="session")
def _etcd_cluster(pytestconfig: pytest.Config) -> Iterator[miniet.Cluster]:
    with _new_cluster(pytestconfig) as cluster:
        yield cluster


@pytest.fixture
def etcd_cluster(_etcd_cluster: miniet.Cluster) -> miniet.Cluster:
    """A healthy three-member cluster, reset before this test."""
    _check_override("etcd_cluster", "_etcd_cluster", _etcd_cluster, "Cluster", "reset")
    _etcd_cluster.reset()
    return _etcd_cluster


@pytest.fixture
def etcd_cluster_factory(
    request: pytest.FixtureRequest,
) -> Iterator[Callable[..., miniet.Cluster]]:
    """Starts clusters for this test; takes the arguments of `miniet.Cluster`.

    For example: `etcd_cluster_factory(5, tls=True, users={"app": "secret"})`.
    """
    created = _prepare_factory(request)
    with ExitStack() as clusters:
        clusters.callback(created.clear)

        def start(*arguments: Any, **settings: Any) -> miniet.Cluster:
            cluster = _new_cluster(request.config, *arguments, **settings)
            created.append(clusters.enter_context(cluster))
            return cluster

        yield start


def _prepare_factory(
    request: pytest.FixtureRequest,
) -> list[miniet.Server | miniet.Cluster]:
    """Return the list that records the servers and clusters of a test's factories."""
    _check_pytest()
    # Import now: the test may call the factory under a mock that unloads new modules.
    preload_factories()
    stash: pytest.Stash = request.node.stash
    return stash.setdefault(_CREATED, [])


def pytest_runtest_setup(item: pytest.Item) -> None:
    # Restore modules that a mock unloaded; importing protobuf twice can crash it.
    restore_unloaded()
    if not item.get_closest_marker("etcd_memory"):
        return
    _check_pytest()
    if _binary(item.config):
        pytest.skip("a real etcd has no etcd_memory budget; only miniet does")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, Any]:
    """Adjust a test's report: skip an unsupported test, or add logs to a failure.

    A test is unsupported if it uses a miniet-only feature while the fixtures run a real
    etcd. A failure gets the last log lines of the test's cluster members.
    """
    report = (yield).get_result()
    error = call.excinfo and call.excinfo.value
    if _binary(item.config) and error and (reason := _unsupported(error)):
        path, line, _ = item.reportinfo()
        report.outcome = "skipped"
        report.longrepr = os.fspath(path), (line or 0) + 1, f"Skipped: {reason}"
    elif report.failed and "miniet.embedded.cluster.member" in sys.modules:
        from miniet.embedded.cluster.logs import log_ends

        report.sections += log_ends(_fixture_values(item))


class _ShortErrors:
    """A plugin that shortens the tracebacks and messages of test failures.

    It is separate from this module's `pytest_runtest_makereport`, which is a hook
    wrapper. A hook wrapper starts before the error of a `unittest.TestCase` is known.
    """

    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> None:
        if (info := call.excinfo) and not item.config.getoption("fulltrace", False):
            _shorten(info.value)
            # pytest may have cached the full traceback, so shorten that copy, too.
            del info.traceback[len([*walk_tb(info.tb)]) :]


def _shorten(error: BaseException) -> None:
    """Shorten the traceback and message of an error and its nested errors.

    Nested errors are its cause, its context, and the members of an exception group.
    """
    errors: list[BaseException | None] = [error]
    seen = set()
    for each in errors:
        if each is not None and id(each) not in seen:
            seen.add(id(each))
            _shorten_statistics(each)
            _hide_internals(each)
            errors += each.__cause__, each.__context__
            errors += each.exceptions if isinstance(each, BaseExceptionGroup) else ()


def _hide_internals(error: BaseException) -> None:
    """End a traceback at the user's call, unless the error may be a bug in miniet.

    `__tracebackhide__` cannot hide the standard library's frames between miniet's.
    """
    entry, caller, modules, module = error.__traceback__, None, [], ""
    while entry:
        previous, module = module, str(entry.tb_frame.f_globals.get("__name__"))
        if module.startswith("miniet."):
            modules.append(module)
            if previous == "_pytest.fixtures" or (previous and not caller):
                # End the traceback at miniet's first frame. An error in miniet's own
                # fixture or in a cleanup has no frame of the user's code to end at.
                caller = entry
        elif module.partition(".")[0] not in sys.stdlib_module_names:
            caller, modules = entry, []
        entry = entry.tb_next
    if not (caller and modules):
        return
    if isinstance(error, miniet.MinietError):
        is_deliberate = not isinstance(error, miniet.InvariantError)
    else:
        is_from_api = all(modules[end].startswith(_API_MODULES) for end in (0, -1))
        is_deliberate = is_from_api and isinstance(error, _API_ERRORS)
    if is_deliberate:
        caller.tb_next = None
        # Drop the cause, such as grpcio's error: the message already repeats it.
        if error.__cause__:
            error.__cause__ = None


def _shorten_statistics(error: BaseException) -> None:
    """Hide the fields of statistics objects in a failed assertion's message.

    pytest's `where 1 = StoreStatistics(<all fields>).key_count` becomes `where 1 =
    StoreStatistics(...).key_count`. The lines nested below that line print the
    statistics again, so they are removed.
    """
    module = sys.modules.get("miniet.server.rpc.statistics")
    match error:
        case AssertionError(args=[str(text)]) if module:
            for kind in _dataclasses(module.ServerStatistics):
                name, first = kind.__name__, fields(kind)[0].name
                line = rf"(?m)^( \+ +)(\w.* = {name})\({first}=.*\)(\.\w+)$"
                text = re.sub(line + r"(\n\1 .*)*", r"\1\2(...)\3", text)
            if type(error) is AssertionError and text != error.args[0]:
                error.args = (text,)


def _dataclasses(kind: Any) -> Iterator[Any]:
    """Yield a dataclass, and recursively the dataclass types of its fields."""
    if is_dataclass(kind):
        yield kind
        for each in fields(kind):
            yield from _dataclasses(each.type)


def _fixture_values(item: pytest.Item) -> list[object]:
    """Return the values of a test's fixtures, and what its factories have started."""
    fixtures = getattr(item, "funcargs", None) or {}
    created = item.stash.get(_CREATED, ()) if _HAS_STASH else ()
    return [*fixtures.values(), *created]


def _unsupported(error: BaseException) -> str:
    """Return the skip reason if an error only means that a real etcd lacks a feature.

    Return an empty string for any other error.
    """
    if isinstance(error, BaseExceptionGroup):
        reasons = [*map(_unsupported, error.exceptions)]
        return reasons[0] if all(reasons) else ""
    if isinstance(error, miniet.UnsupportedError):
        return str(error)
    is_unimplemented = getattr(error, "code", None) == "UNIMPLEMENTED"
    if is_unimplemented and "unknown service miniet." in str(error):
        return "a real etcd has no miniet.Memory service, which inspect() needs"
    return ""


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Restart the session's server if the test stopped it."""
    server = getattr(item, "funcargs", {}).get("etcd_server")
    if server and isinstance(server, miniet.Server) and not server.is_running:
        server.start()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any]:
    """Enforce the `etcd_memory` marker's budget on each of the test's servers.

    Measuring starts after fixture setup, so writes by fixtures do not count.
    """
    marker = item.get_closest_marker("etcd_memory")
    if marker is None:
        yield
        return
    budgets, measured, problem = ExitStack(), set(), None

    def measure(server: miniet.Server) -> None:
        if server not in measured:
            measured.add(server)
            budgets.enter_context(server.memory_budget(*marker.args, **marker.kwargs))

    try:
        for value in _fixture_values(item):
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
    # Do not import the cluster's module here, because a mock may still be active.
    module = sys.modules.get("miniet.embedded.cluster.cluster")
    if module and any(isinstance(v, module.Cluster) for v in _fixture_values(item)):
        problem = "the marker cannot measure a cluster; use memory_budget() on a member"
    elif not measured:
        problem = "the test has no server; use the etcd or etcd_factory fixture"
    if problem and outcome.excinfo is None:
        failure = pytest.fail.Exception(f"etcd_memory: {problem}", pytrace=False)
        if not hasattr(outcome, "force_exception"):  # before pluggy 1.1
            raise failure
        outcome.force_exception(failure)


def _new_server(
    options: pytest.Config, /, *arguments: Any, **settings: Any
) -> miniet.Server:
    _check_pytest()
    binary = _binary(options)
    if options.getini("etcd_process"):
        settings.setdefault("process", True)
    if "config" not in settings:
        if not binary:
            settings.setdefault("emulate", options.getini("etcd_emulate"))
        # MemberAdd opens the peer port, and parallel workers cannot share port 2380.
        settings.setdefault("listen_peer_urls", "http://127.0.0.1:0")
    if binary:
        from miniet.embedded.cluster.real_etcd import RealEtcd

        return RealEtcd(binary, *arguments, **settings)
    return miniet.Server(*arguments, **settings)


def _new_cluster(
    options: pytest.Config, /, *arguments: Any, **settings: Any
) -> miniet.Cluster:
    _check_pytest()
    if "command" not in settings:
        if binary := _binary(options):
            from miniet.embedded.cluster.real_etcd import real_cluster

            return real_cluster(binary, *arguments, **settings)
        settings.setdefault("emulate", options.getini("etcd_emulate"))
    return miniet.Cluster(*arguments, **settings)


def _is_tracing(server: miniet.Server) -> bool:
    if server.is_running:
        return bool(server._link().call("is_tracing"))
    return False
