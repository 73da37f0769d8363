"""`miniet serve`, started the way deployments start an etcd."""

import json
import os
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from miniet.embedded.cluster.ports import free_ports
from tests.support.served import wait_until
from tests.support.tls_files import Files

MESSAGES = (
    "enabled capabilities for version",
    "published local member to cluster through raft",
    "ready to serve client requests",
)
"""What scripts wait for, in etcd's order."""


@pytest.mark.extended
def test_server_starts_with_the_flags_of_kubeadm(tmp_path: Path) -> None:
    files = Files(tmp_path / "pki")
    port, metrics_port = free_ports(2)
    log = tmp_path / "etcd.log"
    url = f"https://127.0.0.1:{port}"
    command = [
        *(sys.executable, "-m", "miniet", "serve"),
        f"--advertise-client-urls={url}",
        f"--cert-file={files.cert}",
        "--client-cert-auth=true",
        f"--data-dir={tmp_path / 'data'}",
        "--feature-gates=InitialCorruptCheck=true",
        "--initial-advertise-peer-urls=https://10.0.0.4:2380",
        "--initial-cluster=cp-1=https://10.0.0.4:2380",
        f"--key-file={files.key}",
        f"--listen-client-urls={url}",
        f"--listen-metrics-urls=http://127.0.0.1:{metrics_port}",
        "--listen-peer-urls=https://10.0.0.4:2380",
        "--name=cp-1",
        f"--peer-cert-file={files.cert}",
        "--peer-client-cert-auth=true",
        f"--peer-key-file={files.key}",
        f"--peer-trusted-ca-file={files.ca}",
        "--snapshot-count=10000",
        f"--trusted-ca-file={files.ca}",
        "--watch-progress-notify-interval=5s",
        f"--log-outputs={log}",
    ]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2]) as process:
        try:
            wait_until(lambda: log.exists() and MESSAGES[-1] in log.read_text(), "log")
            assert get(f"{url}/health", files.context(with_certificate=True))
            assert get(f"http://127.0.0.1:{metrics_port}/readyz") == b"ok\n"
        finally:
            process.terminate()
    said = [json.loads(line)["msg"] for line in log.read_text().splitlines()]
    found = [text for line in said for text in MESSAGES if line.startswith(text)]
    assert tuple(found) == MESSAGES


def test_server_starts_from_a_configuration_file(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    path = tmp_path / "etcd.yaml"
    path.write_text(
        f"name: m1\ndata-dir: {tmp_path / 'data'}\n"
        f"listen-client-urls: http://127.0.0.1:{port}\nlog-outputs: [stdout]\n"
    )
    with subprocess.Popen(
        [sys.executable, "-m", "miniet", "serve"],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "ETCD_CONFIG_FILE": str(path)},
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            assert process.stdout is not None
            assert any(MESSAGES[-1] in line for line in process.stdout)
            assert get(f"http://127.0.0.1:{port}/health")
        finally:
            process.terminate()


def get(url: str, context: ssl.SSLContext | None = None) -> bytes:
    with urllib.request.urlopen(url, timeout=10, context=context) as response:
        return bytes(response.read())
