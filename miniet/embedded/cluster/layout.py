"""The names and ports of a cluster's members, and the flags that follow from them."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from miniet.embedded.cluster.ports import free_ports
from miniet.embedded.setup.stored_data import has_etcd_database
from miniet.server.errors import ConfigError, StartError
from miniet.server.settings.keywords import as_flags

_PORTS_FILE = "cluster.json"
MEMBER_FLAGS = {
    "name",
    "data-dir",
    "wal-dir",
    "config-file",
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
}
"""Flags that the cluster sets for each member, and that users must not pass."""


@dataclass(frozen=True, slots=True)
class Address:
    """A member's name and ports; they must not change between restarts."""

    name: str
    client_port: int
    peer_port: int

    @property
    def peer_url(self) -> str:
        """The URL that the member advertises to the others."""
        return f"http://127.0.0.1:{self.peer_port}"


def read_addresses(
    directory: Path, size: int, wanted: Sequence[Address]
) -> Sequence[Address]:
    """Return the saved names and ports; if there are none, `wanted` or free ones."""
    file = directory / _PORTS_FILE
    if file.exists():
        found = [Address(**each) for each in json.loads(file.read_text())]
        if len(found) != size:
            raise StartError(
                f"{directory} has the data of {len(found)} members, "
                f"not of {size}; change the size or the directory"
            )
        return found
    if has_etcd_database(directory):
        raise StartError(
            f"{directory} is the data directory of one etcd, but a cluster keeps one "
            "for each member; nothing was changed. Choose another directory, or read "
            "this one with `miniet inspect`"
        )
    return wanted or _free_addresses(size)


def save_layout(directory: Path, addresses: Sequence[Address]) -> None:
    """Write the members' names and ports to `cluster.json`, if that file is missing."""
    if not (file := directory / _PORTS_FILE).exists():
        file.write_text(json.dumps([asdict(each) for each in addresses], indent=1))


def checked_flags(flags: Sequence[str], settings: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the flags that all members share.

    Raises:
        ConfigError: a flag is one that the cluster sets for each member.
    """
    if isinstance(flags, str):
        raise ConfigError(f"flags must be a list, such as [{flags!r}]")
    flags = (*flags, *as_flags(settings))
    for flag in flags:
        name = flag.lstrip("-").partition("=")[0]
        if name in MEMBER_FLAGS:
            raise ConfigError(
                f"the cluster sets --{name} for each member; do not pass this flag"
            )
    return flags


def _free_addresses(size: int) -> Sequence[Address]:
    ports = free_ports(2 * size)
    return [
        Address(f"infra{number + 1}", ports[2 * number], ports[2 * number + 1])
        for number in range(size)
    ]
