"""The test kit under mocks that unload modules, as pyfakefs and `patch.dict` do."""

import os
import subprocess
import sys

import pytest

from miniet.embedded import preload
from miniet.embedded.controls import Controls

USES = """
etcd.load({"a": "1"}), etcd.dump(), etcd.delete("a"), etcd.compact(), etcd.save("db")
repr([etcd.statistics(), etcd.inspect(), etcd.capture(), etcd.client().inspect()])
with etcd.recording() as calls, etcd.client().watch("a"): repr(calls)
with etcd.second_endpoint() as second: second.client().put("a", "2")
with etcd.slow(0), etcd.failing(), etcd.losing_responses(), etcd.no_space(): pass
with etcd.holding_calls(), etcd.hold("apply"), etcd.black_hole(): pass
with etcd.unreachable(): etcd.drop_connections(), etcd.cancel_watches()
with etcd.memory_budget("1 GiB"), etcd.trace_memory() as trace: pass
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


def test_every_control_is_used():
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
def test_no_control_imports_a_native_library(tmp_path, start, is_child):
    fixture = start.partition("(")[0]
    source = EVERY_CONTROL.format(fixture=fixture, start=start, uses=USES)
    run_pytest(tmp_path, source, is_child=is_child)


@pytest.mark.extended
def test_preload_under_a_mock_does_not_import_protobuf_twice(tmp_path):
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


def test_preload_skips_a_missing_library(monkeypatch):
    monkeypatch.setitem(sys.modules, "trustme", None)
    preload.preload_factories()
    assert sys.modules["trustme"] is None
