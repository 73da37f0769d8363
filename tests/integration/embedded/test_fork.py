"""Processes forked from one in which a `miniet.Server` runs."""

import subprocess
import sys
from pathlib import Path

import pytest

BEGIN = """
import multiprocessing, os, sys, warnings
from urllib.request import urlopen
import miniet

warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)

def version(etcd):
    return urlopen(f"http://{etcd.endpoint}/version", timeout=10).status

def wait(pid):
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
"""


def run(code: str, *arguments: object) -> str:
    """Run a program; return what it prints.

    Not in this process: grpcio, which the other tests use here, does not like forks.
    """
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", BEGIN + code, *map(str, arguments)],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_forked_multiprocessing_pool_can_call_the_server_and_exits_cleanly() -> None:
    printed = run("""
etcd = miniet.Server()

def ask(_):
    return version(etcd)

with etcd, multiprocessing.get_context("fork").Pool(2) as pool:
    print(pool.map(ask, range(4)))
    pool.close()
    pool.join()
""")
    assert printed == "[200, 200, 200, 200]\n"


def test_child_exiting_the_with_block_does_not_stop_the_server() -> None:
    printed = run("""
with miniet.Server() as etcd:
    files = etcd._server._member.temporary_directory.name
    pid = os.fork()
    if pid == 0:
        sys.exit(7)
    print(wait(pid), os.path.exists(files), version(etcd))
print(os.path.exists(files))
""")
    assert printed == "7 True 200\nFalse\n"


def test_parents_server_raises_not_running_error_in_a_forked_child() -> None:
    printed = run("""
with miniet.Server() as etcd:
    pid = os.fork()
    if pid == 0:
        try:
            etcd.reset()
        except miniet.NotRunningError as error:
            print(error)
        with miniet.Server() as own:
            print(version(own))
        sys.exit()
    wait(pid)
""")
    assert printed == "the server is not running; call start() first\n200\n"


def test_server_restarts_while_a_forked_child_is_alive(tmp_path: Path) -> None:
    printed = run(
        """
etcd = miniet.Server(sys.argv[1])
with etcd:
    receiver, sender = os.pipe()
    pid = os.fork()
    if pid == 0:
        os.close(sender)
        os.read(receiver, 1)
        os._exit(0)
with etcd:
    print(version(etcd))
os.close(sender)
wait(pid)
""",
        tmp_path,
    )
    assert printed == "200\n"


@pytest.mark.parametrize(
    "target",
    ["Server()", "Server(process=True)", "Cluster(1, election_timeout_ms=500)"],
)
def test_drop_connections_and_stop_work_while_a_forked_child_is_alive(
    target: str,
) -> None:
    printed = run(f"""
from http.client import HTTPConnection

with miniet.{target} as target:
    etcd = getattr(target, "leader", target)
    connection = HTTPConnection(etcd.endpoint, timeout=10)
    connection.request("GET", "/version")
    connection.getresponse().read()
    receiver, sender = os.pipe()
    pid = os.fork()
    if pid == 0:
        os.close(sender)
        os.read(receiver, 1)
        connection.close()
        sys.exit()
    etcd.drop_connections()
    print(connection.sock.recv(1))
    connection.close()
os.close(sender)
print(wait(pid))
""")
    assert printed == "b''\n0\n"
