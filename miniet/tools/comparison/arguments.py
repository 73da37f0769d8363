"""Checks the arguments of `compare_memory`, and converts its settings to flags."""

import os
import shutil
from collections.abc import Mapping
from difflib import get_close_matches
from typing import Any

from miniet.common.callbacks import check_function
from miniet.embedded.cluster.layout import MEMBER_FLAGS
from miniet.embedded.cluster.real_etcd import etcd_flags, release_of_binary
from miniet.node.limits import unsupported
from miniet.releases import can_emulate, release_of
from miniet.server.errors import StartError, UnsupportedError
from miniet.server.settings.command_line import FLAG_OF_NAME, KINDS
from miniet.server.settings.config import FIELD_OF_FLAG
from miniet.server.settings.flags import OWN_SECTION

_NODE_SETTINGS = ("emulate", "snapshot_count", "snapshot_catchup_entries")
_ETCD_FLAGS = {
    name.replace("-", "_"): name
    for name in sorted(KINDS)
    if name not in FLAG_OF_NAME or FLAG_OF_NAME[name].section != OWN_SECTION
}
"""The flags of all etcd releases, by their names as keyword arguments."""
_CONFIG_FIELDS = {
    name for flag, name in FIELD_OF_FLAG.items() if flag.section != OWN_SECTION
}
"""The names that `Server` has for these flags, such as `heartbeat_interval_ms`."""


def check_experiment(experiment: object) -> None:
    """Raise `TypeError` unless the experiment is a function."""
    if not callable(experiment):
        raise TypeError(f"experiment must be a function, not {experiment!r:.80}")
    check_function("experiment", experiment)


def find_binary(etcd: str | os.PathLike[str], settings: Mapping[str, Any]) -> str:
    """Return the path of an etcd binary whose release agrees with `settings`."""
    name = os.fspath(etcd)
    binary = shutil.which(os.path.expanduser(name))
    if binary is None:
        raise StartError(
            f"found no program {name!r}; pass the path of an etcd binary or its name "
            "on PATH, not an endpoint. Without this argument, only the node runs"
        )
    binary = os.path.abspath(binary)
    release, wanted = release_of_binary(binary), settings.get("emulate")
    if not can_emulate(release.name):
        raise UnsupportedError(f"{binary} is etcd {release.name}; use 3.4 to 3.7")
    if wanted and not (
        can_emulate(wanted)
        and (wanted.endswith(release.line) or release_of(wanted).name == release.name)
    ):
        raise UnsupportedError(
            f"{binary} is etcd {release.name}, not {wanted!r}; leave out emulate="
        )
    if "snapshot_catchup_entries" in settings and not release.catch_up_flag:
        raise UnsupportedError(
            f"etcd {release.name} has no flag for snapshot_catchup_entries; leave it "
            "out, or use 3.5.14 or later"
        )
    return binary


def check_node_settings(settings: Mapping[str, Any]) -> None:
    """Raise `TypeError` for a setting that the toy node lacks."""
    for name in settings:
        if name in _NODE_SETTINGS:
            continue
        if name in _ETCD_FLAGS or name in _CONFIG_FIELDS:
            raise TypeError(unsupported(f"the argument {name}"))
        error = _unknown(name, [*_NODE_SETTINGS])
        raise TypeError(f"{error}, and with node=False, any of etcd's flags")


def flags_of(binary: str, settings: Mapping[str, Any]) -> list[str]:
    """Return the settings as etcd's flags.

    A setting that has the name of a flag is passed as it is, and etcd checks its value.
    """
    release = release_of_binary(binary)
    valid = [name for name, flag in _ETCD_FLAGS.items() if release.has_flag(flag)]
    flags, as_for_server = [], {}
    for name, value in settings.items():
        if name in _NODE_SETTINGS or (name in _CONFIG_FIELDS and name not in valid):
            as_for_server[name] = value
        elif name not in _ETCD_FLAGS:
            free = [each for each in valid if _ETCD_FLAGS[each] not in MEMBER_FLAGS]
            raise TypeError(_unknown(name, free))
        elif name not in valid:
            flag = _ETCD_FLAGS[name]
            raise UnsupportedError(f"etcd {release.name} has no flag --{flag}")
        elif value is not None:
            text = ",".join(value) if isinstance(value, list | tuple) else value
            flags.append(f"--{_ETCD_FLAGS[name]}={text}")
    return [*flags, *etcd_flags(binary, as_for_server)]


def _unknown(name: str, valid: list[str]) -> str:
    similar = get_close_matches(name, [*valid, "node", "etcd"], 1)
    hints = [f" (did you mean {each}?)" for each in similar]
    return f"unknown setting {name!r}{''.join(hints)}; valid are {', '.join(valid)}"
