"""Configuration of all tests; `tiers.py` lists those that `make test` leaves out.

Choose a Hypothesis profile with `--hypothesis-profile`:

- `default` draws the same examples in every run, until the test changes.
- `thorough` draws twenty times as many, and new ones in each run.

With either, `--hypothesis-seed=N` draws the examples of that seed. A failure prints a
minimal example, and how to reproduce it.

`--compiled` is for `make test-compiled`: it adds the tests marked `compiled`.
"""

import fcntl
import gc
import os
from contextlib import suppress
from pathlib import Path
from weakref import WeakSet

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from miniet import pytest_plugin
from miniet.common.compiled import INTERPRETED_VARIABLE, is_compiled
from tests import tiers
from tests.support.workers import worker_count

# Tests fork beside open channels, and no forked child uses gRPC.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

# The tests' own clients, such as `urlopen` and grpcio's, would send even loopback
# traffic to a proxy. `test_proxy_variables.py` tests miniet's clients without this.
_EXEMPT = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
os.environ["no_proxy"] = f"localhost,127.0.0.1,::1,{_EXEMPT}".rstrip(",")

# Machines differ in speed, so Hypothesis must not fail a slow example.
_UNHURRIED = settings(
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile("default", _UNHURRIED, derandomize=True, database=None)
settings.register_profile(
    "thorough", _UNHURRIED, max_examples=20 * settings().max_examples
)
settings.load_profile("default")

# Hypothesis also draws the literals of the project's modules, as far as they are
# imported. A test's examples would then depend on which tests ran before it.
with suppress(ImportError):  # older releases draw none
    from hypothesis.internal.conjecture import providers

    providers.is_local_module_file = lambda path: False


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--compiled",
        action="store_true",
        help="miniet is compiled: add the tests of that build",
    )


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    return worker_count()


@pytest.hookimpl(trylast=True)  # after Hypothesis has loaded the profile
def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--hypothesis-seed", None) is not None:
        settings.register_profile("seeded", settings(), derandomize=False)
        settings.load_profile("seeded")
        # A few tests fix their own examples.
        config.addinivalue_line("filterwarnings", "ignore:The --hypothesis-seed")
    # Otherwise, the tests could pass without running any compiled code.
    if config.getoption("--compiled") and not is_compiled():
        raise pytest.UsageError(
            "--compiled needs a compiled miniet; run `make test-compiled`"
        )


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the garbage collector from scanning the modules and test items."""
    # At its first use, Hypothesis asks the collector who holds its random generator. It
    # warns if the holder is frozen, so that use must come first.
    given(st.none())(lambda _: None)()
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare `make test` the import of modules in which it would select nothing."""
    if config.getoption("markexpr") != tiers.QUICK or collection_path.is_dir():
        return None
    path = os.path.relpath(collection_path, config.rootpath)
    return tiers.has_only_extended_tests(path) or None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """Let one worker compile a module; the others wait, and then read its bytecode."""
    is_worker = hasattr(collector.config, "workerinput")
    if not (is_worker and isinstance(collector, pytest.Module)):
        return (yield)
    with collector.path.open("rb") as file:
        with suppress(OSError):  # some network file systems refuse this lock
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(tryfirst=True)  # before -m selects
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> None:
    for item in items:
        for marker in tiers.markers_of(item.nodeid):
            item.add_marker(marker)
    if not config.getoption("--compiled"):
        left_out = {item for item in items if item.get_closest_marker("compiled")}
        config.hook.pytest_deselected(items=[*left_out])
        items[:] = [item for item in items if item not in left_out]


@pytest.fixture(scope="module", autouse=True)
def _short_collections() -> None:
    """Hide what earlier modules have cached from the garbage collector.

    Otherwise, a collection can stop the embedded servers and their clients for seconds.
    """
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def _own_members(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide earlier tests' nodes and servers, beside which `memory()` only estimates."""
    monkeypatch.setattr("miniet.memory.bookkeeping._alive", WeakSet())


@pytest.fixture
def interpreted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the test's subprocesses interpreted, so that they can be traced."""
    monkeypatch.setenv(INTERPRETED_VARIABLE, "1")


# The plugin's servers last for the session. Here they end with each module, because
# tracemalloc would attribute their threads' allocations to later tests.


@pytest.fixture(scope="module")
def etcd_server(pytestconfig):
    with pytest_plugin._new_server(pytestconfig) as server:
        yield server


@pytest.fixture(scope="module")
def _etcd_cluster(pytestconfig):
    with pytest_plugin._new_cluster(pytestconfig) as cluster:
        yield cluster
