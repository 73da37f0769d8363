"""Installing miniet, or using a fixture, changes nothing for the rest of a test run."""

import json
import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.extended

STATE = """
import os, sys

def settings():
    hooks = [*sys.meta_path, *sys.path_hooks]
    return {
        "hooks": [getattr(hook, "__name__", type(hook).__name__) for hook in hooks],
        "path": [*sys.path],
        "environment": os.environ | {"PYTEST_CURRENT_TEST": ""},
    }
"""
UNDER_EACH_MOCK = """
import json
from contextlib import nullcontext
from unittest import mock

import freezegun, time_machine
from pyfakefs.fake_filesystem_unittest import Patcher

def report(name):
    ignored = {"miniet", *sys.stdlib_module_names}
    modules = sorted(each for each in sys.modules if each.split(".")[0] not in ignored)
    print("\\nSTATE", json.dumps([name, settings() | {"modules": modules}]), flush=True)

def test_without_a_fixture(pytestconfig):
    print("PLUGIN", pytestconfig.pluginmanager.has_plugin("miniet"))
    targets = "time.time time.monotonic asyncio.sleep asyncio.run os.read socket.socket"
    mocks = {
        "nothing": nullcontext(),
        "freezegun": freezegun.freeze_time("2020-01-01"),
        "time-machine": time_machine.travel(0),
        "pyfakefs": Patcher(),
        "patch.dict": mock.patch.dict(sys.modules),
        **{target: mock.patch(target) for target in targets.split()},
    }
    for name, each in mocks.items():
        with each:
            report(name)
        report("after " + name)
    for name, patch in {
        "fork": "",
        "gevent": "from gevent import monkey; monkey.patch_all()",
        "eventlet": "import eventlet; eventlet.monkey_patch()",
    }.items():
        if not os.fork():  # these patches cannot be undone
            try:
                exec(patch)
                report(name)
            finally:
                os._exit(0)
        os.wait()
"""


@pytest.fixture
def run(tmp_path):
    """Run a file with pytest, or with other arguments of Python; return its output."""

    def run(source, *options, program=("-m", "pytest", "-qs"), **variables):
        (tmp_path / "test_it.py").write_text(STATE + source)
        done = subprocess.run(
            [sys.executable, *program, *options, "test_it.py"],
            cwd=tmp_path,
            env={"PATH": os.environ["PATH"], **variables},
            capture_output=True,
            text=True,
            timeout=100,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def test_pytest_plugin_does_not_change_the_process_state_under_any_mock(run):
    def states(output):
        lines = (line.partition(" ") for line in output.splitlines())
        return dict(json.loads(rest) for word, _, rest in lines if word == "STATE")

    loaded, absent = run(UNDER_EACH_MOCK), run(UNDER_EACH_MOCK, "-p", "no:miniet")
    assert "PLUGIN True" in loaded
    assert "PLUGIN False" in absent
    assert {"fork", "gevent", "eventlet"} <= states(absent).keys()
    for mock, expected in states(absent).items():
        assert states(loaded)[mock] == expected, mock


def test_importing_miniet_changes_no_process_wide_setting(run):
    source = """
before = settings()
import miniet.cli.errors, miniet.client, miniet.common.units, miniet.testing
assert settings() == before

import freezegun, rlcompleter
with freezegun.freeze_time("2020-01-01"):
    assert not {"grpc", "google.protobuf"} & sys.modules.keys()
complete = rlcompleter.Completer(globals()).complete
assert complete("miniet.Clus", 0).startswith("miniet.Cluster")
assert complete("miniet.client.Etcd", 0).startswith("miniet.client.EtcdClient")
"""
    run(source, program=(), MINIET_INTERPRETED="1")


@pytest.mark.parametrize("fixtures", ["fs, etcd_factory", "etcd_factory, fs"])
def test_using_the_fixtures_changes_no_process_wide_setting(run, fixtures):
    source = f"""
before = settings()

def test_with_pyfakefs({fixtures}):
    fs.pause()
    etcd = etcd_factory(process=True)
    fs.resume()
    assert etcd.client().put("a") == etcd.statistics().store.current_revision

def test_later_import():
    import colorsys
    assert settings() == before

def test_other_fixtures(etcd, etcd_cluster_factory):
    etcd.client().put("a")
    etcd_cluster_factory(1, tls=True).client().put("a")
    assert settings() == before

def test_own_modules_come_first(etcd, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    for name in "yaml", "grpc", "lmdb":
        (tmp_path / (name + ".py")).write_text("IS_FAKE = True")
        monkeypatch.delitem(sys.modules, name, raising=False)
        etcd.dump()
        assert __import__(name).IS_FAKE
"""
    run(source)


def test_test_can_choose_the_implementation_of_protobuf(run):
    source = """
def test_choice(etcd, etcd_factory, etcd_cluster_factory):
    etcd.load({"a": "1"})
    os.environ["PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION"] = "python"
    from google.protobuf.internal import api_implementation
    assert api_implementation.Type() == "python"
    assert etcd.client().get("a") == b"1"
"""
    run(source, "-o", "etcd_process=true")


def test_grpc_is_preloaded_when_unittest_runs_but_not_when_it_is_only_imported(run):
    source = """
import unittest, miniet

class Test(unittest.TestCase):
    def test_preload(self):
        miniet.Server(process=True)
        assert "grpc" in sys.modules

miniet.Server(process=True)
assert not {"grpc", "google.protobuf"} & sys.modules.keys()
unittest.main()
"""
    run(source, program=())
