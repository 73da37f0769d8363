"""A real kube-apiserver as background load. It uses loopback only."""

import http.client
import json
import os
import random
import secrets
import shutil
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from benchmarks.workloads.http2 import TIMEOUT_S

from .background import value_size
from .servers import ServerError, free_port, wait_for

PREFIX = Path.home() / ".cache/miniet/kubernetes"
_CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"


@contextmanager
def kube_apiserver(etcd_url: str, folder: Path, rng: random.Random) -> Iterator[None]:
    """Run an API server on an etcd, and create and update ConfigMaps through it."""
    port, token = free_port(), secrets.token_hex()
    command = _command(etcd_url, folder, port, token)
    log = folder / "kube-apiserver.log"
    with log.open("wb") as output:
        process = subprocess.Popen(command, env={}, stdout=output, stderr=output)

    def request(method: str, path: str, body: object = None) -> bool:
        if process.poll() is not None:
            raise ServerError(f"kube-apiserver exited: {log.read_text()[-300:]}")
        context = ssl.create_default_context(cafile=folder / "apiserver.crt")
        api = http.client.HTTPSConnection(
            "127.0.0.1", port, timeout=TIMEOUT_S, context=context
        )
        with closing(api):
            text = json.dumps(body) if body else None
            api.request(method, path, text, {"Authorization": f"Bearer {token}"})
            return api.getresponse().status < 300

    try:
        wait_for(lambda: request("GET", "/readyz"), "kube-apiserver")
        wait_for(lambda: request("GET", "/api/v1/namespaces/kube-system"), "namespaces")
        for _ in range(80):
            name = f"settings-{int(rng.paretovariate(0.4))}"
            data = {"config": rng.randbytes(value_size(rng) // 2).hex()}
            body = {"metadata": {"name": name}, "data": data}
            is_updated = request("PUT", f"{_CONFIG_MAPS}/{name}", body)
            if not is_updated and not request("POST", _CONFIG_MAPS, body):
                raise ServerError(f"kube-apiserver rejected the ConfigMap {name}")
        yield
    finally:
        process.kill()
        process.wait()


def find_apiserver() -> str:
    """Return the path of kube-apiserver; raise `ServerError` if it is missing."""
    path = os.pathsep.join([*os.get_exec_path(), str(PREFIX / "bin")])
    binary = shutil.which("kube-apiserver", path=path)
    if binary is None:
        raise ServerError(
            "kube-apiserver not found; run "
            f"micromamba create -p {PREFIX} -c conda-forge kubernetes-server"
        )
    return binary


def _command(etcd_url: str, folder: Path, port: int, token: str) -> list[str]:
    key, tokens = folder / "service-account.key", folder / "tokens.csv"
    subprocess.run(["openssl", "genrsa", "-out", key], check=True, capture_output=True)
    tokens.write_text(f"{token},admin,admin,system:masters\n")
    return [
        find_apiserver(),
        f"--etcd-servers={etcd_url}",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",  # endpoints cannot be loopback addresses
        f"--secure-port={port}",
        f"--cert-dir={folder}",
        f"--token-auth-file={tokens}",
        f"--service-account-issuer=https://127.0.0.1:{port}",
        f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
    ]
