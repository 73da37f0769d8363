"""What holds for all tests.

Profiles of hypothesis, chosen with `--hypothesis-profile`:

- `default`: the same examples in every run, so that a run that failed fails again,
  here and elsewhere. New ones are drawn when a test changes.
- `thorough`: other examples in each run, twenty times as many. For a night, or
  before a release.

With either, `--hypothesis-seed=N` draws the examples of that seed.

A failure prints the steps that lead to it, made as short as can be, and a line that
repeats it.

`--compiled` is for `make test-compiled`: it adds the tests marked `compiled`.
"""

import gc
import os
from contextlib import suppress

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from miniet import pytest_plugin
from miniet.compiled import INTERPRETED_VARIABLE, is_compiled
from tests.support.workers import worker_count

# Tests fork beside open channels, and no forked child uses gRPC.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

LAWS = "tests/property/compaction/test_memory_laws.py"
"""Its markers are set here, so that a copy of the file runs in any project."""
EXTENDED_SUITES = (
    LAWS,
    "tests/advice/",
    "tests/browser/",
    "tests/conformance/client/test_collector.py",
    "tests/conformance/cluster/",
    "tests/conformance/crash/",
    "tests/conformance/hostile/",
    "tests/embedded/test_cluster.py",
    "tests/embedded/test_fork.py",
    "tests/embedded/test_lab.py::TestRunningServer",
    "tests/embedded/test_lab_",
    "tests/embedded/test_selected_calls.py",
    "tests/embedded/test_status_pages.py",
    "tests/monitoring/",
    "tests/property/test_member_power.py",
    "tests/property/test_requests.py",
    "tests/property/test_wal_power.py",
    "tests/soak/",
    "tests/unit/backend/test_model.py",
    "tests/unit/testing/test_check_cache.py",
)
"""Their tests have the marker `extended`, except for `QUICK_TESTS`."""
QUICK_TESTS = (
    f"{LAWS}::test_compaction_",
    f"{LAWS}::test_raft_log_stays_within_its_settings",
    "tests/unit/testing/test_check_cache.py::test_history_without_writes",
)

# Machines under test differ in speed: no deadline, and no complaint of slowness.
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
    # Else all of them might pass, and nothing that was compiled have run.
    if config.getoption("--compiled") and not is_compiled():
        raise pytest.UsageError("--compiled, but the miniet here is not")


@pytest.hookimpl(tryfirst=True)  # before -m selects
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> None:
    for item in items:
        if item.nodeid.startswith(LAWS):
            item.add_marker("traced")
        is_quick = item.nodeid.startswith(QUICK_TESTS)
        if item.nodeid.startswith(EXTENDED_SUITES) and not is_quick:
            item.add_marker("extended")
    if not config.getoption("--compiled"):
        left_out = {item for item in items if item.get_closest_marker("compiled")}
        config.hook.pytest_deselected(items=[*left_out])
        items[:] = [item for item in items if item not in left_out]


def pytest_collection_finish() -> None:
    """Hide the modules and test items from `gc.collect`, which memory tests call."""
    # At its first use, Hypothesis asks the collector who holds its random generator. It
    # warns if the holder is frozen, so that use must come first.
    given(st.none())(lambda _: None)()
    gc.freeze()


@pytest.fixture(scope="module", autouse=True)
def _short_collections() -> None:
    """Hide what earlier modules have cached, too.

    Otherwise, a collection can stop the embedded servers and their clients for seconds.
    """
    gc.collect()
    gc.freeze()


@pytest.fixture
def interpreted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the processes that a test starts run interpreted: they are to be traced."""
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
