"""The examples in the README and the manual print what the pages show."""

import os
import re
import shlex
import subprocess
import sys

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli import demo
from miniet.client import EtcdClient
from miniet.common.units import KIB, parse_size
from miniet.tools.lab import machine
from tests.repository.docs.examples import ROOT, blocks, commands, traced_experiment
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.trace_command import trace_command

SIZE = re.compile(r"[\d.]+ (?:[KMG]i)?B\b")
SCRIPTS = {
    f"{page}-{number}": block
    for page in ("README.md", "docs/api.md", "docs/tracing.md")
    for number, block in enumerate(blocks(ROOT / page))
    if block.language == "python"
    and "def test_" not in block.text
    and "compare_memory" not in block.text  # see test_experiments.py
}


def session(page):
    """Return the commands in a page's console blocks."""
    consoles = (each for each in blocks(ROOT / page) if each.language == "console")
    return [command for block in consoles for command in commands(block)]


(DEMO,) = session("docs/etcd-memory.md")
(TOY_NODE,) = session("docs/experiments.md")
(DOCTOR,) = session("docs/diagnosing.md")


def run(arguments, directory, exit_code=0, timeout_s=240):
    program = {"python": [], "miniet": ["-m", "miniet"]}[arguments[0]]
    clean = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
    done = subprocess.run(
        [sys.executable, *program, *arguments[1:]],
        cwd=directory,
        env=clean | {"PYTHONPATH": str(ROOT), "MYPYPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=timeout_s,
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout


def at(endpoint, command):
    """Return a command's arguments, with the test's server in place of port 2379."""
    return shlex.split(command.line.replace("localhost:2379", endpoint))


def words(text):
    """Drop numbers, units, a trace's shapes and layout, which vary between runs."""
    text = re.sub("[▁-█]+", "#", text)
    return " ".join(re.sub(r"[-+]?\d[\d,.:]*( [KMG]?i?B\b|%)?", "#", text).split())


def assert_shows(printed, shown):
    for excerpt in shown.split("[...]"):
        assert words(excerpt) in words(printed)


def assert_same_sizes(printed, shown):
    """Compare the sizes above 256 KiB, each with the next line of the same words."""
    lines = iter(printed.splitlines())
    for excerpt in shown.replace("[...]", "\n").splitlines():
        expected = [*map(parse_size, SIZE.findall(excerpt))]
        if max(expected, default=0) > 256 * KIB:
            line = next(line for line in lines if words(excerpt) in words(line))
            for size, found in zip(expected, SIZE.findall(line), strict=True):
                if size > 256 * KIB:
                    # Estimates for etcd depend on the timing of the backend's commits.
                    share = 0.5 if "(estimated peak)" in line else 0.08
                    assert parse_size(found) == pytest.approx(size, rel=share), line


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.extended) if "tracing" in name else name
        for name in SCRIPTS
    ],
)
def test_script_prints_the_documented_output(name, tmp_path):
    script = SCRIPTS[name]
    printed = run(["python", "-W", "error", "-c", script.text], tmp_path)
    if "[...]" in script.output:
        assert_shows(printed, script.output)
        assert_same_sizes(printed, script.output)
    else:
        assert printed == script.output != ""


@pytest.mark.extended
def test_scripts_pass_a_strict_type_check(tmp_path):
    for number, script in enumerate(SCRIPTS.values()):
        (tmp_path / f"script_{number}.py").write_text(script.text)
    (tmp_path / "history.py").write_text(
        "from miniet.testing.api import Compare, DeleteRange, Put\n"
        "key: bytes = Put('key', 'value').key + DeleteRange('a', b'b').range_end\n"
        "Compare('key', operand='value')\n"
        "from miniet.testing import Model\n"
        "Model(release='3.6')\n"
        "Put(1)  # type: ignore[arg-type]\n"
    )
    line = ["python", "-m", "mypy", "--strict", str(tmp_path)]
    line += ["--config-file=", f"--cache-dir={ROOT}/.mypy_cache"]
    assert "Success" in run(line, ROOT)


