"""Miniets and real etcds in one cluster: nothing is lost, and all hold the same.

Each kind leads in `test_beside_etcd.py`. The long run is
`python -m tests.conformance.cluster`.
"""

from pathlib import Path

import pytest

from tests.conformance.cluster.node import Kind
from tests.conformance.cluster.trial import steps


@pytest.mark.parametrize(
    ("members", "faults"),
    [
        ("miniet-3.6 miniet-3.6 miniet-3.6", "kill_leader leave_behind"),
        ("miniet-3.4 etcd-3.4 etcd-3.4", "replace"),
        ("miniet-3.5 miniet-3.5 etcd-3.5", "kill_leader"),
        ("miniet-3.6 etcd-3.6 etcd-3.6", "leave_behind"),
    ],
)
def test_members_converge_and_keep_acknowledged_writes_under_faults(
    tmp_path: Path, members: str, faults: str
) -> None:
    kinds = [Kind.parse(each) for each in members.split()]
    for kind in kinds:
        if not kind.is_here:
            pytest.skip(f"no {kind}")
    seed = 1  # `python -m tests.conformance.cluster` draws others
    load = {"writes": 20, "commands": 40}
    try:
        for _ in steps(tmp_path, kinds, seed, faults.split(), **load, pause_s=0.02):
            pass
    except BaseException as error:
        error.add_note(f"seed {seed}")
        raise
