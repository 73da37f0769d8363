"""The servers that claims are held against: miniet, and real etcds."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import miniet
from miniet.releases import release_of
from miniet.server.settings.command_line import read_config, split_arguments
from tests.support.api_client import ApiClient
from tests.support.binaries import etcd_version, find_binary
from tests.support.real_etcd import RealEtcd

FAST_ELECTION = ("--heartbeat-interval=10", "--election-timeout=100")
"""A member alone leads after a tenth of a second, not after a whole one."""

ETCD = "etcd"
MINIET, MINIET_ON_DISK = "miniet", "miniet-on-disk"


class Target(ApiClient):
    """A client of a server that was started for it.

    kind: which server it is.
    release: the rules of the release that it is, or answers as.
    """

    def __init__(self, kind: str, endpoint: str, version: str) -> None:
        super().__init__(endpoint)
        self.release = release_of(version)
        self.kind = kind
        self.endpoint = endpoint

    def revision(self) -> int:
        """Return the store's current revision."""
        revision: int = self.call(
            "Range", key=b"any", serializable=True
        ).header.revision
        return revision

    def put_all(self, *pairs: tuple[bytes, bytes]) -> int:
        """Put in order and return the revision of the last."""
        for key, value in pairs:
            self.call("Put", key=key, value=value)
        return self.revision()


def etcd_binary(release: str = "3.4") -> str | None:
    """Find an etcd of this release, or None."""
    return find_binary("etcd", release)


@contextmanager
def running(
    kind: str,
    directory: Path,
    *flags: str,
    binary: str | None = None,
    release: str = "3.4",
) -> Iterator[Target]:
    """Run a server of this kind while the block lasts, on its data below `directory`.

    Args:
        flags: in place of `FAST_ELECTION`.
        binary: of an etcd, in place of the one that is found.
        release: of the etcd, or what miniet answers as.
    """
    flags = flags or FAST_ELECTION
    if kind == ETCD:
        binary = binary or etcd_binary(release)
        with RealEtcd(directory / "etcd", *flags, binary=binary) as real:
            endpoint = real.client_url.removeprefix("http://")
            with Target(kind, endpoint, etcd_version(binary or "")) as target:
                yield target
        return
    config, _ = read_config(split_arguments(flags), {})
    any_port = ("http://127.0.0.1:0",)
    config = replace(config, listen_client_urls=any_port, listen_peer_urls=any_port)
    data_dir = str(directory / "miniet") if kind == MINIET_ON_DISK else None
    with (
        miniet.Server(data_dir, emulate=release, config=config) as server,
        Target(kind, server.endpoint, release) as target,
    ):
        yield target
