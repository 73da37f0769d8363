"""The test kit under mocks that unload modules, as pyfakefs and `patch.dict` do."""

import os
import subprocess
import sys

import pytest

from miniet.embedded.controls import Controls
from miniet.embedded.setup import preload
from tests.support.real_etcd import ETCD

USES = """
etcd.load({"a": "1"}), etcd.dump(), etcd.delete("a"), etcd.compact(), etcd.save("db")
repr([etcd.statistics(), etcd.inspect(), etcd.capture(), etcd.client().inspect()])
with etcd.recording() as calls, etcd.client().watch("a"): repr(calls)
with etcd.second_endpoint() as second: second.client().put("a", "2")
with etcd.slow(0), etcd.failing(), etcd.losing_responses(), etcd.no_space(): pass
with etcd.holding_calls(), etcd.hold("apply"), etcd.black_hole(): pass
with etcd.unreachable(): etcd.drop_connections(), etcd.cancel_watches()
with etcd.memory_budget("1 GiB"), etcd.trace_memory() as trace: pass
etcd.set_tracing(True), repr(etcd.memory())
etcd.set_tracing(False), repr(trace), trace.save_report("trace.html")
started.advance(1), started.reset(), started.restart()
"""
EVERY_CONTROL = """
import sys
from importlib.machinery import ExtensionFileLoader
from unittest import mock

import miniet, pytest

@pytest.fixture
def cluster():
    with miniet.Cluster(1) as cluster:
        yield cluster

def test_controls({fixture}):
    with mock.patch.dict(sys.modules):
        old = {{*sys.modules, *sys.stdlib_module_names}}
        started = {start}
        etcd = getattr(started, "leader", started)
        exec({uses!r})
        new = [vars(sys.modules[name]) for name in sys.modules.keys() - old]
    loaders = [each.get("__loader__") for each in new]
    native = [each.name for each in loaders if isinstance(each, ExtensionFileLoader)]
    assert [name for name in native if not name.startswith("miniet.")] == []
    exec({uses!r})
"""


def run_pytest(directory, source, *, is_child):
    (directory / "test_it.py").write_text(source)
    options = "-q", "-p", "miniet.pytest_plugin", "-o", f"etcd_process={is_child}"
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = sys.executable, "-m", "pytest", *options
    subprocess.run(command, cwd=directory, env=environment, check=True, timeout=100)


def test_tests_in_this_file_call_every_public_test_kit_method():
    public = [name for name in vars(Controls) if not name.startswith("_")]
    assert [name for name in public if f"etcd.{name}(" not in USES] == []


@pytest.mark.extended
@pytest.mark.traced
@pytest.mark.parametrize(
    ("start", "is_child"),
    [
        ("etcd", True),
        ("etcd_factory(tls=True, users={'a': 'b'})", False),
        pytest.param("cluster", True, marks=pytest.mark.slow),
        pytest.param("etcd", False, marks=pytest.mark.slow),
        pytest.param("etcd_factory(tls=True)", True, marks=pytest.mark.slow),
        pytest.param("etcd_cluster_factory(1, tls=True)", True, marks=pytest.mark.slow),
    ],
)
def test_no_test_kit_method_imports_a_native_library(tmp_path, start, is_child):
    fixture = start.partition("(")[0]
    source = EVERY_CONTROL.format(fixture=fixture, start=start, uses=USES)
    run_pytest(tmp_path, source, is_child=is_child)


@pytest.mark.extended
def test_protobuf_is_imported_only_once_even_if_sys_modules_is_patched(tmp_path):
    source = """
import sys
from unittest import mock

from miniet import Server

seen = set()

def test_servers():
    for _ in range(2):
        with mock.patch.dict(sys.modules), Server(process=True) as etcd:
            etcd.client().put("a", "1")
            seen.add(sys.modules["google.protobuf"])

def test_own_import():
    import google.protobuf
    assert seen == {google.protobuf}
"""
    run_pytest(tmp_path, source, is_child=True)


