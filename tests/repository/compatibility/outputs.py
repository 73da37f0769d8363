"""Collects the JSON keys, HTTP routes and metrics of the installed miniet."""

import json
import re
from contextlib import chdir
from tempfile import TemporaryDirectory
from urllib.error import HTTPError

from click.testing import CliRunner

from miniet.pb import rpc_pb2

from .member import serve
from .surface import command_group

_PAGES = "/health /version /debug/memory /livez /readyz /metrics"
_GATEWAY = """
    /v3/kv/range /v3beta/kv/range /v3/kv/put /v3/kv/deleterange /v3/kv/txn
    /v3/lease/leases /v3/maintenance/status /v3/cluster/member/list /v3/auth/status
"""
_COMMANDS = (
    "memory ENDPOINT",
    "memory ./data",
    "doctor ENDPOINT",
    "doctor ./data",
    "keys ENDPOINT",
    "predict --puts=1000",
    "predict --puts=1000 --limit",
)


def run(line):
    """Run a miniet command in this process."""
    return CliRunner().invoke(command_group(), line.split(), catch_exceptions=False)


def describe():
    """Return the keys of each route and `--json` command that works."""
    with TemporaryDirectory() as scratch, chdir(scratch):
        with serve("--data-dir=data", "--unsafe-no-fsync") as client:
            client.fill()
            for _ in range(80):  # enough for a finding
                client.call("KV/Put", key=b"big", value=bytes(2**20))
            found = dict(_routes(client))
            found.update(_commands(client.endpoint, is_live=True))
        found.update(_commands("", is_live=False))
    services = rpc_pb2.DESCRIPTOR.services_by_name.values()
    found["gRPC"] = {f"{s.name}/{each.name}" for s in services for each in s.methods}
    return {name: " ".join(sorted(keys)) for name, keys in found.items()}


def _routes(client):
    for path in (_PAGES + _GATEWAY).split():
        try:
            text = client.http(path, b'{"key": "eA=="}' if "/v3" in path else None)
        except HTTPError as error:
            error.close()
            continue
        if path == "/metrics":
            # The process and Python collectors depend on the platform.
            yield path, re.findall(r"(?m)^# TYPE (?!process_|python_)(\w+)", text)
        else:
            yield path, _keys(text) if text.startswith("{") else ()


def _commands(endpoint, *, is_live):
    for line in _COMMANDS:
        if ("ENDPOINT" in line) == is_live:
            result = run(f"{line} --json".replace("ENDPOINT", endpoint))
            if result.exit_code in (0, 1) and result.stdout:
                yield line, _keys(result.stdout)


def _keys(text):
    paths = (re.sub(r"\[\d+\]", "", path) for path, _ in walk(json.loads(text)))
    return {path.replace(" ", "_") for path in paths if path}


def walk(value, path=""):
    """Yield the path and value of each node of a JSON document."""
    yield path, value
    if isinstance(value, dict):
        for key, part in value.items():
            yield from walk(part, f"{path}.{key}")
    elif isinstance(value, list):
        for index, part in enumerate(value):
            yield from walk(part, f"{path}[{index}]")
