"""Puts of 256 bytes without authentication, and by a user with a simple token."""

from dataclasses import replace
from pathlib import Path
from statistics import fmean
from typing import Any

from google.protobuf.message import Message
from workloads.h2load import Load, write
from workloads.puts import PUT
from workloads.servers import CURRENT_TARGETS, first_put, running

from miniet.client import Credentials, EtcdClient
from miniet.pb import auth_pb2, rpc_pb2

TARGETS = CURRENT_TARGETS
NEEDS = ("h2load",)

LOAD = Load(method="KV/Put", request=PUT, connections=10, streams=10, calls=10_000)
ORDER = ("off", "on", "on", "off")
"""The order of the runs without and with authentication.

It is symmetric for fairness, because puts slow down as the key gains revisions.
"""

ROOT = Credentials(user="root", password="root")
_LOGIN = rpc_pb2.AuthenticateRequest(name="writer", password="writer")


def measure(target: str, directory: Path) -> dict[str, float]:
    """Return one round's metrics. `on_of_off_*` are ratios of auth on to auth off."""
    found: dict[str, list[dict[str, float]]] = {"off": [], "on": []}
    with running(target, directory) as server, EtcdClient(server.endpoint) as client:
        first_put(server.endpoint)
        add_users(client, PUT.key)
        for name in ORDER:
            if name == "off":
                found[name].append(write(server, "put", LOAD))
                continue
            load = replace(LOAD, token=enable_auth(client))
            found[name].append(write(server, "put", load, ROOT))
            with EtcdClient(server.endpoint, credentials=ROOT) as root:
                _call(root, rpc_pb2.AuthDisableRequest())
    means = {
        name: {figure: fmean(each[figure] for each in rounds) for figure in rounds[0]}
        for name, rounds in found.items()
    }
    figures = {
        f"{name}_{figure}": value
        for name, each in means.items()
        for figure, value in each.items()
    }
    for figure in ("put_per_s", "put_server_cpu_us"):
        figures[f"on_of_off_{figure}"] = means["on"][figure] / means["off"][figure]
    return figures


def enable_auth(client: EtcdClient) -> str:
    """Enable authentication, and return a token of the user from `add_users`."""
    _call(client, rpc_pb2.AuthEnableRequest())
    return _call(client, _LOGIN).token


def add_users(client: EtcdClient, key: bytes) -> None:
    """Add `root`, and a user who may read and write only `key`."""
    permission = auth_pb2.Permission(permType="READWRITE", key=key)
    for request in (
        rpc_pb2.AuthUserAddRequest(name="root", password="root"),
        rpc_pb2.AuthUserAddRequest(name="writer", password="writer"),
        rpc_pb2.AuthRoleAddRequest(name="writers"),
        rpc_pb2.AuthRoleGrantPermissionRequest(name="writers", perm=permission),
        rpc_pb2.AuthUserGrantRoleRequest(user="writer", role="writers"),
        rpc_pb2.AuthUserGrantRoleRequest(user="root", role="root"),
    ):
        _call(client, request)


def _call(client: EtcdClient, request: Message) -> Any:
    """Call the `Auth` method that matches the request's type."""
    name = type(request).__name__.removesuffix("Request")
    is_of_all = name in ("AuthEnable", "AuthDisable", "Authenticate")
    method = name if is_of_all else name.removeprefix("Auth")
    return client.call(f"Auth/{method}", request, getattr(rpc_pb2, f"{name}Response"))
