"""The pytest plugin, as a project that has miniet installed meets it."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

pytest_plugins = ["pytester"]

ROOT = Path(__file__).parents[3]

USING_TESTS = """
import tracemalloc

import grpc
import pytest


def put(etcd, key):
    with grpc.insecure_channel(etcd.endpoint) as channel:
        call = channel.unary_unary("/etcdserverpb.KV/Put")
        call(b"\\n" + bytes([len(key)]) + key, timeout=10)


def revision(etcd):
    return etcd.statistics().store.current_revision


@pytest.mark.parametrize("n", range(3))
def test_each_test_finds_an_empty_server(etcd, n):
    assert revision(etcd) == 1
    assert not tracemalloc.is_tracing()
    etcd.set_tracing(True)
    put(etcd, b"key")
    assert revision(etcd) == 2


def test_the_session_s_server_keeps_what_was_there(etcd_server):
    assert revision(etcd_server) == 2


def test_a_stopped_server_is_restarted_for_the_next_test(etcd_server):
    etcd_server.stop()


def test_the_session_s_server_runs_again(etcd_server):
    etcd_server.reset()


def test_both_are_the_same_server(etcd, etcd_server):
    assert etcd is etcd_server


def test_cluster_goes_on_without_its_leader(etcd_cluster):
    leader = etcd_cluster.leader
    leader.kill()
    put(etcd_cluster.leader, b"key")
"""


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A project of its own beside an installed miniet: its entry points are read."""
    installed = pytester.path / "site"
    metadata = installed / "miniet-0.dist-info"
    metadata.mkdir(parents=True)
    (metadata / "METADATA").write_text(
        "Metadata-Version: 2.1\nName: miniet\nVersion: 0\n"
    )
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    points = declared["entry-points"]["pytest11"]
    lines = [f"{name} = {target}\n" for name, target in points.items()]
    (metadata / "entry_points.txt").write_text("[pytest11]\n" + "".join(lines))
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join((str(installed), str(ROOT))))
    return pytester.path


@pytest.mark.extended
def test_fixtures_are_available_without_configuration(
    project: Path, pytester: pytest.Pytester
) -> None:
    pytester.makepyfile(USING_TESTS)
    pytester.runpytest_subprocess("-W", "error").assert_outcomes(passed=8)


@pytest.mark.extended
def test_fixtures_are_listed_with_descriptions(
    project: Path, pytester: pytest.Pytester
) -> None:
    result = pytester.runpytest_subprocess("--fixtures")
    result.stdout.fnmatch_lines_random(
        [
            "etcd_server [[]session scope[]]*",
            "etcd -- *",
            "etcd_cluster -- *",
            "*reset before this test*",
        ]
    )


CLASHING_TESTS = """
from unittest.mock import Mock

import miniet
import pytest

@pytest.fixture
def etcd_server():
    return "a host", 0

@pytest.fixture
def _etcd_cluster():
    pass

def test_server_clashes(etcd): ...
def test_cluster_clashes(etcd_cluster): ...
def test_own_fixtures_work(etcd_server, _etcd_cluster, etcd_cluster_factory): ...

class TestLookalike:
    @pytest.fixture
    def etcd_server(self):
        return Mock(["is_running", "start", "reset"])

    def test_clashes(self, etcd): ...

class TestWayOut:
    @pytest.fixture
    def etcd(self, etcd_factory):
        return etcd_factory()

    def test_works(self, etcd, etcd_server):
        assert etcd.dump() == {}

class TestDeliberateOverride:
    @pytest.fixture(params=["server", "proxy"])
    def etcd_server(self, request):
        with miniet.Server() as server:
            yield Mock(wraps=server) if request.param == "proxy" else server

    def test_works(self, etcd):
        assert etcd.dump() == {}
"""


@pytest.mark.extended
def test_fixture_name_clash_is_reported_with_a_fix(
    project: Path, pytester: pytest.Pytester
) -> None:
    pytester.makepyfile(CLASHING_TESTS)
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=4, errors=3)
    result.stdout.no_fnmatch_line("*AttributeError*")
    result.stdout.fnmatch_lines(
        [
            "*named etcd_server *tuple. Rename * etcd_factory().",
            "*named _etcd_cluster *NoneType. Rename * etcd_cluster_factory().",
        ]
    )


