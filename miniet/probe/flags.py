"""Determines the effective flags of a running etcd.

    --config-file        etcd then ignores the command line and the environment
    command line         `--name value`, `-name=value`
    environment          `ETCD_NAME`; an empty variable counts as not set
    defaults             of the release, if both of the above could be read
    /metrics, Status     the quota, GOGC and GOMEMLIMIT, however they were set

Only flags that affect memory are returned: other flags may hold secrets. GODEBUG is
returned only if it is set.

Sources: etcd v3.4.23, v3.5.33, v3.6.14 and v3.7.1, by experiment; v3.6 embed/config.go.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Self

from miniet.client.endpoint import DEFAULT_PORT, Endpoint
from miniet.probe.metrics import MetricSample
from miniet.releases import CATCHUP_ENTRIES, Release
from miniet.server.settings.command_line import FLAG_OF_NAME, KINDS
from miniet.server.settings.durations import COMPACTION_MODES, parse_retention
from miniet.server.settings.flag import DURATION, KEYS_IN_FILE

CATCH_UP = "snapshot-catchup-entries"
"""Name of this flag in a capture, for all releases."""
_MODE, _RETENTION = "auto-compaction-mode", "auto-compaction-retention"
_DEFAULTS = {
    name: FLAG_OF_NAME[name].default_text
    for name in (
        "quota-backend-bytes",
        _MODE,
        _RETENTION,
        "backend-batch-interval",
        "backend-batch-limit",
    )
}
"""Defaults that are the same in all releases."""
_OLD_CATCH_UP = "experimental-snapshot-catchup-entries"
GO_VARIABLES = {"GOGC": "100", "GOMEMLIMIT": "off", "GODEBUG": ""}
"""Variables that Go's runtime reads, and their defaults."""
TUNING = frozenset({*_DEFAULTS, "snapshot-count", CATCH_UP, _OLD_CATCH_UP})
"""The flags that the memory model uses."""
KEPT = TUNING | {
    "name", "data-dir", "wal-dir", "listen-client-urls", "advertise-client-urls",
    "listen-client-http-urls", "listen-metrics-urls", "max-request-bytes",
    "max-txn-ops", "max-concurrent-streams", "max-wals", "auth-token", "auth-token-ttl",
    "enable-pprof", "enable-v2", "memory-mlock", "experimental-memory-mlock",
    "enable-distributed-tracing", "experimental-enable-distributed-tracing",
    "experimental-enable-lease-checkpoint",
}  # fmt: skip
"""The flags that evidence records. Other flags may hold secrets."""
_OFF = 1 << 62
"""Values from here up mean `off`. Go's metrics report a disabled GOGC or GOMEMLIMIT as
2^63 - 1 or more."""


class Form(StrEnum):
    """How a setting is configured."""

    FLAG = "flag"
    VARIABLE = "variable"
    CONFIG_FILE = "config file"
    REPORTED = "reported"
    """The server logged the value, but not how it was set."""


@dataclass(frozen=True, slots=True)
class Settings:
    """All flags of a process, from its command line, environment or a file."""

    values: Mapping[str, str] = field(repr=False)
    """Values by flag, as written. They may hold secrets, so never report them."""
    is_whole: bool
    """Whether every source of flags could be read. Only then does a flag that is
    missing from `values` have its default."""
    forms: Mapping[str, Form] = field(default_factory=dict, compare=False)
    config_file: str = field(default="", compare=False)
    ignored: Mapping[str, Form] = field(default_factory=dict, compare=False)
    """Flags in `KEPT` that etcd ignores because `config_file` is set, and how each was
    passed."""
    embedded_in: str = ""
    """Name of the program that embeds etcd; empty for etcd itself."""
    invalid: Sequence[str] = ()
    """Flags in `KEPT` that are not in `values`, because etcd would reject the type of
    their value in a configuration file."""

    @classmethod
    def read(
        cls,
        words: Sequence[str],
        variables: Mapping[str, str] | None,
        read_file: Callable[[str], str | None],
    ) -> Self:
        """Combine command line, environment and configuration file.

        Args:
            words: the command line without the program.
            variables: the environment; None if it cannot be read.
            read_file: returns the text of a file at a path that the process uses, or
                None if the file cannot be read.
        """
        values = {
            name.removeprefix("ETCD_").lower().replace("_", "-"): value
            for name, value in (variables or {}).items()
            if name.startswith("ETCD_") and value
        }
        flags = dict(_from_command_line(words))
        forms = dict.fromkeys(values, Form.VARIABLE) | dict.fromkeys(flags, Form.FLAG)
        if path := flags.get("config-file") or values.get("config-file"):
            ignored = {name: form for name, form in forms.items() if name in KEPT}
            in_file = cls.of_file(read_file(path))
            return replace(in_file, config_file=path, ignored=ignored)
        return cls(values | flags, variables is not None, forms)

    @classmethod
    def of_file(cls, text: str | None) -> Self:
        """Parse a configuration file. If it is missing or invalid, no flag is known."""
        # Imported here, so that a test's trace or capture does not load PyYAML.
        from miniet.common.yaml_loader import load_config

        try:
            document = load_config(text or "")
        except ValueError:
            document = None
        return (
            cls.of_document(document) if isinstance(document, dict) else cls({}, False)
        )

    @classmethod
    def of_document(cls, document: Mapping[Any, Any]) -> Self:
        """Read the flags in `KEPT` from a parsed configuration file."""
        # Imported here for the same reason as in `of_file`.
        from miniet.server.settings.config_file import flag_text

        values, invalid = {}, []
        for name in sorted(KEPT):
            value = document.get(KEYS_IN_FILE.get(name, name))
            try:
                if value is not None:
                    values[name] = flag_text(name, KINDS[name], value)
            except ValueError:
                invalid.append(name)
        forms = dict.fromkeys(values, Form.CONFIG_FILE)
        return cls(values, TUNING.isdisjoint(invalid), forms, invalid=invalid)

    def of_program(self, program: str) -> Self:
        """Mark the settings as incomplete if `program` embeds etcd.

        Such a program has its own defaults.
        """
        if not program or "etcd" in program.lower():
            return self
        return replace(self, is_whole=False, embedded_in=program)

    def urls(self, *names: str) -> list[str]:
        """Return the URLs in the named flags, without Unix sockets."""
        urls = [url for name in names for url in self.values.get(name, "").split(",")]
        return [url for url in urls if url.startswith("http")]

    @property
    def client_ports(self) -> set[int]:
        """Ports on which the server listens for clients."""
        urls = self.urls("listen-client-urls")
        return {Endpoint.parse(url).port for url in urls} or {DEFAULT_PORT}