@pytest.mark.extended
def test_server_that_is_created_under_a_mock_breaks_no_later_import():
    script = """
import sys
from unittest import mock

from miniet import Server

sys.modules["grpc"] = mock.MagicMock()
Server(process=True)
del sys.modules["grpc"]
with mock.patch.dict(sys.modules):
    Server(process=True)

import yaml
assert yaml.load("a: 1", getattr(yaml, "CSafeLoader", yaml.SafeLoader)) == {"a": 1}
with Server() as etcd:
    etcd.client().put("a", "1")
    assert etcd.client().get("a") == b"1"
"""
    subprocess.run([sys.executable, "-c", script], check=True, timeout=100)


def test_importing_libraries_in_advance_skips_one_that_is_not_installed(monkeypatch):
    monkeypatch.setitem(sys.modules, "trustme", None)
    preload.preload_factories()
    assert sys.modules["trustme"] is None


@pytest.mark.extended
@pytest.mark.parametrize(
    ("mock", "implementation"),
    [
        ("Patcher()", "upb"),
        pytest.param("Patcher()", "python", marks=pytest.mark.slow),
        pytest.param("patch.dict(sys.modules)", "upb", marks=pytest.mark.slow),
        pytest.param("patch.dict(sys.modules)", "python", marks=pytest.mark.slow),
    ],
)
def test_server_first_used_under_a_mock_still_works_after_the_mock_ends(
    tmp_path, monkeypatch, mock, implementation
):
    source = f"""
import sys
from unittest.mock import patch

from pyfakefs.fake_filesystem_unittest import Patcher

def use(etcd):
    with etcd.recording("Put") as calls:
        etcd.client().put("a", "1")
    assert calls.wait(1).request.key == b"a"
    assert etcd.statistics().store.key_count == 1
    return calls.wait(1).request

def test_under_the_mock(etcd):
    for _ in range(2):
        with {mock}:
            use(etcd)

def test_own_import():
    from google.protobuf import json_format, struct_pb2
    assert json_format.ParseDict(dict(a=1), struct_pb2.Struct())["a"] == 1

def test_later(etcd, etcd_factory, tmp_path):
    from miniet.client import EtcdClient
    from miniet.pb.rpc_pb2 import PutRequest
    for server in etcd, etcd_factory(tmp_path, process=False):
        assert use(server) == PutRequest(key=b"a", value=b"1")
        assert isinstance(server.client(), EtcdClient)
"""
    monkeypatch.setenv("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", implementation)
    run_pytest(tmp_path, source, is_child=True)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("server", "calls"),
    [
        ("Cluster(1)", "etcd.restart, etcd.leader.restart, Cluster(1).start"),
        ("Server()", "etcd.restart, etcd.reset, Server().start"),
        ("Server()", "lambda etcd=AsyncServer(): asyncio.run(etcd.start())"),
        ("Server(process=True)", "Server(process=True).start"),
        pytest.param(
            "RealEtcd(sys.argv[1])",
            "etcd.restart, etcd.reset",
            marks=[pytest.mark.etcd, pytest.mark.skipif(not ETCD, reason="needs etcd")],
        ),
    ],
)
def test_starting_under_pyfakefs_raises_a_clear_error_and_spares_running_servers(
    server, calls
):
    script = f"""
import asyncio, sys, pytest
from pyfakefs.fake_filesystem_unittest import Patcher
from miniet import AsyncServer, Cluster, Server, StartError
from miniet.embedded.cluster.real_etcd import RealEtcd

with {server} as etcd:
    etcd.load(dict(a="1"))
    calls = [{calls}]
    with Patcher() as patcher:
        for call in calls:
            with pytest.raises(StartError, match="pyfakefs is active"):
                call()
            assert etcd.dump() == dict(a="1")
        patcher.fs.pause()
        etcd.restart()
        patcher.fs.resume()
"""
    subprocess.run([sys.executable, "-c", script, str(ETCD)], check=True, timeout=100)