def test_run_without_etcd_fixtures_does_not_import_the_server(
    project: Path, pytester: pytest.Pytester
) -> None:
    pytester.makepyfile(
        """
        import sys

        def test_nothing_heavy_is_there(pytestconfig):
            assert pytestconfig.pluginmanager.has_plugin("miniet")
            heavy = {"grpc", "google.protobuf", "lmdb", "asyncio", "uvloop", "click"}
            assert heavy.isdisjoint(sys.modules)
        """
    )
    # These plugins import asyncio themselves; pdb does from Python 3.14 on.
    result = pytester.runpytest_subprocess(
        "-pno:asyncio", "-pno:debugging", "-pno:fakefs"
    )
    result.assert_outcomes(passed=1)


@pytest.mark.extended
def test_pytest_rewrites_the_users_assertions_but_not_the_server(project, pytester):
    # pytest finds the modules to rewrite in an installed wheel's list of files.
    (project / "site/miniet").symlink_to(ROOT / "miniet")
    (project / "site/miniet-0.dist-info/RECORD").write_text("miniet/__init__.py,,\n")
    pytester.makepyfile(
        """
        import sys
        import pytest

        def is_rewritten(name):
            return "Rewriting" in type(sys.modules[name].__loader__).__name__

        def test_first(etcd):
            etcd.client().put("a")
            with pytest.raises(AssertionError, match="assert 1 == 2"):
                assert len(etcd.dump()) == 2
            ours = [name for name in sys.modules if name.startswith("miniet.")]
            assert {name.split(".")[-1] for name in ours if is_rewritten(name)} == {
                "common", "compiled", "version", "lazy", "pytest_plugin",
            }
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
    pytester.makepyfile(test_other="def test_empty(etcd): assert not etcd.dump()")
    main = "import miniet, pytest; pytest.main(['test_other.py'])"
    pytester.runpython_c(main).assert_outcomes(passed=1, warnings=0)


FIRST_REQUESTS = """
import encodings.idna, http.client, re
import pytest
import miniet

UPGRADE = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Key": "A" * 22 + "==",
    "Sec-WebSocket-Version": "13",
}

@pytest.fixture
def own():
    with miniet.Server() as server:
        yield server

@pytest.fixture
def child(etcd_factory):
    return etcd_factory(process=True)

@pytest.fixture
def member(etcd_cluster_factory):
    return etcd_cluster_factory(1).leader

@pytest.mark.parametrize("name", ["own", "child", "member"])
def test_no_import(capfd, request, name):
    def imports():
        log = server.log_path.read_text() if name == "member" else ""
        return {*re.findall("import time:.* (.+)", log + capfd.readouterr().err)}

    def status(*arguments):
        connection = http.client.HTTPConnection(server.host, server.port)
        connection.request(*arguments)
        return connection.getresponse().status

    server = request.getfixturevalue(name)
    client = server.client()
    before = imports()
    assert "miniet.server.node" in before
    client.put("a")
    for path in "/version", "/health", "/metrics":
        assert status("GET", path) == 200
    assert status("POST", "/v3/kv/put", '{"key": "YQ=="}') == 200
    assert status("GET", "/v3/watch", None, UPGRADE) == 101
    assert imports() - before == set()
"""


@pytest.mark.extended
def test_first_requests_to_a_fixtures_server_trigger_no_imports(
    project, pytester, monkeypatch
):
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    pytester.makepyfile(FIRST_REQUESTS)
    pytester.runpytest_subprocess().assert_outcomes(passed=3)


@pytest.mark.extended
def test_server_stops_when_a_test_is_interrupted(
    project: Path, pytester: pytest.Pytester
) -> None:
    pytester.makepyfile(
        """
        import pathlib

        def test_of_mine(etcd):
            made = etcd._server._member.temporary_directory.name
            pathlib.Path("made").write_text(made)
            raise KeyboardInterrupt
        """
    )
    pytester.runpytest_subprocess()
    assert not Path((pytester.path / "made").read_text()).exists()


@pytest.mark.extended
def test_every_name_in_dunder_all_is_importable() -> None:
    code = """