@pytest.mark.extended
def test_demo_scales_down_on_a_small_machine(monkeypatch):
    assert "-m miniet.cli.demo" in (ROOT / "Makefile").read_text()
    monkeypatch.setattr(machine, "available_memory_bytes", lambda: 450 << 20)
    done = CliRunner().invoke(demo.command)
    assert done.exit_code == 0, done.output
    assert "Scaling down from 1,000 puts to 50." in done.stderr
    assert len(done.stderr.splitlines()) <= 5
    assert_shows(done.stdout, DEMO.output)
    assert len(done.stdout.splitlines()) <= 45
    assert done.stdout.endswith("explore --open\n")


@pytest.mark.extended
@pytest.mark.timeout(300)
def test_case_study_prints_the_same_diagnosis_as_the_demo_and_writes_a_report(tmp_path):
    line = "miniet lab run case-study --out report --scale=0.05"
    printed = run(line.split(), tmp_path)
    assert_shows(printed, re.search(r"(?s)The raft log is.*?\n\n", DEMO.output)[0])
    assert re.search(r"Fix: \S+ \S+\d", DEMO.output)[0] in " ".join(printed.split())
    assert (tmp_path / "report" / "report.html").exists()


@pytest.mark.etcd
@pytest.mark.skipif(find_binary("etcd", "3.6") is None, reason="no etcd 3.6")
def test_doctor_example_prints_the_documented_output(tmp_path):
    binary = find_binary("etcd", "3.6")
    with RealEtcd(tmp_path / "data", "--unsafe-no-fsync", binary=binary) as etcd:
        endpoint = etcd.client_url.removeprefix("http://")
        with EtcdClient(endpoint) as client:
            client.put_all((b"/orders/%d" % n, bytes(100 << 10)) for n in range(3_000))
        printed = run(at(endpoint, DOCTOR), tmp_path, exit_code=1)
    assert_shows(printed, DOCTOR.output)


@pytest.mark.etcd
@pytest.mark.skipif(find_binary("etcdctl", "3.6") is None, reason="no etcdctl 3.6")
def test_tracing_the_case_study_shows_raft_log_and_backend_growth(tmp_path):
    script = traced_experiment()
    script = script.replace("1000", "40").replace("1001", "41")
    # A network namespace has the default port free.
    shell = ["unshare", "--map-root-user", "--net", "sh", "-ec"]
    if subprocess.run(["env", *shell, "ip link"], capture_output=True).returncode:
        shell = shell[3:]
        trace = [*trace_command(), "--listen-client-urls=http://127.0.0.1:0"]
        script = script.replace("miniet trace", shlex.join(trace))
    else:
        script = f"ip link set lo up; {script}"
        script = script.replace("compact", "--endpoints=localhost:2379 compact")
    programs = map(os.path.dirname, (sys.executable, find_binary("etcdctl", "3.6")))
    path = os.pathsep.join([*programs, os.environ["PATH"]])
    printed = subprocess.check_output(
        [*shell, script], cwd=tmp_path, env={"PATH": path}, text=True
    )
    assert re.search(r"(?m)^raft log +\+40.0 MiB", printed)
    assert re.search(r"(?m)^backend size +\+1\.\d MiB +\+4\d\.\d MiB", printed)
    assert (tmp_path / "trace.html").exists()


@pytest.mark.extended
def test_tracing_a_running_server_prints_the_documented_output(tmp_path):
    with miniet.Cluster(1) as served:  # runs `miniet serve`
        for command in session("docs/tracing.md"):
            printed = run(at(served.endpoints[0], command), tmp_path)
            assert_shows(printed, command.output)


@pytest.mark.extended
def test_sizing_example_prints_the_documented_output(tmp_path):
    (command,) = session("docs/sizing.md")
    assert_shows(run(shlex.split(command.line), tmp_path), command.output)
