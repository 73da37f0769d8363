"""The scenarios, one per module; `miniet.tools.lab` explains how to write one."""

from collections.abc import Mapping

from miniet.tools.lab.runner import Scenario
from miniet.tools.lab.scenarios import (
    backend,
    case_study,
    expensive_range,
    leases,
    raft_log,
    slow_follower,
    tree_index,
    watchers,
    write_path,
)

_ALL: tuple[Scenario, ...] = (
    case_study,
    raft_log,
    slow_follower,
    tree_index,
    backend,
    watchers,
    leases,
    expensive_range,
    write_path,
)

SCENARIOS: Mapping[str, Scenario] = {scenario.NAME: scenario for scenario in _ALL}
"""Scenarios by name, in the order in which `miniet lab list` shows them."""
