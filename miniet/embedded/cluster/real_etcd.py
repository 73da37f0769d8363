"""`RealEtcd`: an etcd binary behind the API of `Server`, for the fixtures."""

import re
import subprocess
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from dataclasses import fields
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from miniet.common.directories import TemporaryDirectory
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.ports import free_ports, keeping_reserved, release_ports
from miniet.embedded.link import Listeners, ServerLink
from miniet.embedded.processes.process import ProcessGroup, check_can_start
from miniet.embedded.proxy.gate_faults import GateFaults
from miniet.embedded.proxy.gates import Gates
from miniet.embedded.server import Server
from miniet.embedded.setup.options import Options
from miniet.embedded.setup.own_clients import OwnClients
from miniet.releases import Release, release_of
from miniet.server.errors import StartError, UnsupportedError
from miniet.server.settings.command_line import FLAG_OF_NAME
from miniet.server.settings.config import Config
from miniet.server.settings.flags import OWN_SECTION
from miniet.server.settings.keywords import as_flags

_ANY_PORT = "http://127.0.0.1:0"


@cache
def release_of_binary(path: str) -> Release:
    """Return the release of an etcd binary; raise `StartError` if it is not etcd."""
    check_can_start("etcd")
    try:
        done = subprocess.run([path, "--version"], capture_output=True, timeout=60)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise StartError(f"cannot run {path}: {error}") from None
    found = re.match(rb"etcd Version: ([\w.-]+)", done.stdout)
    try:
        return release_of(found[1].decode() if found else "")
    except ValueError:
        raise StartError(
            f"`{path} --version` does not report an etcd release from 3.3 on"
        ) from None


def etcd_flags(path: str, settings: Mapping[str, Any]) -> list[str]:
    """Convert settings to flags, with the names that this binary uses.

    Raises:
        UnsupportedError: the binary is not the release of `emulate`, or lacks a flag.
    """
    release = release_of_binary(path)
    wanted = settings.get("emulate")
    if wanted and Config(emulate=wanted).release.line != release.line:
        raise UnsupportedError(f"the test needs etcd {wanted}, not {release.line}")
    flags = []
    for flag in as_flags({**settings, "emulate": release.line}):
        name = flag.removeprefix("--").partition("=")[0]
        if release.has_flag(name) and FLAG_OF_NAME[name].section != OWN_SECTION:
            flags.append(flag)
        elif name != "emulate":
            raise UnsupportedError(f"etcd {release.name} has no flag --{name}")
    return flags


def real_cluster(path: str, /, *arguments: Any, **keywords: Any) -> Cluster:
    """Return a `Cluster` that runs this binary; see `etcd_flags` for the errors."""
    names = {each.name for each in fields(Config)} - {"data_dir"}
    settings = {name: keywords.pop(name) for name in names & keywords.keys()}
    flags = [*keywords.pop("flags", ()), *etcd_flags(path, settings)]
    return _GatedCluster(*arguments, command=path, flags=flags, **keywords)


class _GatedCluster(Cluster):
    _has_client_gates = True


class RealEtcd(Server):
    """Runs an etcd binary. Controls that need miniet raise `UnsupportedError`."""

    def __init__(self, path: str, /, *arguments: Any, **settings: Any) -> None:
        if not settings.get("emulate"):
            settings["emulate"] = release_of_binary(path).line
        super().__init__(*arguments, **settings)
        if self._options.is_frozen:
            raise UnsupportedError('a real etcd has no clock="frozen"')
        if self._options.snapshot:
            raise UnsupportedError("a real etcd cannot start from snapshot=")
        self._path = path

    @property
    def members(self) -> tuple[Member, ...]:
        """The etcd process as a `Member`, even after a crash; empty after `stop`."""
        run = self._run
        return (run._member,) if isinstance(run, _Run) and run._member else ()

    def reset(self) -> None:
        """Restart on the same ports with a new data directory."""
        self._link()
        if (data_dir := self._options.data_dir) is not None:
            raise StartError(
                f"only a memory-only server can be reset; {data_dir} is unchanged"
            )
        check_can_start("etcd")
        self._reset_total += 1
        with keeping_reserved(_ports_of(self._listeners())):
            self.stop()
            self.start()
        self._clients.wait_out_backoff(self.client_urls[0])

    def _launch(self) -> ServerLink:
        return _Run(self._path, self._options, self._clients)


def _ports_of(listeners: Listeners) -> list[int]:
    urls = *listeners.client_urls, *listeners.metrics_urls
    return [urlsplit(url).port or 0 for url in urls]


