"""`miniet lab` as it is typed."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import miniet
from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.embedded.cluster.ports import free_ports
from miniet.tools.lab.run import FORMAT, Run
from miniet.tools.lab.scenarios import SCENARIOS
from tests.support.binaries import CACHE
from tests.support.server_cluster import ServerCluster


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty directory that the command runs in."""
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture
def server() -> Iterator[miniet.Server]:
    with miniet.Server() as server:
        yield server


def lab(*words: str, answer: str = "") -> Result:
    return CliRunner().invoke(main, ["lab", *words], input=answer)


def test_list_shows_each_scenario_with_its_question_and_requirements() -> None:
    text = " ".join(lab("list").output.split())
    for name, scenario in SCENARIOS.items():
        assert f"{name} " in text
        assert scenario.QUESTION in text
    assert "GiB of memory" in text


def test_lab_list_output_fits_in_80_columns() -> None:
    assert max(map(len, lab("list").output.splitlines())) <= 80


def test_run_prints_the_verdict_and_leaves_a_report(
    directory: Path, server: miniet.Server
) -> None:
    result = lab("run", "write-path", f"--target={server.endpoint}", "--yes",
                 "--scale=0.01")  # fmt: skip
    assert result.exit_code == 0, result.output
    assert "leaves 1 entry" in result.stdout
    assert "Heap bytes retained per put" in result.stdout
    assert "Contents" not in result.stdout
    assert max(map(len, result.stdout.splitlines())) <= 80
    left = directory / "miniet-lab-write-path"
    assert (left / "report.html").read_text().startswith("<!DOCTYPE html>")
    assert list(left.glob("*.png"))
    assert {path.stat().st_mode & 0o777 for path in left.iterdir()} == {0o600}
    run = FORMAT.load(Run, left / "run.json")
    assert run.scenario == "write-path"
    assert run.command == (
        f"miniet lab run write-path --target={server.endpoint} --scale=0.01 --yes"
    )
    assert f"Full report: {left.name}/report.html" in result.stderr


@pytest.mark.parametrize("answer", ["n\n", ""])
@pytest.mark.parametrize("name", ["write-path", "expensive-range"])
def test_existing_server_is_not_written_to_without_confirmation(
    directory: Path, server: miniet.Server, name: str, answer: str
) -> None:
    with EtcdClient(server.endpoint) as client:
        before = client.status().raftIndex
        target = f"--target=http://me:hunter2@{server.endpoint}"
        result = lab("run", name, target, "--scale=0.01", answer=answer)
        assert client.status().raftIndex == before
    assert result.exit_code == 1
    assert "under the prefix miniet-lab/" in result.stderr
    assert ("compacts all history" in result.stderr) == (name == "write-path")
    assert "hunter2" not in result.output
    assert not list(directory.iterdir())


@pytest.mark.parametrize("words", [[], ["--yes"]])
@pytest.mark.parametrize(
    ("options", "key", "error"),
    [
        ({}, "/app/config", "holds 1 key outside miniet-lab/"),
        ({}, "miniet-lab0", "holds 1 key outside miniet-lab/"),
        ({"users": {"app": "secret"}}, "", "cannot check that"),
        ({"quota_backend_bytes": 64 << 20}, "", "and a quota of 64.0 MiB"),
    ],
)
def test_server_that_could_be_harmed_is_refused(directory, options, key, error, words):
    with miniet.Server(**options) as server:
        server.load({key: "1"} if key else {})
        before = server.inspect().revision
        target = f"--target={server.endpoint}"
        result = lab("run", "expensive-range", target, *words, answer="y\n")
        assert server.inspect().revision == before
    assert result.exit_code == 2
    assert error in result.stderr
    assert "Continue" not in result.stderr


def test_member_with_a_small_quota_is_found_through_another_member(directory):
    with ServerCluster(directory / "data") as cluster:
        first = cluster.servers["m1"]
        cluster.stop("m2")
        result = lab("run", "backend", f"--target={first.endpoint}", "--yes")
        assert "cannot read the quota of member" in result.stderr
        cluster.configure("m2", quota_backend_bytes=64 << 20)
        cluster.start(["m2"])
        result = lab("run", "backend", f"--target={first.endpoint}", "--yes")
        assert "and a quota of 64.0 MiB" in result.stderr


def test_confirmed_scenario_runs_without_matplotlib(directory, server, monkeypatch):
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    result = lab("run", "expensive-range", f"--target={server.endpoint}",
                 "--scale=0.01", "--verbose", answer="y\n")  # fmt: skip
    assert result.exit_code == 0, result.output
    assert "Memory usage of range requests" in result.stdout
    assert "Contents" in result.stdout
    assert "matplotlib" not in result.stderr
    assert "deletes its keys at the end" in result.stderr


@pytest.mark.slow
@pytest.mark.etcd
@pytest.mark.parametrize("release", ["3.3", "3.4.9"])
def test_case_study_runs_on_releases_without_the_optional_flags(directory, release):
    binary = CACHE / release / "bin/etcd"
    if not binary.exists():
        pytest.skip(f"etcd {release} is not installed")
    result = lab(
        "run", "case-study", f"--target={binary}", "--members=3", "--scale=0.01"
    )
    assert result.exit_code == 0, result.output
    assert "The raft log is the cause" in result.stdout


def refusals() -> Iterator[tuple[str, list[str], str]]:
    (port,) = free_ports(1)
    yield "no such scenario", ["nothing"], "'nothing' is not one of"
    yield "no such program", ["raft-log", "--target=/no/etcd"], "is not executable"
    yield "too large", ["raft-log", "--scale=1e9"], "GiB of memory"
    yield "no scale", ["raft-log", "--scale=0"], "--scale must be greater than 0"
    yield "pid of its own", ["raft-log", "--pid=1"], "--pid requires"
    yield (
        "nobody there",
        ["raft-log", f"--target=127.0.0.1:{port}"],
        f"cannot reach 127.0.0.1:{port}",
    )


@pytest.mark.parametrize(
    ("words", "said"), [pytest.param(w, s, id=name) for name, w, s in refusals()]
)
def test_invalid_arguments_give_a_one_line_error(
    directory: Path, words: list[str], said: str
) -> None:
    result = lab("run", *words)
    assert result.exit_code in (1, 2)
    last = result.stderr.strip().splitlines()[-1]
    assert last.startswith(("miniet: ", "Error: "))  # ours, click's
    assert said in last
    assert "Traceback" not in result.output
    assert not list(directory.iterdir())