import miniet
assert set(miniet.__all__) <= set(dir(miniet))
values = [getattr(miniet, name) for name in miniet.__all__]
assert all(values)
from miniet import *
assert Server is miniet.Server
try:
    miniet.nothing
except AttributeError as error:
    print(error)
"""
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", code],
        capture_output=True,
        text=True,
        check=True,
        timeout=30,
        cwd=ROOT,
    )
    assert done.stdout == "module 'miniet' has no attribute 'nothing'\n"


@pytest.mark.extended
def test_report_of_a_failed_test_includes_the_end_of_each_server_log(pytester):
    pytester.makepyfile("""
        def test_fails(etcd_cluster_factory):
            member = etcd_cluster_factory(1, has_gates=False).members[0]
            member.kill()
            with member.log_path.open("a") as log:
                log.write("too old\\n" + "recent\\n" * 19 + "\\x1b[2Jlast\\n")
            raise ValueError

        def test_fails_without_a_server():
            raise ValueError
    """)
    result = pytester.runpytest_subprocess("--tb=short")
    result.assert_outcomes(failed=2)
    output = result.stdout.str()
    assert output.count("End of the log") == 1
    result.stdout.fnmatch_lines(["*of infra1 (127.0.0.1:*, stopped) -*", "*2Jlast"])
    assert "too old" not in output
    assert "\x1b[2J" not in output


@pytest.mark.extended
def test_on_pytest_6_only_tests_that_use_miniets_fixtures_fail(project, pytester):
    pytester.makepyfile(
        pytest_6="""
        import pytest

        for name in ("CallInfo", "Config", "Parser", "StashKey"):
            delattr(pytest, name)
        """,
        test_mine="""
        import pytest

        def test_unrelated(): pass
        def test_server(etcd): pass
        def test_factory(etcd_factory): pass
        def test_cluster(etcd_cluster): pass
        def test_cluster_factory(etcd_cluster_factory): pass

        @pytest.mark.etcd_memory("1 MiB")
        def test_marker(): pass
        """,
    )
    pytester.makeini("[pytest]\naddopts = -p pytest_6 -p miniet.pytest_plugin")
    with pytest.MonkeyPatch.context() as patch:  # other plugins need those names
        patch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        result = pytester.runpytest_subprocess("-rN")
    result.assert_outcomes(passed=1, errors=5)
    assert result.stdout.str().count("need pytest 7.0 or later") == 5


MISTAKES = """
import asyncio
import unittest

import pytest

import miniet
from miniet.testing import check_history
from miniet.testing.api import Put

def test_control(etcd):
    etcd.compact(99)

def test_child_process(etcd_factory):
    etcd_factory(process=True).compact(99)

def test_client(etcd):
    etcd.client().get("a", revision=99)

def test_block(etcd):
    with etcd.failing("Get"):
        pass

def test_argument(etcd):
    etcd.load({"a": 1})

def test_setting():
    miniet.Server(snapshot_cont=1)

def test_bug(etcd, monkeypatch):
    monkeypatch.setattr(etcd._server._root, "_local", None)
    etcd.dump()

def test_callback(etcd):
    check_history([Put(b"a")], etcd, after=lambda position: int("mine"))

def test_async_server():
    async def main():
        async with miniet.AsyncServer() as etcd:
            await etcd.compact(99)

    asyncio.run(main())

def test_factory(etcd, etcd_factory):
    etcd_factory(port=etcd.port)

def test_cluster_factory(etcd_cluster_factory):
    etcd_cluster_factory(0)

def test_config():
    miniet.Config(snapshot_count=-1)

def test_diagnose(tmp_path):
    miniet.diagnose(tmp_path / "missing")

def test_cause(etcd):
    try:
        etcd.compact(99)
    except miniet.RequestError as error:
        raise RuntimeError from error

def test_context(etcd):
    try:
        etcd.compact(99)
    finally:
        etcd.client().get("a", revision=99)

@pytest.fixture
def compacted(etcd):
    etcd.compact(99)

def test_fixture(compacted):
    pass

class Case(unittest.TestCase):
    def test_method(self):
        with miniet.Server() as etcd:
            etcd.compact(99)

