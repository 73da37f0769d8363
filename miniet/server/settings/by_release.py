"""Flags and feature gates that not every release of etcd has.

A flag that the emulated release lacks is rejected with etcd's error text. Its
environment variable only causes a warning. Without `--emulate`, the flags of all
releases are accepted. `miniet.releases` has the tables.
"""

from collections.abc import Iterable, Mapping

from miniet.releases import DEFAULT_RELEASE, Release, release_of
from miniet.server.errors import ConfigError, UsageError
from miniet.server.settings.flag import BOOL, RELEASE

_IN_EVERY_RELEASE = "snapshot-catchup-entries"
"""A flag that miniet accepts for every emulated release, so that its effect on the raft
log's size can be explored. Older etcd releases lack it, and keep a fixed number of
entries."""

_GATES_NOT_HERE = frozenset(("StopGRPCServiceOnDefrag",))
"""Feature gates that cannot be enabled, because miniet does not have the feature."""


def emulated(
    arguments: Iterable[tuple[str, str]], environment: Mapping[str, str]
) -> Release:
    """Return the release that the command line or the environment selects.

    An invalid release gives the default here. It is reported later, when all values are
    parsed.
    """
    given = dict(arguments)
    text = given.get("emulate") or environment.get("ETCD_EMULATE")
    try:
        return release_of(RELEASE.parse(text or DEFAULT_RELEASE))
    except ValueError:
        return release_of(DEFAULT_RELEASE)


def has_flag(release: Release, name: str) -> bool:
    """Return whether miniet accepts a flag while it emulates `release`."""
    return name == _IN_EVERY_RELEASE or release.has_flag(name)


def check_names(
    names: Iterable[str], release: Release, *, is_exact: bool = True
) -> list[str]:
    """Check the names of all flags on a command line.

    Args:
        is_exact: whether to reject the flags that the real etcd release would reject.
    Returns:
        A warning for each name that the next release will not have.
    Raises:
        UsageError: the release does not have a flag.
        ConfigError: a flag is given by its old and its new name.
    """
    given, warnings = set(names), []
    for name in names:
        successor = release.successor_of(name)
        if is_exact and not has_flag(release, name):
            hint = f" (etcd {release.line} has {successor})" if successor else ""
            raise UsageError(f"flag provided but not defined: -{name}{hint}")
        if not successor or "=" in successor:
            continue
        if is_exact and successor[2:] in given:
            raise ConfigError(
                f"cannot set --{name} and {successor} at the same time, please use "
                f"{successor} only"
            )
        warnings.append(
            f"--{name} is deprecated in v3.6 and will be decommissioned in v3.7. "
            f"Use '{successor}' instead."
        )
    return warnings


def feature_gates(text: str, release: Release) -> dict[str, bool]:
    """Return the state of every gate of the release.

    Args:
        text: the value of `--feature-gates`, such as `LeaseCheckpoint=true`.
    Raises:
        UsageError: a gate does not exist, or has no valid value.
        ConfigError: the text enables a gate that miniet does not support.
    """
    gates = {name: default for name, _, default in release.feature_gates}
    stages = {f"All{stage.title()}" for _, stage, _ in release.feature_gates}
    for part in filter(None, text.split(",")):
        name, equals, value = part.partition("=")
        fault = ""
        if not equals:
            fault = f"missing bool value for {name}"
        elif name not in gates and name not in stages:
            fault = f"unrecognized feature gate: {name}"
        else:
            try:
                is_open = BOOL.parse(value)
            except ValueError:
                fault = (
                    f"invalid value of {part}, err: strconv.ParseBool: parsing "
                    f'"{value}": invalid syntax'
                )
        if fault:
            raise UsageError(f'invalid value "{text}" for flag -feature-gates: {fault}')
        for gate, stage, _ in release.feature_gates:
            if name in (gate, f"All{stage.title()}"):
                gates[gate] = is_open
    for name in _GATES_NOT_HERE:
        if gates.get(name):
            raise ConfigError(
                f"feature gate {name} is not supported by miniet; remove it from "
                "--feature-gates"
            )
    return gates
