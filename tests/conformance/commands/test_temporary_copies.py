"""No signal leaves a temporary copy of a user's data behind."""

import gzip
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from miniet import Server
from tests.unit.diagnosis.evidence.bundles import pack

pytestmark = pytest.mark.extended

_PROGRAM = """
import os, signal, sys
from miniet.cli import run

on_read, on_delete = sys.argv.pop(1).split(), sys.argv.pop(1).split()
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGHUP, getattr(signal, sys.argv.pop(1)))

def send(event, arguments):
    if event not in ("open", "shutil.rmtree"):
        return
    path, pending = str(arguments[0]), on_read if event == "open" else on_delete
    if pending and path.startswith(os.environ["TMPDIR"]) and os.path.exists(path):
        if event != "open" or os.path.isfile(path):
            signal.raise_signal(signal.Signals[pending.pop(0)])

sys.addaudithook(send)
run()
"""


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """A folder with a server's data in archives."""
    folder = tmp_path_factory.mktemp("source")
    with Server() as server:
        server.client().put("key", "secret")
        server.save(folder / "db")
        data = (folder / "db").read_bytes()
        (folder / "db.gz").write_bytes(gzip.compress(data))
        pack({"etcd/member/snap/db": data}, folder / "a", "tar").rename(folder / "tar")
    return folder


@pytest.fixture
def run(source, tmp_path):
    """Run a command that gets signals as it starts to read or delete its copy."""

    def run(command, on_read="", on_delete="", hangup="SIG_DFL"):
        words = command.split()
        return subprocess.run(
            [sys.executable, "-c", _PROGRAM, on_read, on_delete, hangup, *words],
            cwd=source,
            env=os.environ | {"TMPDIR": str(tmp_path)},
            input=(source / "db").read_bytes(),
            check=False,
        ).returncode

    return run


@pytest.mark.parametrize(
    ("command", "on_read", "on_delete", "status"),
    [
        ("keys db.gz", "SIGTERM", "SIGHUP", 143),
        ("keys db.gz", "SIGHUP", "SIGINT SIGINT", 1),
        ("doctor tar", "SIGHUP", "SIGTERM", 129),
        ("memory -", "SIGTERM", "", 143),
        ("predict --data db.gz", "", "SIGTERM", 143),
    ],
)
def test_temporary_copy_is_deleted_when_a_signal_arrives(
    run, tmp_path, command, on_read, on_delete, status
):
    assert run(command, on_read, on_delete) == status
    assert [*tmp_path.iterdir()] == []


def test_next_run_deletes_the_copy_of_a_killed_command(run, tmp_path):
    assert run("keys db.gz", "SIGKILL") == -signal.SIGKILL
    [left] = tmp_path.iterdir()
    assert left.stat().st_mode & 0o077 == 0
    assert run("keys tar") == 0
    assert [*tmp_path.iterdir()] == []


def test_command_under_nohup_ignores_a_hangup(run):
    assert run("keys db.gz", "SIGHUP", hangup="SIG_IGN") == 0


def test_next_save_deletes_the_partial_snapshot_of_a_killed_process(tmp_path):
    program = """
import os, signal, miniet
os.replace = lambda *paths: signal.raise_signal(signal.SIGKILL)
with miniet.Server("data") as server:
    server.save("backup.db")
"""
    killed = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=False)
    assert killed.returncode == -signal.SIGKILL
    with Server() as server:
        server.save(tmp_path / "backup.db")
    assert {path.name for path in tmp_path.iterdir()} == {"data", "backup.db"}


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_hangup_deletes_the_data_of_a_memory_only_server(tmp_path):
    url = "http://127.0.0.1:0"
    flags = [
        "--memory-only",
        "--listen-client-urls",
        url,
        "--advertise-client-urls",
        url,
    ]
    with subprocess.Popen(
        [sys.executable, "-c", _PROGRAM, "", "", "SIG_DFL", "serve", *flags],
        env=os.environ | {"TMPDIR": str(tmp_path)},
        stderr=subprocess.PIPE,
    ) as server:
        try:
            assert any(b"ready to serve" in line for line in server.stderr)
            mapped = Path(f"/proc/{server.pid}/maps").read_text().split()
        finally:
            server.send_signal(signal.SIGHUP)
            server.communicate()
    [database] = {Path(name) for name in mapped if name.endswith("/snap/db")}
    assert not database.exists()
