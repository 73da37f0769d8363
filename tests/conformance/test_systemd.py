"""`miniet serve` as a unit of systemd."""

import socket
from pathlib import Path

import pytest

from tests.support.served import Served


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["file", "abstract"])
def test_server_notifies_systemd_when_it_is_ready(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = str(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{path}" if kind == "abstract" else path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{path}" if kind == "abstract" else path)
        systemd.settimeout(10)
        with Served(tmp_path / "data") as server:
            assert systemd.recv(100) == b"READY=1"
            assert "serving version=" in server.log
