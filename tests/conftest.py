"""What holds for all tests.

Profiles of hypothesis, chosen with `--hypothesis-profile`:

- `default`: the same examples in every run, so that a run that failed fails again,
  here and elsewhere. New ones are drawn when a test changes.
- `thorough`: other examples in each run, twenty times as many. For a night, or
  before a release; `--hypothesis-seed` draws those of an earlier run again.

A failure prints the steps that lead to it, made as short as can be, and a line that
repeats it.

`--compiled` is for `make test-compiled`: what `NOT_COMPILED` says is left out, and what
has the marker `compiled` is not.
"""

import gc
import os
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from miniet import pytest_plugin
from miniet.compiled import INTERPRETED_VARIABLE, is_compiled

# Tests fork beside open channels, and no forked child uses gRPC.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

NOT_COMPILED = {
    "tests/architecture/": "reads sources and runs nothing of them",
    "tests/mutations/": "breaks sources, which must be what runs then",
    **dict.fromkeys(
        (
            "tests/advice/",
            "tests/browser/",
            "tests/conformance/client/",
            "tests/conformance/commands/test_doctor_context.py",
            "tests/conformance/commands/test_no_harm.py",
            "tests/docs/",
            "tests/embedded/test_real_etcd.py",
            "tests/monitoring/",
            "tests/property/test_commands.py",
            "tests/unit/client/",
            "tests/unit/cluster/",
            "tests/unit/doctor/",
            "tests/unit/evidence/",
            "tests/unit/explore/",
            "tests/unit/inspection/test_render.py",
            "tests/unit/lab/",
            "tests/unit/memory/",
            "tests/unit/pb/",
            "tests/unit/predict/",
            "tests/unit/report/",
            "tests/unit/view/",
            "tests/unit/server/gateway/",
            "tests/unit/server/http/",
            "tests/unit/server/peers/",
            "tests/unit/server/rpc/test_pipelining.py",
            "tests/unit/server/settings/",
            "tests/unit/test_cli.py",
            "tests/unit/test_incidents.py",
            "tests/unit/test_lab_command.py",
            "tests/unit/test_memory_commands.py",
            "tests/unit/test_predict_command.py",
        ),
        "tries code of which none is compiled",
    ),
    **dict.fromkeys(
        (
            "tests/compatibility/",
            "tests/conformance/api/test_metric_values.py",
            "tests/conformance/cluster/",
            "tests/conformance/commands/test_doctor.py",
            "tests/conformance/commands/test_inspect.py",
            "tests/conformance/commands/test_keys",
            "tests/conformance/commands/test_lab.py",
            "tests/conformance/commands/test_memory.py",
            "tests/conformance/commands/test_one_ledger.py",
            "tests/conformance/commands/test_packed_data.py",
            "tests/conformance/crash/",
            "tests/conformance/etcd/",
            "tests/conformance/etcdctl/",
            "tests/conformance/gateway/",
            "tests/conformance/hostile/",
            "tests/embedded/test_cluster",
            "tests/embedded/test_fork.py",
            "tests/embedded/test_independence.py",
            "tests/embedded/test_lab",
            "tests/embedded/test_memory",
            "tests/embedded/test_platforms.py",
            "tests/embedded/test_settings.py",
            "tests/embedded/test_port.py",
            "tests/embedded/test_pytest_plugin.py",
            "tests/embedded/test_status_pages.py",
            "tests/embedded/test_tls.py",
            "tests/memory/",
            "tests/soak/",
        ),
        "takes long, and other tests take the same ways through compiled code",
    ),
    **{
        f"tests/conformance/api/test_{name}": "test_lockstep.py there takes these ways"
        for name in (
            "cluster",
            "compaction",
            "differences",
            "headers",
            "lease",
            "limits",
            "maintenance",
            "put_and_delete",
            "range",
            "releases",
            "txn",
            "users",
            "watch",
            "who_may",
        )
    },
    **{
        f"tests/conformance/api/test_lockstep.py::test_{name}[{release}": (
            "the rules of 3.4 and of 3.7 are the furthest apart"
        )
        for name in ("example", "servers_answer_alike")
        for release in ("3.5", "3.6")
    },
    **dict.fromkeys(
        (
            "tests/simulation/test_planted.py",
            "tests/simulation/cluster/test_planted",
            "tests/simulation/liveness/test_planted",
        ),
        "puts other methods into the core's classes; compiled callers call the old "
        "ones",
    ),
}
"""What is left out with `--compiled`, and why; what is marked `traced` is, too."""
_NOT_COMPILED = tuple(NOT_COMPILED)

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


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--compiled",
        action="store_true",
        help="miniet is compiled: leave out the tests that need its lines of Python",
    )


def pytest_configure(config: pytest.Config) -> None:
    # Else all of them might pass, and nothing that was compiled have run.
    if config.getoption("--compiled") and not is_compiled():
        raise pytest.UsageError("--compiled, but the miniet here is not")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out whole files before they are imported, which every worker does."""
    path = collection_path.relative_to(config.rootpath).as_posix()
    is_left_out = config.getoption("--compiled") and path.startswith(_NOT_COMPILED)
    return True if is_left_out else None


def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> None:
    compiled = config.getoption("--compiled")
    left_out = {item for item in items if _is_left_out(item, compiled)}
    config.hook.pytest_deselected(items=[*left_out])
    items[:] = [item for item in items if item not in left_out]


def pytest_collection_finish() -> None:
    """Hide the modules and test items from `gc.collect`, which memory tests call."""
    gc.freeze()


def _is_left_out(item: pytest.Item, compiled: bool) -> bool:
    if not compiled:
        return item.get_closest_marker("compiled") is not None
    is_traced = item.get_closest_marker("traced") is not None
    return is_traced or item.nodeid.startswith(_NOT_COMPILED)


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
