"""`pytest -o etcd_binary=PATH`: the fixtures on a real etcd."""

import sys

import pytest

from miniet.common.system import reserve_port
from miniet.embedded.cluster import ports
from miniet.embedded.cluster.real_etcd import RealEtcd
from tests.support.binaries import find_binary

pytest_plugins = ["pytester"]

TESTS = """
import asyncio
import pytest
import miniet
from miniet.client import ClientError, EtcdClient
from miniet.embedded.setup.security import Users
from miniet.pb import rpc_pb2


@pytest.mark.parametrize("n", range(2))
def test_data(etcd, tmp_path, n):
    assert etcd.client().put("a", "1") == 2
    etcd.load({"b": "2", "c": "3"})
    assert etcd.delete("c") == 1
    assert etcd.compact() == 5
    with pytest.raises(miniet.RequestError, match="compacted"):
        etcd.compact(2)
    with etcd.no_space(), pytest.raises(ClientError, match="space exceeded"):
        etcd.client().put("d")
    etcd.client().put("a", "1")
    etcd.save(tmp_path / "backup.db")
    with miniet.Server(snapshot=tmp_path / "backup.db") as restored:
        assert restored.dump() == etcd.dump() == {"a": "1", "b": "2"}
    assert etcd.capture().product.startswith("etcd")


def test_settings(etcd_factory, tmp_path):
    etcd = etcd_factory(tmp_path, tls=True, users={"app": "x"}, max_txn_ops=1)
    etcd.client("app").put("a", "1")
    with pytest.raises(ClientError, match="too many operations"):
        etcd.client().txn(success={"a": "", "b": ""})
    with pytest.raises(ClientError):
        etcd.client("").get("a")
    etcd.stop()
    etcd.start()
    assert etcd.client("app").get("a") == b"1"


def test_cluster(etcd_cluster_factory):
    cluster = etcd_cluster_factory(1, max_txn_ops=1)
    assert cluster.leader.capture().product.startswith("etcd")
    test_network_faults_and_restart(cluster.leader)


def test_network_faults_and_restart(etcd):
    client, port = etcd.client(), etcd.port
    with etcd.unreachable():
        etcd.load({"a": "1"})
        with pytest.raises(ClientError, match="cannot reach"):
            client.get("a")
    with EtcdClient(etcd.endpoint, timeout_s=0.2) as impatient, etcd.black_hole():
        with pytest.raises(ClientError, match="in time"):
            impatient.get("a")
        assert etcd.dump() == {"a": "1"}
    with EtcdClient(etcd.endpoint) as own, own.watch("a") as events:
        etcd.drop_connections()
        with pytest.raises(ClientError) as dropped:
            next(events)
        assert dropped.value.code == "UNAVAILABLE"
    with etcd.no_space(), etcd.black_hole():
        etcd.restart()
        client.put("b")
        assert (etcd.port, client.get("a")) == (port, b"1")


def test_inspect(etcd_server):
    etcd_server.client().inspect()


def test_dump_after_enabling_auth(etcd):
    for method, request in Users({"root": "x"}).requests():
        etcd.client().call(method, request, rpc_pb2.AuthEnableResponse)
    etcd.dump()


def test_task_group(etcd_server):
    async def main():
        async with asyncio.TaskGroup():
            etcd_server.statistics()

    asyncio.run(main())


def test_failure_beside_a_missing_control_is_not_hidden():
    raise ExceptionGroup("both", [miniet.UnsupportedError("x"), ValueError()])


def test_time(etcd_server):
    etcd_server.advance(1)


def test_fault(etcd_server):
    with etcd_server.slow(1):
        pass


def test_hold(etcd_server):
    with etcd_server.hold("wal"):
        pass


@pytest.fixture
def traced(etcd_factory):
    return etcd_factory(memory_trace=True)


def test_own_flag_in_a_fixture(traced):
    pass


def test_other_release(etcd_factory):
    etcd_factory(emulate="3.5")


def test_failure_is_not_hidden(etcd):
    assert etcd.dump()
"""


@pytest.mark.etcd
@pytest.mark.parametrize(
    "release", ["3.6", pytest.param("3.4", marks=pytest.mark.slow)]
)
def test_etcd_binary_option_runs_supported_tests_and_skips_others_with_a_reason(
    pytester, release
):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess("-rs", "-o", f"etcd_binary={binary}")
    result.assert_outcomes(passed=5, skipped=8, failed=2)
    result.stdout.fnmatch_lines_random(
        [
            "SKIPPED *a real etcd has no advance()*",
            "SKIPPED *a real etcd has no slow()*",
            "SKIPPED *a real etcd has no hold()*",
            "SKIPPED *a real etcd has no statistics()*",
            "SKIPPED *which inspect() needs",
            "SKIPPED *dump() cannot bypass the authentication*",
            f"SKIPPED *etcd {release}.* has no flag --memory-trace",
            f"SKIPPED *the test needs etcd 3.5, not {release}",
            "*- End of the log of etcd (127.0.0.1:*, running) -*",
        ]
    )


def test_missing_binary_is_a_usage_error(pytester):
    result = pytester.runpytest_subprocess("-o", "etcd_binary=/nonexistent/etcd")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["*/nonexistent/etcd is not executable*"])


@pytest.mark.extended
def test_etcd_binary_option_skips_tests_whose_custom_fixture_runs_miniet(pytester):
    pytester.makepyfile("""
        import pytest
        import miniet

        @pytest.fixture(scope="session")
        def etcd_server():
            with miniet.Server(max_txn_ops=1) as server:
                yield server

        def test_put(etcd):
            etcd.load({"a": "1"})
    """)
    never_run = sys.executable
    result = pytester.runpytest_subprocess("-rs", "-o", f"etcd_binary={never_run}")
    result.assert_outcomes(skipped=1)
    result.stdout.fnmatch_lines(["SKIPPED *your etcd_server fixture runs miniet*"])


def test_port_stays_reserved_during_a_reset_but_not_after_a_stop():
    class Contested(RealEtcd):
        def start(self):
            if port:
                with pytest.raises(OSError, match="in use"):
                    reserve_port(port).close()
            super().start()

    port = None
    with Contested(find_binary("etcd", "3.6") or pytest.skip("needs etcd 3.6")) as etcd:
        port = etcd.port
        etcd.reset()
        etcd.reset()
        assert etcd.port == port
    assert port not in ports._held