class _Run(ServerLink):
    """One run of the binary, as a cluster of one member."""

    def __init__(self, path: str, options: Options, clients: OwnClients) -> None:
        self._path = path
        self._options = options
        self._clients = clients
        self._member: Member | None = None
        self._to_close = ExitStack()

    @property
    def is_open(self) -> bool:
        return self._member is not None and self._member.is_running

    def call(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        if name == "start_up":
            return self._start_up(*arguments)
        assert self._member is not None
        if name == "is_up":
            return self.is_open
        if name == "restart":
            return self._member.restart()
        return self._member._link().call(name, *arguments, **keywords)

    def within(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        assert self._member is not None
        if name == "no_space":
            return self._member.no_space()
        return self._member._link().within(name, *arguments, **keywords)

    def block(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        assert self._member is not None
        return self._member._link().block(name, *arguments, **keywords)

    def close(self) -> None:
        self._to_close.close()

    def _start_up(self, previous: Listeners | None) -> tuple[Listeners, str]:
        options, config = self._options, self._options.config
        defaults = Config(emulate=config.emulate)
        settings = {
            each.name: getattr(config, each.name)
            for each in fields(config)
            if getattr(config, each.name) != getattr(defaults, each.name)
        }
        settings.pop("data_dir", None)
        urls = self._with_ports(config.listen_client_urls)
        metrics_urls = self._with_ports(config.listen_metrics_urls)
        if previous is not None:
            urls, metrics_urls = previous.client_urls, previous.metrics_urls
            self._to_close.callback(release_ports, _ports_of(previous))
        peers = self._with_ports(settings.get("listen_peer_urls", [_ANY_PORT]))
        settings |= {"listen_client_urls": urls, "listen_peer_urls": peers}
        if metrics_urls:
            settings["listen_metrics_urls"] = metrics_urls
        settings.setdefault("advertise_client_urls", urls)
        peers = settings.setdefault("initial_advertise_peer_urls", peers)
        founders = ",".join(f"{config.name}={url}" for url in peers)
        settings.setdefault("initial_cluster", founders)
        if options.data_dir is None:
            settings.setdefault("unsafe_no_fsync", True)
        group = ProcessGroup()
        self._to_close.callback(group.close)
        faults = self._gate(urls[0], group)
        if faults is not None:
            own_url = f"{urls[0].rpartition(':')[0]}:{faults.member_port}"
            settings["listen_client_urls"] = (own_url, *urls[1:])
        flags = etcd_flags(self._path, {**settings, "emulate": config.emulate})
        member = self._start_member(flags, urls[0], group, faults)
        if options.users:
            options.users.default = self.call("add_users", options.users)
        listeners = Listeners(
            client_urls=urls,
            metrics_urls=metrics_urls,
            host=member.host,
            port=member.port,
            endpoint=member.endpoint,
        )
        return listeners, options.users.default

    def _gate(self, url: str, group: ProcessGroup) -> GateFaults | None:
        """Start a proxy for network faults; None if `url` is not on 127.0.0.1."""
        address = urlsplit(url)
        if address.hostname != "127.0.0.1" or not address.port:
            return None
        [own_port] = ports = free_ports(1)
        self._to_close.callback(release_ports, ports)
        gates = Gates({}, group.id, {address.port: own_port})
        self._to_close.callback(gates.close)
        return GateFaults(gates, address.port, own_port, self._clients)

    def _start_member(
        self, flags: list[str], url: str, group: ProcessGroup, faults: GateFaults | None
    ) -> Member:
        scheme, _, endpoint = url.partition("://")
        if scheme not in ("http", "https"):
            raise UnsupportedError("the fixtures run a real etcd only on TCP ports")
        directory = Path(self._to_close.enter_context(TemporaryDirectory()))
        member = self._member = Member(
            "etcd",
            [self._path, *flags],
            endpoint,
            directory,
            {},
            group.id,
            lambda _: True,
            clients=self._clients,
            is_tls=scheme == "https",
            faults=faults,
        )
        if (data_dir := self._options.data_dir) is not None:
            member.data_dir = Path(data_dir)
        self._to_close.callback(member.kill if data_dir is None else member.stop)
        member.start()
        return member

    def _with_ports(self, urls: Iterable[str]) -> tuple[str, ...]:
        """Replace port 0 with a free port, because etcd would advertise port 0."""
        found = []
        for url in urls:
            if url.endswith(":0"):
                ports = free_ports(1)
                self._to_close.callback(release_ports, ports)
                url = f"{url.removesuffix('0')}{ports[0]}"
            found.append(url)
        return tuple(found)
