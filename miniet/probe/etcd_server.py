"""`EtcdServer`: a real etcd with all sources of information about it."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import PurePosixPath
from typing import Any, Self

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.memory.go_numbers import go_integer
from miniet.probe.etcd_process import EtcdProcess, find_process
from miniet.probe.flags import (
    GO_VARIABLES,
    Settings,
    flags_in_force,
    told_by_server,
    variables_in_force,
)
from miniet.probe.metrics import MetricSample
from miniet.probe.pages import Pages
from miniet.releases import Release, release_of


@dataclass(frozen=True, kw_only=True)
class EtcdView:
    """An etcd's status, metrics and settings, either live or from saved files."""

    status: Any
    """A StatusResponse; a field that is 0 is unknown."""
    release: Release
    metrics: MetricSample
    """Empty if `/metrics` cannot be read."""
    settings: Settings

    @property
    def variables(self) -> Mapping[str, str] | None:
        """The whole environment of the process; None if it is unknown."""
        return None

    @cached_property
    def flags(self) -> Mapping[str, str]:
        """The known flags and variables that affect memory, flags first."""
        values = self.settings.values
        found = {
            **flags_in_force(self.settings, self.release),
            **{name: values[name] for name in GO_VARIABLES if name in values},
            **told_by_server(self.metrics, self.status),
            **variables_in_force(self.variables),
        }
        return dict(sorted(found.items(), key=lambda pair: pair[0].isupper()))

    @property
    def applied_index(self) -> int:
        """Log index of the last entry that the server has applied."""
        return int(
            self.status.raftAppliedIndex
            or self.metrics.integer("etcd_server_proposals_applied_total")
            or self.status.raftIndex  # for 3.3 if /metrics cannot be read
        )


@dataclass(frozen=True, kw_only=True)
class EtcdServer(EtcdView):
    """A running etcd; every source but the Status may be missing."""

    client: EtcdClient
    pages: Pages
    process: EtcdProcess | None
    """None if the process is on another machine, or hidden from this user."""

    @classmethod
    def open(cls, client: EtcdClient, pid: int | None, *, remote: bool = False) -> Self:
        """Read the Status, then look for the other sources.

        Args:
            pid: the server's process ID, if the user passed one.
            remote: do not look for the process.
        Raises:
            ClientError: the server does not respond, it is not etcd 3.3 or later, or
                `pid` is another process.
        """
        status = client.status()
        try:
            release = release_of(status.version)
        except ValueError as error:
            raise ClientError(f"{client.endpoint.address}: {error}") from error
        pages = Pages(client.endpoint, client.credentials)
        metrics = pages.scrape()
        started_s = metrics.get("process_start_time_seconds")
        process = None if remote else find_process(client.endpoint, started_s, pid)
        settings = _settings(process, pages, metrics)
        if started_s is None:
            urls = settings.urls("listen-client-http-urls", "listen-metrics-urls")
            pages.look_also_at(urls)
            metrics = pages.scrape()
        return cls(
            client=client,
            status=status,
            release=release,
            pages=pages,
            metrics=metrics,
            process=process,
            settings=settings,
        )

    @property
    def variables(self) -> Mapping[str, str] | None:
        return None if self.process is None else self.process.variables

    @property
    def client_ports(self) -> set[int]:
        """The ports on which the etcd process accepts clients.

        The endpoint may be a proxy, so its port is used only if etcd listens on it.
        """
        port = self.client.endpoint.port
        is_direct = self.process is not None and self.process.listens_on(port)
        return {port} if is_direct else self.settings.client_ports


def _settings(
    process: EtcdProcess | None, pages: Pages, metrics: MetricSample
) -> Settings:
    """Read the server's flags from its process, or else from /debug/vars."""
    if process is not None:
        return process.settings()
    try:
        path, *words = json.loads(pages.read("/debug/vars") or "{}")["cmdline"]
    except ValueError, KeyError, TypeError:
        path, words = "", []
    settings = Settings.read(words, None, lambda _: None)
    given = go_integer(settings.values.get("quota-backend-bytes", ""))
    if given and metrics.integer("etcd_server_quota_backend_bytes") not in (
        None,
        given,
    ):
        # The quota in effect differs from the flag, so a config file must be in use:
        # nothing else overrides a flag. Assume that ETCD_CONFIG_FILE names the file,
        # since /debug/vars does not show the environment.
        variables = {"ETCD_CONFIG_FILE": "$ETCD_CONFIG_FILE"}
        settings = Settings.read(words, variables, lambda _: None)
    return settings.of_program(PurePosixPath(path).name)
