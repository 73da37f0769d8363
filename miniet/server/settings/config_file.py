"""`read_file`: reads the YAML settings file of etcd's `--config-file`.

Most keys are the names of flags. The exceptions are in `_MAPS` and `_OTHER_NAMES`.
As in etcd, the type of a value matters: a retention of `1` needs quotes, and a duration
is an integer of nanoseconds. etcd silently ignores unknown keys; miniet warns.

Source: tested against etcd v3.6.14.
"""

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from miniet.common.yaml_loader import load_config
from miniet.server.errors import ConfigError
from miniet.server.settings.flag import (
    BOOL,
    DURATION,
    INT,
    KEYS_IN_FILE,
    UINT,
    UINT32,
    Kind,
    choice,
)
from miniet.server.settings.tls_options import VERSIONS

_TLS = (
    "auto-tls",
    "cert-file",
    "client-cert-auth",
    "client-cert-file",
    "client-key-file",
    "key-file",
    "trusted-ca-file",
)

_MAPS = {
    "client-transport-security": {
        **{name: name for name in _TLS},
        "allowed-hostname": "client-cert-allowed-hostname",
    },
    "peer-transport-security": {
        **{name: f"peer-{name}" for name in _TLS},
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "socket-options": {
        "reuse-address": "socket-reuse-address",
        "reuse-port": "socket-reuse-port",
    },
    "discovery-config": {"token": "discovery-token"},
}
"""The nested sections of a config file: section name -> key in the section -> flag
name."""

_ONLY_FLAGS = {"client-crl-file", "config-file"}.union(
    *(names.values() for names in _MAPS.values())
)
"""Flags that etcd does not accept as top-level keys of a config file."""

_OTHER_NAMES = {key: name for name, key in KEYS_IN_FILE.items()}

_EXPONENT = re.compile(r"[-+]?[0-9]+(\.[0-9]*)?[eE][-+]?[0-9]+")

_LISTS = frozenset(
    (
        "cipher-suites",
        "client-cert-allowed-hostname",
        "log-outputs",
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
    )
)
"""Flags that are comma-separated on the command line and a YAML list in a file."""


def read_file(
    path: str,
    kinds: Mapping[str, Kind],
    has_flag: Callable[[str], bool],
    own_flags: Collection[str] = (),
) -> tuple[list[tuple[str, str]], list[str]]:
    """Read a config file, and convert its settings to flags.

    Args:
        kinds: the type of every flag, by name.
        has_flag: returns whether the emulated release has a flag.
        own_flags: miniet's own flags; they are accepted only outside the file.
    Returns:
        Pairs (flag name, value as on a command line), and a warning for each key that
        is ignored.
    Raises:
        ConfigError: the file cannot be read, or a value is invalid.
    """
    pairs, warnings = [], []
    for key, name, value in _entries(_load(path)):
        if name in own_flags:
            warnings.append(
                f"{path}: {key} is ignored, because etcd has no such setting; pass "
                f"--{name} on the command line, beside --config-file"
            )
        elif name not in kinds or not has_flag(name):
            warnings.append(f"{path}: unknown key {key} is ignored")
        elif value is not None and value != "":
            try:
                text = flag_text(name, kinds[name], value)
            except ValueError as error:
                raise ConfigError(f"{path}: {key} must be {error}") from None
            if problem := _problem(name, kinds[name], text):
                quoted = json.dumps(text, ensure_ascii=False)
                raise ConfigError(
                    f"invalid value {quoted} for {key} in {path}: {problem}"
                )
            pairs.append((name, text))
    return pairs, warnings


def _problem(name: str, kind: Kind, text: str) -> str:
    """Return why a flag cannot have this value, or "" if it can."""
    # `Config` also checks the TLS versions, but with etcd's message, which does not
    # name the key.
    if name in ("tls-min-version", "tls-max-version"):
        kind = choice(*VERSIONS)
    try:
        kind.parse(text)
    except ValueError as error:
        return f"use one of {', '.join(kind.choices)}" if kind.choices else str(error)
    return ""


def _load(path: str) -> dict[Any, Any]:
    try:
        with open(path, "rb") as file:
            document = load_config(file)
    except OSError as error:
        text = (error.strerror or str(error)).lower()
        raise ConfigError(f"open {path}: {text}") from error
    except ValueError as error:
        raise ConfigError(f"{path} is not YAML: {error}") from error
    if not isinstance(document, dict | None):
        raise ConfigError(
            f"{path} must be a YAML mapping, with one `name: value` line per setting"
        )
    return document or {}


def _entries(document: Mapping[Any, Any]) -> Iterator[tuple[str, str, Any]]:
    """Yield each key as written, the name of its flag, and the value."""
    for key, value in document.items():
        if key not in _MAPS:
            name = _OTHER_NAMES.get(key, str(key))
            yield str(key), "" if name in _ONLY_FLAGS else name, value
        elif isinstance(value, dict):
            for inner, text in value.items():
                if key.startswith("client") and inner == "allowed-cn" and text:
                    # This setting has no flag, so miniet cannot apply it. Reject it,
                    # because ignoring it would admit clients that it should exclude.
                    raise ConfigError(
                        f"{key}.{inner} is not supported by miniet; restrict clients "
                        "with allowed-hostname instead"
                    )
                yield f"{key}.{inner}", _MAPS[key].get(inner, ""), text
        elif value is not None:
            raise ConfigError(f"{key} must be a map of settings")


def flag_text(name: str, kind: Kind, value: object) -> str:
    """Convert a YAML value to its command-line text.

    Raises:
        ValueError: the value has the wrong type; the message names the expected type.
    """
    if name in _LISTS:
        if isinstance(value, list) and all(isinstance(each, str) for each in value):
            return ",".join(value)
        raise ValueError("a list of strings")
    if kind is BOOL:
        if isinstance(value, bool):
            return str(value).lower()
        raise ValueError("true or false")
    if kind in (INT, UINT, UINT32, DURATION):
        # Helm writes large integers as 8.589934592e+09. PyYAML reads 8e9 as a string.
        if isinstance(value, str) and _EXPONENT.fullmatch(value):
            value = float(value)
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        if isinstance(value, int) and not isinstance(value, bool):
            return f"{value}ns" if kind is DURATION else str(value)
        unit = " (nanoseconds)" if kind is DURATION else ""
        raise ValueError(f"an integer{unit}")
    if isinstance(value, str):
        return value
    raise ValueError("a string; put it in quotes")
