"""Build a `Config` from a command line and the environment, with Go's flag syntax.

Click is not used, because its rules differ. Go accepts one dash or two, and uses the
last of repeated flags. It takes the next word as the value even if that word begins
with a dash. A boolean flag takes a value only after `=`.
"""

import json
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from miniet.server.errors import ConfigError, UsageError
from miniet.server.settings import by_release
from miniet.server.settings.config import FIELD_OF_FLAG, Config
from miniet.server.settings.flag import BOOL, TEXT, Flag, Kind, environment_name
from miniet.server.settings.flags import OWN_SECTION
from miniet.server.settings.other_flags import IGNORED, OTHER_FLAGS

FLAG_OF_NAME: dict[str, Flag] = {
    name: flag for flag in FIELD_OF_FLAG for name in flag.names
}
"""All names of supported flags, older and newer ones included."""

QUESTIONS = frozenset(("help", "h", "version"))
"""Switches that print help or versions and set nothing."""

CONFIG_FILE = "config-file"
"""The flag that names a file with all settings."""

KINDS: dict[str, Kind] = {
    CONFIG_FILE: TEXT,
    **{name: flag.kind for name, flag in FLAG_OF_NAME.items()},
    **{name: flag.kind for name, flag in OTHER_FLAGS.items()},
}
"""The value type of every flag, by name, including flags that set nothing."""

_SWITCHES = (QUESTIONS | IGNORED) | {
    name for name, kind in KINDS.items() if kind is BOOL
}

_OWN_FLAGS = {
    name for name, flag in FLAG_OF_NAME.items() if flag.section == OWN_SECTION
}

_NAME_OF_VARIABLE = {
    environment_name(name): name for name in KINDS if name != CONFIG_FILE
}


def split_arguments(arguments: Sequence[str]) -> list[tuple[str, str]]:
    """Split a command line into pairs (flag name, value as written).

    A switch without a value gets the value `true`. `QUESTIONS` are switches, too;
    arguments after `--help` are ignored.

    Raises:
        UsageError: neither miniet nor etcd has a flag, or its value is missing.
        ConfigError: an argument is not a flag.
    Source: Go's package flag, FlagSet.parseOne.
    """
    pairs = []
    words = iter(arguments)
    for word in words:
        if word == "--":
            for word in words:
                raise ConfigError(f"'{word}' is not a valid flag")
            break
        if len(word) < 2 or word[0] != "-":
            raise ConfigError(f"'{word}' is not a valid flag")
        name, equals, text = word.removeprefix("-").removeprefix("-").partition("=")
        if not name or name[0] == "-":
            raise UsageError(f"bad flag syntax: {word}")
        if name in ("help", "h"):
            return [(name, "true")]
        if name not in KINDS and name not in QUESTIONS:
            raise UsageError(f"flag provided but not defined: -{name}")
        if not equals and name in _SWITCHES:
            text = "true"
        elif not equals:
            following = next(words, None)
            if following is None:
                raise UsageError(f"flag needs an argument: -{name}")
            text = following
        pairs.append((name, text))
    return pairs


def read_config(
    arguments: Sequence[tuple[str, str]], environment: Mapping[str, str]
) -> tuple[Config, list[str]]:
    """Build the configuration from flags and `ETCD_*` variables, or from a file.

    As in etcd, `--config-file` replaces all other flags and variables, except for those
    that only miniet has.

    Args:
        arguments: the result of `split_arguments`, without `QUESTIONS`.
        environment: all variables; an empty variable sets nothing, but still conflicts
            with its flag.
    Returns:
        The configuration, and a warning for each unknown `ETCD_*` variable and for each
        flag with an old name.
    Raises:
        UsageError: the value of a flag has the wrong type.
        ConfigError: any other mistake, or a setting that miniet does not support.
    """
    path = dict(arguments).get(CONFIG_FILE) or environment.get("ETCD_CONFIG_FILE")
    if path:
        return _read_file(path, arguments, environment)
    arguments = [pair for pair in arguments if pair[0] != CONFIG_FILE]
    release = by_release.emulated(arguments, environment)
    names = [name for name, _ in arguments]
    is_exact = "emulate" in names or bool(environment.get("ETCD_EMULATE"))
    warnings = by_release.check_names(names, release, is_exact=is_exact)
    warnings += [
        f'flag "-{name}" is no longer supported - ignoring'
        for name in names
        if name in IGNORED
    ]
    values: dict[Flag, Any] = {}
    for name, text in arguments:
        warnings += _set(values, name, f"--{name}", _parse_argument(name, text))
    for variable, text in environment.items():
        known = _NAME_OF_VARIABLE.get(variable)
        is_kept = not is_exact and known in FLAG_OF_NAME
        if known is not None and (is_kept or by_release.has_flag(release, known)):
            _check_conflict(variable, known, names)
            if text:
                value = _parse_variable(known, variable, text)
                warnings += _set(values, known, variable, value)
        elif text and variable.startswith("ETCD_"):
            warnings.append(f"unrecognized environment variable {variable}={text}")
    config = _config_of(values)
    _check_advertised(config, values)
    return config, warnings


