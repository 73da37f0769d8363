"""`miniet trace` traces any program, and keeps it away from other servers."""

import os
import pty
import re
import signal
import socket
import subprocess
import sys
import termios
from contextlib import contextmanager
from pathlib import Path

import pytest

from miniet.common.system import reserve_port
from tests.support.binaries import find_binary
from tests.support.tls_files import HTTPS, Files
from tests.support.trace_command import trace_command

pytestmark = [pytest.mark.traced, pytest.mark.extended]

TRACE = trace_command()
FREE_PORT = "--listen-client-urls=http://127.0.0.1:0"
PUT = """
import os, sys
from miniet.client import EtcdClient
EtcdClient(os.environ["ETCDCTL_ENDPOINTS"]).put("key", bytes(1 << 20))
print(sys.argv[1:], input())
sys.exit(7)
"""
IS_ADVERTISED = """
import os
from miniet.client import EtcdClient
url = os.environ["ETCDCTL_ENDPOINTS"]
assert EtcdClient(url).members()[0].clientURLs == [url]
"""
COMPACT = """
import os
from miniet.client import EtcdClient
client = EtcdClient(os.environ["ETCDCTL_ENDPOINTS"])
client.compact(max(client.put("key") for _ in range(5)), physical=False)
"""
WATCH = """
import os, signal, sys, time
from urllib.request import urlopen
from miniet.client import EtcdClient
signal.alarm(60)  # bounds the loops below
url, action = os.environ["ETCDCTL_ENDPOINTS"], sys.argv[1]
client, other = EtcdClient(url), EtcdClient(url)
watches = [each.watch("key") for each in (client, client, other)]
if action == "close":
    other.close()
    while b"watcher_total 2" not in urlopen(f"{url}/metrics").read():
        time.sleep(0.01)
client.put("last")
os._exit(0)
"""


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def trace(*words, default_port=0, **options):
    command = [*trace_command(default_port), FREE_PORT, *words]
    return subprocess.run(command, capture_output=True, text=True, **options)


@contextmanager
def tracing(*words, launcher=("setsid",), default_port=0, **options):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    command = [*launcher, *trace_command(default_port), FREE_PORT, *words]
    with subprocess.Popen(command, **pipes, **options) as process:
        try:
            assert any("tracing http://127.0.0.1:" in line for line in process.stderr)
            yield process
        finally:
            process.kill()


def test_trace_passes_on_stdin_and_the_exit_status_and_reports_even_on_failure():
    done = trace("--html=t.html", "--", sys.executable, "-c", PUT, "-h", input="hi")
    assert done.returncode == 7, done.stderr
    assert done.stdout.startswith("['-h'] hi\n")
    assert re.search(r"raft log +\+1.0 MiB", done.stdout)
    assert "no client" not in done.stderr
    assert os.listdir() == ["t.html"]


@pytest.mark.parametrize(
    ("action", "marks"),
    [("exit", []), ("close", ["watcher closes"])],
)
def test_trace_marks_only_the_watchers_that_close_before_the_command_exits(
    action, marks
):
    done = trace("--", sys.executable, "-c", WATCH, action)
    assert done.returncode == 0, done.stderr
    assert re.findall(r"(?m)^\d: (.*)", done.stdout) == marks
    assert "At most: 3 watchers" in done.stdout


def test_trace_hides_inherited_etcd_env_vars_from_its_server_and_the_command():
    names = "ETCDCTL_ENDPOINTS ETCDCTL_USER ETCDCTL_DISCOVERY_SRV ETCD_DATA_DIR"
    names += " ETCDCTL_CACERT"
    inherited = dict.fromkeys(names.split(), "other") | {"ETCDCTL_API": "3"}
    done = trace("--", "env", env=inherited | {"PATH": os.environ["PATH"]})
    seen = dict(re.findall(r"(?m)^((?:ETCDCTL|GRPC|MINIET)_\w+)=(.*)", done.stdout))
    assert f"no client connected to {seen.pop('ETCDCTL_ENDPOINTS')}" in done.stderr
    assert seen == {"ETCDCTL_API": "3"}
    assert os.listdir() == []
    removed = "ETCDCTL_CACERT, ETCDCTL_DISCOVERY_SRV, ETCDCTL_ENDPOINTS, ETCDCTL_USER"
    assert f"miniet: removed {removed} from" in done.stderr
    assert "miniet: set ETCDCTL_ENDPOINTS=http://127.0.0.1:" in done.stderr
    assert "left behind" not in done.stderr


