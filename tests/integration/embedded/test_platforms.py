"""Simulates the rules of macOS, Windows and Docker; none of this runs on them."""

import errno
import fcntl
import os
import resource
import shutil
import socket
import subprocess
import sys
from types import SimpleNamespace
from urllib.request import urlopen

import pytest

import miniet
from miniet.common import system


@pytest.fixture
def macos(monkeypatch):
    """Return the descriptors that got F_FULLFSYNC; reject Linux's lock commands."""
    synced = []

    def control(fd, command, argument=0):
        if command != 51:
            raise OSError(errno.EINVAL, "Invalid argument")
        synced.append(fd)

    darwin = SimpleNamespace(platform="darwin", modules=sys.modules)
    monkeypatch.setattr(system, "sys", darwin)
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    for name in ("fdatasync", "posix_fallocate", "posix_fadvise"):
        monkeypatch.delattr(os, name, raising=False)
    return synced


def test_server_locks_its_data_directory_and_uses_full_fsync_on_macos(macos, tmp_path):
    with miniet.Server(tmp_path) as etcd:
        macos.clear()
        etcd.load({"a": "1"})
        assert macos
        with pytest.raises(miniet.DataError, match="locked"):
            miniet.Server(tmp_path).start()
    with etcd:
        assert etcd.dump() == {"a": "1"}


def test_reserving_a_port_on_macos_does_not_bind_the_tcp_port(macos):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with pytest.raises(OSError, match="in use"):
            system.reserve_port(port)
    with system.reserve_port(port), socket.socket() as server:
        with pytest.raises(OSError, match="in use"):
            system.reserve_port(port)
        server.bind(("127.0.0.1", port))


def test_open_file_limit_is_raised_to_10240_if_macos_rejects_unlimited(monkeypatch):
    limits = [256, resource.RLIM_INFINITY]

    def set_limit(kind, new):
        if new[0] == resource.RLIM_INFINITY:
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = new

    monkeypatch.setattr(resource, "getrlimit", lambda _: limits)
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    system.raise_open_files_limit()
    assert system.open_files_limit() == 10_240


def test_shared_memory_is_not_used_for_data_if_it_has_little_free_space(monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=64 << 20))
    assert system.memory_directory(miniet.Config().quota_bytes) is None


WINDOWS = """
import asyncio, mmap, os, select, signal, socket, sys, tempfile
from click.testing import CliRunner
sys.modules.update(fcntl=None, resource=None, uvloop=None, pwd=None, termios=None)
for module, names in {
    os: "O_CLOEXEC O_NONBLOCK O_NOFOLLOW pread fork register_at_fork getuid geteuid "
        "sysconf statvfs fdatasync",
    signal: "SIGKILL SIGHUP SIGSTOP SIGCONT SIGPIPE",
    socket: "AF_UNIX", mmap: "PROT_READ", select: "poll",
}.items():
    for name in names.split():
        vars(module).pop(name, None)

def hide_proc(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        if str(arguments[0]).startswith("/proc"):
            raise FileNotFoundError(2, "No such file or directory")

sys.addaudithook(hide_proc)

import miniet
from miniet.cli.group import main

def run(*words):
    return CliRunner().invoke(main, words, catch_exceptions=False).output

endpoint, metrics, snapshot = sys.argv[1:]
url = "http://127.0.0.1:0"
for words in (["predict", "--puts=10"], ["doctor", endpoint], ["doctor", metrics]):
    assert "MiB" in run(*words), run(*words)
for words in (
    ["serve", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"],
    ["doctor", snapshot],
):
    assert "WSL" in run(*words), run(*words)
for kind in (miniet.Server, miniet.Cluster):
    try:
        kind()
    except miniet.StartError as error:
        print(error)
try:
    miniet.ToyNode()
except miniet.MinietError as error:
    print(error)
"""


@pytest.mark.extended
def test_on_windows_diagnosis_works_and_starting_a_server_suggests_wsl(
    frozen, tmp_path
):
    metrics, snapshot = tmp_path / "metrics.txt", tmp_path / "backup.db"
    with urlopen(f"http://{frozen.endpoint}/metrics") as page:
        metrics.write_bytes(page.read())
    frozen.save(snapshot)
    command = [sys.executable, "-c", WINDOWS, frozen.endpoint, metrics, snapshot]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert done.stdout.count("WSL") == 3, done.stderr