def _check_conflict(variable: str, name: str, names_on_line: Sequence[str]) -> None:
    """Reject a variable, even if empty, whose flag is also on the command line."""
    flag = FLAG_OF_NAME.get(name)
    names = flag.names if flag else (name,)
    if any(each in names_on_line for each in names):
        raise ConfigError(
            f'conflicting environment variable "{variable}" is shadowed by '
            "corresponding command-line flag (either unset environment variable "
            "or disable flag)"
        )


def _check_advertised(config: Config, values: Mapping[Flag, Any]) -> None:
    """Require `--advertise-client-urls` if `--listen-client-urls` is set.

    A user who sets the listen flag often forgets that clients may need another host
    name. The check is not in `Config`, because a Python program that sets
    `listen_client_urls` wants clients to use those same URLs.
    """
    listens = FLAG_OF_NAME["listen-client-urls"] in values
    if listens and config.advertise_client_urls is None:
        raise ConfigError(
            "--advertise-client-urls is required when --listen-client-urls is set "
            "explicitly"
        )


def _read_file(
    path: str, arguments: Sequence[tuple[str, str]], environment: Mapping[str, str]
) -> tuple[Config, list[str]]:
    variables = {name: environment.get(environment_name(name)) for name in _OWN_FLAGS}
    own = [(name, text) for name, text in variables.items() if text]
    own += [pair for pair in arguments if pair[0] in _OWN_FLAGS]
    release = by_release.emulated(own, {})
    # Imported here, because this module and PyYAML are needed only with a config file.
    from miniet.server.settings.config_file import read_file

    has_flag = partial(by_release.has_flag, release)
    pairs, warnings = read_file(path, KINDS, has_flag, _OWN_FLAGS)
    if any(name not in _OWN_FLAGS and name != CONFIG_FILE for name, _ in arguments):
        warnings.append(f"using {path}; etcd flags on the command line are ignored")
    warnings += by_release.check_names([name for name, _ in pairs], release)
    values: dict[Flag, Any] = {}
    for name, text in pairs:
        warnings += _set(values, name, f"{path}: {name}", KINDS[name].parse(text))
    for name, text in own:
        _set(values, name, f"--{name}", _parse_argument(name, text))
    return _config_of(values), warnings


def _set(values: dict[Flag, Any], name: str, written: str, value: object) -> list[str]:
    """Store a flag's value, or only check it if the flag has no `Config` field.

    Returns:
        Warnings for the user.
    """
    if name not in FLAG_OF_NAME:
        return OTHER_FLAGS[name].check(written, value)
    values[FLAG_OF_NAME[name]] = value
    return []


def _parse_argument(name: str, text: str) -> Any:
    try:
        return KINDS[name].parse(text)
    except ValueError as error:
        value = json.dumps(text, ensure_ascii=False)
        if KINDS[name] is BOOL:
            raise UsageError(
                f"invalid boolean value {value} for -{name}: {error}"
            ) from None
        raise UsageError(f"invalid value {value} for flag -{name}: {error}") from None


def _parse_variable(name: str, variable: str, text: str) -> Any:
    try:
        return KINDS[name].parse(text)
    except ValueError as error:
        value = json.dumps(text, ensure_ascii=False)
        raise ConfigError(f"invalid value {value} for {variable}: {error}") from None


def _config_of(values: dict[Flag, Any]) -> Config:
    return Config(**{FIELD_OF_FLAG[flag]: value for flag, value in values.items()})
