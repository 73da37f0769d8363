"""`EtcdServer`: a real etcd with all sources of information about it."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Self

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.evidence.etcd_flags import (
    Settings,
    flags_in_force,
    told_by_server,
    variables_in_force,
)
from miniet.evidence.etcd_process import EtcdProcess, find_process
from miniet.evidence.metrics import Metrics
from miniet.evidence.pages import Pages
from miniet.releases import Release, release_of


@dataclass(frozen=True, kw_only=True)
class EtcdServer:
    """A real etcd, seen from outside; every source but the Status may be missing."""

    client: EtcdClient
    status: Any
    """The server's StatusResponse."""
    release: Release
    pages: Pages
    metrics: Metrics
    """Empty if `/metrics` cannot be read."""
    process: EtcdProcess | None
    """None if the process is on another machine, or hidden from this user."""
    settings: Settings

    @classmethod
    def open(cls, client: EtcdClient, pid: int | None) -> Self:
        """Read the Status, then look for the other sources.

        Args:
            pid: the server's process, if the user names it.
        Raises:
            ClientError: the server does not answer, it is not an etcd from 3.3 on, or
                `pid` is another process.
        """
        status = client.status()
        try:
            release = release_of(status.version)
        except ValueError as error:
            raise ClientError(f"{client.endpoint.address}: {error}") from error
        pages = Pages(client.endpoint, client.credentials)
        metrics = Metrics(pages.read("/metrics") or "")
        started_s = metrics.seconds("process_start_time_seconds")
        process = find_process(client.endpoint, started_s, pid)
        settings = _settings(process, pages)
        if started_s is None:
            urls = settings.urls("listen-client-http-urls", "listen-metrics-urls")
            pages.look_also_at(urls)
            metrics = Metrics(pages.read("/metrics") or "")
        return cls(
            client=client,
            status=status,
            release=release,
            pages=pages,
            metrics=metrics,
            process=process,
            settings=settings,
        )

    @cached_property
    def flags(self) -> Mapping[str, str]:
        """The known flags and variables that affect memory, flags first."""
        variables = None if self.process is None else self.process.variables
        found = {
            **told_by_server(self.metrics, self.status),
            **flags_in_force(self.settings, self.release),
            **variables_in_force(variables),
        }
        return dict(sorted(found.items(), key=lambda pair: pair[0].isupper()))

    @property
    def applied_index(self) -> int:
        """Log index of the last entry that the server has applied."""
        return int(
            self.status.raftAppliedIndex
            or self.metrics.get("etcd_server_proposals_applied_total")
            or self.status.raftIndex  # for 3.3 if /metrics cannot be read
        )


def _settings(process: EtcdProcess | None, pages: Pages) -> Settings:
    """Read the server's flags from its process, or its command line from a page."""
    if process is not None:
        return Settings.read(process.words, process.variables, process.read_text)
    try:
        words = json.loads(pages.read("/debug/vars") or "{}").get("cmdline", [])
    except ValueError:
        words = []
    return Settings.read(words[1:], None, lambda _: None)