def flags_in_force(settings: Settings, release: Release) -> dict[str, str]:
    """Return the effective memory flags, with their newest names and in decimal."""
    defaults = {"snapshot-count": str(release.snapshot_count), **_DEFAULTS}
    names = {name: name for name in defaults}
    if release.catch_up_flag:
        defaults[CATCH_UP] = str(CATCHUP_ENTRIES)
        names |= dict.fromkeys(
            filter(None, (release.old_catch_up_flag, release.catch_up_flag)), CATCH_UP
        )
    flags = dict(defaults) if settings.is_whole else {}
    for name, known in names.items():
        value = _in_force(name, settings.values.get(name, ""), defaults[known])
        if value is not None:
            flags[known] = value
    if lacks_compaction_mode(settings, release):
        flags[_RETENTION] = "0"
    return flags


def lacks_compaction_mode(settings: Settings, release: Release) -> bool:
    """Return whether a config file sets a retention, but no mode to make it work."""
    is_in_file = settings.forms.get(_RETENTION) is Form.CONFIG_FILE
    is_omitted = settings.is_whole and not settings.values.get(_MODE)
    return is_in_file and is_omitted and not release.has_default_mode_in_file


def variables_in_force(variables: Mapping[str, str] | None) -> dict[str, str]:
    """Return the variables that Go's runtime uses; empty if they cannot be read."""
    if variables is None:
        return {}
    found = {name: variables.get(name) or text for name, text in GO_VARIABLES.items()}
    return {name: text for name, text in found.items() if text}


def told_by_server(metrics: MetricSample, status: Any) -> dict[str, str]:
    """Return the flags and variables that a server reports itself.

    Args:
        status: a StatusResponse; from 3.6 on it has the quota.
    """
    flags = {}
    quota = metrics.integer("etcd_server_quota_backend_bytes") or status.dbSizeQuota
    if quota:
        flags["quota-backend-bytes"] = str(quota)
    percent = metrics.integer("go_gc_gogc_percent")
    if percent is not None:
        flags["GOGC"] = str(percent) if 0 <= percent < _OFF else "off"
    limit = metrics.integer("go_gc_gomemlimit_bytes")
    if limit is not None:
        flags["GOMEMLIMIT"] = str(limit) if limit < _OFF else "off"
    return flags


def _from_command_line(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield flags as Go reads them: `-name value`, `--name=value`, `--switch`."""
    for word, after in zip(words, [*words, ""][1:], strict=True):
        name, equals, value = word.lstrip("-").partition("=")
        if word.startswith("-"):
            is_switch = not after or (after[0] == "-" and not after[1:].isdecimal())
            yield name, value if equals else "true" if is_switch else after


def parse_flag(name: str, text: str, mode: str = "periodic") -> Any:
    """Parse a flag's value as the server does; None if etcd would not start with it.

    Args:
        mode: selects the unit of a retention, as for `parse_retention`.
    """
    if name == _MODE:
        return text if text in ("", *COMPACTION_MODES) else None
    try:
        if name == _RETENTION:
            return parse_retention(mode, text)
        return KINDS[name].parse(text)
    except ValueError:
        return None


def locks_backend(value_of: Callable[[str], str | None]) -> bool:
    """Return whether a flag locks the backend in memory; `value_of` looks up a flag."""
    names = ("memory-mlock", "experimental-memory-mlock")
    return any(parse_flag(name, value_of(name) or "") for name in names)


def is_same_value(name: str, one: str, other: str) -> bool:
    """Return whether two spellings of a setting have the same effect."""
    if name == _RETENTION:  # etcd logs 1 hour as 1h0m0s, and 1000 revisions as 1µs
        return any(
            parse_flag(name, one, mode) == parse_flag(name, other, mode)
            for mode in COMPACTION_MODES
        )
    if one == other or name not in TUNING:
        return one == other
    default = _DEFAULTS.get(name, "0")
    return _in_force(name, one, default) == _in_force(name, other, default)


def _in_force(name: str, text: str, default: str) -> str | None:
    """Return the effective value of a flag: 0 means the default, 0x10 means 16.

    Return None if the flag is not set, or if etcd would not start with the value.
    """
    value = parse_flag(name, text) if text else None
    if not value:
        return None if value is None else default
    if KINDS[name] is DURATION:
        return f"{1000 * value:.12g}ms"
    return text if name == _RETENTION else str(value)