@pytest.mark.etcd
def test_traced_etcdctl_inherits_its_certificate_variables_if_the_server_uses_tls(
    tmp_path,
):
    if not (etcdctl := find_binary("etcdctl", "3.6")):
        pytest.skip("needs etcdctl 3.6")
    files = Files(tmp_path / "tls")
    paths = {"CACERT": files.ca, "CERT": files.client_cert, "KEY": files.client_key}
    done = trace(
        f"--listen-client-urls={HTTPS[0]}",
        f"--cert-file={files.cert}",
        f"--key-file={files.key}",
        f"--trusted-ca-file={files.ca}",
        *("--client-cert-auth", "--", etcdctl, "put", "a", "b"),
        env={f"ETCDCTL_{name}": path for name, path in paths.items()},
    )
    assert done.stdout.startswith("OK\n"), done.stderr


def test_trace_reports_how_many_processes_the_command_left_running():
    done = trace("--", "sh", "-c", "sleep 600 & sleep 600 &")
    assert "ending 2 processes that the command left behind" in done.stderr


def test_trace_ignores_directories_and_the_advertised_url_in_a_config_file():
    Path("etcd.yaml").write_text(
        "data-dir: data\nwal-dir: wal\nlisten-client-urls: http://127.0.0.1:0\n"
        "advertise-client-urls: http://127.0.0.1:1\n"
    )
    done = trace("--config-file=etcd.yaml", "--", sys.executable, "-c", IS_ADVERTISED)
    assert (done.returncode, os.listdir()) == (0, ["etcd.yaml"]), done.stderr
    assert "ignoring data-dir and wal-dir in etcd.yaml" in done.stderr
    assert "ignoring --advertise-client-urls" in done.stderr


def test_data_dir_and_wal_dir_flags_take_effect_even_with_a_config_file():
    Path("etcd.yaml").write_text(
        "data-dir: data\nwal-dir: wal\nlisten-client-urls: http://127.0.0.1:0\n"
    )
    flags = "--config-file=etcd.yaml", "--data-dir=member", "--wal-dir=log"
    done = subprocess.run([*TRACE, *flags, "--", "true"], capture_output=True)
    assert (done.returncode, {*os.listdir()}) == (0, {"etcd.yaml", "member", "log"})
    assert b"ignor" not in done.stderr
    assert "except for directories" in trace(*flags, "--name=a", "--", "true").stderr


def test_command_does_not_run_while_another_server_has_the_default_port():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        done = trace("--data-dir=data", "--", "touch", "ran", default_port=port)
    assert (done.returncode, os.listdir()) == (2, [])
    assert re.search(
        f"port {port} is in use.*was not run.*`miniet trace .*` without a command",
        done.stderr,
    )


def test_no_server_can_take_the_default_port_while_the_command_runs():
    with reserve_port(0) as held:
        port = held.getsockname()[1]
        with tracing("--", "cat", default_port=port, stdin=subprocess.PIPE) as process:
            with pytest.raises(OSError, match="in use"):
                socket.create_server(("127.0.0.1", port)).close()
            process.communicate()


def test_traced_server_can_serve_its_metrics_on_the_default_port():
    with reserve_port(0) as held:
        port = held.getsockname()[1]
        flag = f"--listen-metrics-urls=http://127.0.0.1:{port}"
        done = trace(flag, "--", "true", default_port=port)
    assert done.returncode == 0, done.stderr