class AsyncCase(unittest.IsolatedAsyncioTestCase):
    async def test_method(self):
        async with miniet.AsyncServer() as etcd:
            await etcd.compact(99)

class SetUp(unittest.TestCase):
    def setUp(self):
        self.enterContext(miniet.Server()).compact(99)

    def test_method(self):
        pass
"""


FALSE_LAW = """
from collections import namedtuple

def test_law(etcd):
    mine = namedtuple("StoreStatistics", "sales")(7)
    log = etcd.statistics().raft.storage
    assert etcd.statistics().store.key_count * log.entry_count == mine.sales
"""


@pytest.mark.extended
def test_assertion_output_abbreviates_miniets_statistics_objects_but_no_others(
    project, pytester
):
    pytester.makepyfile(FALSE_LAW)
    lines = [
        "E * where 0 = StoreStatistics(...).key_count",
        "E * and * = StorageStatistics(...).entry_count",
        "E * and   7 = StoreStatistics(sales=7).sales",
    ]
    pytester.runpytest_subprocess().stdout.fnmatch_lines(lines, consecutive=True)


@pytest.mark.extended
def test_traceback_ends_at_the_users_line(project, pytester):
    pytester.makepyfile(MISTAKES)
    result = pytester.runpytest_subprocess("-k", "not test_bug and not callback")
    result.assert_outcomes(failed=16, errors=1)
    result.stdout.fnmatch_lines([">*etcd.compact(99)", "E*is a future revision"])
    result.stdout.no_re_match_line(r".*/(miniet|grpc|concurrent)/.*\.py:\d")


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "line"),
    [
        (["-k", "test_bug"], "*miniet/embedded/data.py:*"),
        (["-k", "control", "--full-trace"], "*miniet/embedded/data.py:*"),
        (["-k", "callback"], "position = 0"),
    ],
)
def test_traceback_is_kept_in_full_when_miniets_frames_are_needed(
    project, pytester, options, line
):
    pytester.makepyfile(MISTAKES)
    pytester.runpytest_subprocess(*options).stdout.fnmatch_lines([line])


@pytest.mark.extended
def test_plugin_does_not_modify_exceptions_that_are_unrelated_to_miniet(
    project, pytester
):
    pytester.makepyfile("""
        from dataclasses import dataclass

        from miniet import ServerStatistics  # as if another test had used a server

        @dataclass(frozen=True)
        class Frozen(AssertionError):
            text: str

        class ReadOnly(AssertionError):
            args = property(lambda self: ("mine",))

        def test_frozen():
            raise ExceptionGroup("mine", [Frozen("mine")])

        def test_read_only():
            raise ReadOnly

        ERROR = AssertionError("mine")
        ARGS = ERROR.args

        def test_plain():
            raise ERROR

        def test_plain_has_kept_its_args():
            assert ERROR.args is ARGS

        def test_cycle():
            error = ValueError()
            raise error from error
    """)
    pytester.runpytest_subprocess().assert_outcomes(failed=4, passed=1)


@pytest.mark.extended
def test_traceback_without_a_user_frame_is_shortened(project, pytester):
    pytester.makepyfile("""
        import unittest

        import miniet

        def test_fixture(etcd):
            pass

        class Case(unittest.TestCase):
            def test_cleanup(self):
                self.addCleanup(self.enterContext(miniet.Server()).compact, 99)
    """)
    result = pytester.runpytest_subprocess("-q", "-o", "etcd_emulate=9")
    result.assert_outcomes(errors=1, failed=1)
    result.stdout.fnmatch_lines(["E*ConfigError*"])
    result.stdout.no_fnmatch_line("*miniet/server/*")
    assert len(result.outlines) < 60


@pytest.mark.extended
def test_unittest_case_is_skipped_if_it_uses_a_feature_that_real_etcd_lacks(
    project, pytester
):
    pytester.makepyfile("""
        import unittest

        import miniet

        class Case(unittest.TestCase):
            def test_method(self):
                raise miniet.UnsupportedError("advance")
    """)
    result = pytester.runpytest_subprocess("-o", f"etcd_binary={sys.executable}")
    result.assert_outcomes(skipped=1)
