"""What deployments pass to an etcd, and what `etcd --help` shows, is accepted."""

import re
import shlex
from pathlib import Path

import pytest

from miniet.server.settings.command_line import KINDS, read_config, split_arguments
from miniet.server.settings.config import Config

HERE = Path(__file__).parent


def deployments() -> dict[str, str]:
    text = (HERE / "deployments.txt").read_text()
    parts = re.split(r"^\[(.*)\]\n", text, flags=re.M)[1:]
    return dict(zip(parts[::2], parts[1::2], strict=True))


DEPLOYMENTS = deployments()

DEFAULTS = dict(
    line.split("=", 1)
    for line in (HERE / "flags_of_etcd_3.6.txt").read_text().splitlines()
)
"""Flags of `etcd --help`, 3.6.14, and the defaults it shows or names in words."""


def read(text: str) -> tuple[Config, list[str]]:
    """Read a deployment; words that are no flags, nor their values, are variables."""
    words = shlex.split(text)
    first = next((i for i, word in enumerate(words) if word[0] == "-"), len(words))
    environment = dict(word.split("=", 1) for word in words[:first])
    return read_config(split_arguments(words[first:]), environment)


@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_deployment_of_one_member_is_accepted(name: str) -> None:
    config, warnings = read(DEPLOYMENTS[name])
    config.check_initial_cluster()
    expected = ("unrecognized environment variable", "--experimental-")
    assert all(warning.startswith(expected) for warning in warnings), warnings


def test_at_least_twenty_deployments_are_tested() -> None:
    assert len(DEPLOYMENTS) >= 20


def test_every_flag_of_etcd_is_accepted_with_its_default() -> None:
    current = {
        name: text
        for name, text in DEFAULTS.items()
        if not name.startswith("experimental-")
    }
    config, warnings = read_config([*current.items()], {})
    assert (config.quota_bytes, warnings) == (2 << 30, [])
    for name in DEFAULTS.keys() - current:
        read_config([(name, DEFAULTS[name])], {})
    assert len(DEFAULTS) > 130
    assert DEFAULTS.keys() <= KINDS.keys()