def test_command_does_not_run_if_another_server_has_the_port_on_ipv6():
    try:
        taken = socket.create_server(("::1", 0), family=socket.AF_INET6)
    except OSError:
        pytest.skip("needs IPv6")
    with taken:
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        done = trace(f"--listen-client-urls={url}", "--", "touch", "ran")
    assert (done.returncode, os.listdir()) == (2, [])
    assert "cannot listen" in done.stderr


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["--listen-client-urls=http://127.0.0.1:{port}"], "cannot listen"),
        (["--html", "missing/t.html"], "cannot write missing/t.html"),
        (["--html="], "the file name is empty"),
        (["--", "no-such-program"], "no-such-program: command not found"),
        (
            [
                "--initial-cluster=default=http://localhost:2380,b=http://127.0.0.1:{port}"
            ],
            "would also change the other members",
        ),
        (["--version"], "run `miniet --version`"),
        (["sh"], "usage: miniet trace [FLAGS] -- COMMAND"),
    ],
)
def test_traced_command_does_not_run_if_trace_fails_to_start(words, error):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        words = [word.format(port=taken.getsockname()[1]) for word in words]
        done = trace(*words, "--", "touch", "ran")
    assert (done.returncode, os.listdir()) == (2, [])
    assert error in done.stderr


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_on_a_signal_trace_prints_its_report_and_stops_all_child_processes(number):
    with tracing("--", "sh", "-c", "(sleep 600 & echo $!); exec sleep 600") as process:
        orphan = int(process.stdout.readline())
        process.send_signal(number)
        assert "Python heap" in process.stdout.read()
        assert process.wait() == 128 + number
    assert not Path(f"/proc/{orphan}").exists()


def test_traced_command_can_read_the_terminal_and_handle_ctrl_c():
    script = (
        "trap 'exit 5' INT; read word </dev/tty; echo $word; while :; do sleep 1; done"
    )
    keyboard, terminal = pty.openpty()
    options = {"launcher": ("setsid", "--ctty"), "stdin": terminal}
    with tracing("--", "sh", "-c", script, **options) as process:
        os.write(keyboard, b"typed\n")
        assert process.stdout.readline() == "typed\n"
        os.write(keyboard, b"\x03")
        assert "Python heap" in process.stdout.read()
        assert process.wait() == 5
    os.close(keyboard)
    os.close(terminal)


def test_double_ctrl_c_kills_the_command_and_restores_the_terminal():
    script = (
        "trap 'sleep 0.3; echo alive' INT; stty -echo; echo ready; "
        "while :; do sleep 1; done"
    )
    keyboard, terminal = pty.openpty()
    before = termios.tcgetattr(terminal)
    options = {"launcher": ("setsid", "--ctty"), "stdin": terminal}
    with tracing("--", "sh", "-c", script, **options) as process:
        assert process.stdout.readline() == "ready\n"
        os.write(keyboard, b"\x03")
        assert "press Ctrl-C twice" in process.stderr.readline()
        os.write(keyboard, b"\x03")
        assert [process.stdout.readline() for _ in range(2)] == ["alive\n"] * 2
        os.write(keyboard, b"\x03")
        assert "Python heap" in process.stdout.read()
        assert process.wait() == 128 + signal.SIGKILL
    assert termios.tcgetattr(terminal) == before
    os.close(keyboard)
    os.close(terminal)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_while_waiting_for_a_compaction_still_prints_the_trace(number):
    slow = "--compaction-batch-limit=1", "--compaction-sleep-interval=1h"
    with tracing(*slow, "--", sys.executable, "-c", COMPACT) as process:
        assert "waiting for the compaction" in process.stderr.readline()
        process.send_signal(number)
        assert "or finished compacting" in " ".join(process.stdout.read().split())
        assert process.wait() == 0


def test_trace_exits_0_and_writes_its_report_even_if_stdout_is_closed():
    with tracing("--html=t.html", "--", "cat", stdin=subprocess.PIPE) as process:
        process.stdout.close()
        process.stdin.close()
        assert "Python heap" in process.stderr.read()
        assert process.wait() == 0
    assert Path("t.html").exists()


def test_trace_without_a_command_runs_until_ctrl_c_beside_another_server():
    with (
        socket.create_server(("127.0.0.1", 0)) as taken,
        tracing("-data-dir", "data", default_port=taken.getsockname()[1]) as process,
    ):
        process.send_signal(signal.SIGINT)
        assert "Python heap" in process.stdout.read()
        assert process.wait() == 0
    assert Path("data/member/wal").is_dir()
