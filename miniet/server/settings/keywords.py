"""Settings as keyword arguments of `Server` and `Cluster`."""

import os
from collections.abc import Iterator, Mapping
from dataclasses import fields, replace
from difflib import get_close_matches
from typing import Any

from miniet.server.errors import ConfigError
from miniet.server.settings.config import FIELD_OF_FLAG, Config
from miniet.server.settings.flag import DURATION

DataDir = str | os.PathLike[str]

_DEFAULTS = {spec.name: spec.default for spec in fields(Config)}
# Common wrong argument names that fuzzy matching would miss, and the intended names.
_MEANT = {"version": "emulate", "user": "users"}


def with_settings(config: Config, settings: Mapping[str, Any]) -> Config:
    """Return a copy of `config` with some settings changed.

    Raises:
        ConfigError: a name is unknown, or a value is invalid.
    """
    known = [spec.name for spec in fields(config)]
    for name in settings:
        if name not in known:
            meant = _MEANT.get(name)
            similar = [meant] if meant else get_close_matches(name, known, 1)
            hint = f"did you mean {similar[0]}?" if similar else "see miniet.Config"
            raise ConfigError(f"unknown setting {name!r}; {hint}")
    return replace(config, **settings) if settings else config


def has_default_address(config: Config) -> bool:
    """Return whether the client URLs were left unset.

    Return False if a URL was set explicitly, even one with the default port 2379.
    """
    is_default = config.listen_client_urls is _DEFAULTS["listen_client_urls"]
    return is_default and config.advertise_client_urls is None


def as_flags(settings: Mapping[str, Any]) -> Iterator[str]:
    """Validate settings and yield them as flags, under the emulated release's names."""
    config = with_settings(Config(), settings)
    for flag, field in FIELD_OF_FLAG.items():
        value = getattr(config, field)
        if field not in settings or value is None:
            continue
        if flag.kind is DURATION:
            value = f"{value:.9f}".rstrip("0").rstrip(".") + "s"
        elif isinstance(value, bool):
            value = str(value).lower()
        elif isinstance(value, tuple):
            value = ",".join(value)
        name = next(filter(config.release.has_flag, flag.names), flag.name)
        yield f"--{name}={value}"


def data_dir_of(data_dir: DataDir | None, config: Config) -> DataDir | None:
    """Return the data directory, or None for a memory-only server.

    Raises:
        ConfigError: `config` has a WAL directory that would stay unused.
    """
    if data_dir is not None or config.memory_only:
        return data_dir
    if config.wal_dir and not config.data_dir:
        raise ConfigError(
            f"wal_dir={config.wal_dir!r} is set without a data directory, so nothing "
            "would be stored; set data_dir too"
        )
    return config.data_dir or None
