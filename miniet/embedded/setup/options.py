"""`Options`: the validated arguments of an embedded server.

This module does not import the server, which a program that runs it in a child process
never needs.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from miniet.common.system import unsupported
from miniet.embedded.setup.preload import is_test_run, preload_controls
from miniet.embedded.setup.security import Certificates, Users
from miniet.server.errors import ConfigError, StartError
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import (
    DataDir,
    data_dir_of,
    has_default_address,
    with_settings,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Everything that defines a server; see `Server` for the fields."""

    config: Config
    data_dir: DataDir | None = None
    is_frozen: bool = False
    snapshot: Path | None = None
    users: Users = field(default_factory=Users)
    certificates: Certificates | None = None
    stop_grace_s: float | None = None
    """How long a stop waits for calls in flight; see `MemberServer`."""
    preloads_http: bool = False

    @classmethod
    def of(
        cls,
        data_dir: DataDir | None,
        emulate: str | None,
        config: Config | None,
        clock: str,
        snapshot: DataDir | None,
        tls: bool,
        users: Mapping[str, str] | None,
        settings: Mapping[str, Any],
    ) -> Self:
        """Validate the arguments of `Server`; raise `ConfigError` if one is wrong."""
        if reason := unsupported("the server"):
            raise StartError(reason)
        is_frozen, accounts = is_frozen_clock(clock), Users(users)
        certificates = Certificates(settings.get("host")) if tls else None
        if config is None:
            settings = {**accounts.settings, **settings}
        if emulate:
            settings = {**settings, "emulate": emulate}
        config = _configure(config or Config(), settings, certificates)
        data_dir = data_dir_of(data_dir, config)
        if snapshot and data_dir is not None:
            raise ConfigError(
                "snapshot and data_dir cannot be combined; to restore onto disk, run "
                "`etcdutl snapshot restore` and pass its directory as data_dir"
            )
        preload_controls()
        return cls(
            config=config,
            data_dir=data_dir,
            is_frozen=is_frozen,
            snapshot=Path(snapshot).absolute() if snapshot else None,
            users=accounts,
            certificates=certificates,
            preloads_http=is_test_run(),
        )


def is_frozen_clock(clock: str) -> bool:
    """Return True for `"frozen"`, False for `"real"`; else raise `ConfigError`."""
    if clock not in ("real", "frozen"):
        raise ConfigError(f'clock must be "real" or "frozen", not {clock!r}')
    return clock == "frozen"


def _configure(
    config: Config, settings: Mapping[str, Any], certificates: Certificates | None
) -> Config:
    """Return `config` with `settings` applied.

    The defaults are a free loopback port and, if given, the generated `certificates`.
    """
    defaults: dict[str, Any] = {}
    settings = dict(settings)
    address = {
        name: settings.pop(name) for name in ("host", "port") if name in settings
    }
    if address and "listen_client_urls" in settings:
        raise ConfigError("pass either host and port, or listen_client_urls")
    if address or has_default_address(config):
        is_tls = certificates or settings.get("cert_file") or settings.get("auto_tls")
        defaults["listen_client_urls"] = _url(bool(is_tls), **address)
    if certificates:
        is_mutual = settings.get("client_cert_auth", config.client_cert_auth)
        defaults |= certificates.settings(is_mutual=is_mutual)
    config = with_settings(config, {**defaults, **settings})
    if certificates and not config.https_urls:
        raise ConfigError("tls=True needs an https:// URL in listen_client_urls")
    return config


def _url(is_tls: bool, host: str | None = None, port: int | None = None) -> str:
    host = host or "127.0.0.1"
    if ":" in host and not host.startswith("["):
        host = f"[{host}]"
    return f"http{'s' if is_tls else ''}://{host}:{port or 0}"
