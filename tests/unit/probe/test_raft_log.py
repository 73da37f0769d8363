"""Where a real etcd's raft log begins, by its rule."""

from typing import Any

import pytest

from miniet.probe.raft_log import LogRule
from miniet.releases import release_of


def rule(release: str, flags: dict[str, str] | None = None) -> LogRule:
    return LogRule(release=release_of(release), flags=flags or {})


# (name, applied index, release, flags, snapshots since the start, first index)
LOGS = [
    ("before the first snapshot all is kept", 90_000, "3.4", {}, 0, 1),
    ("the first snapshot at 5,000 cuts next to nothing",
     5_500, "3.4", {"snapshot-count": "5000"}, 1, 2),
    ("the second leaves the catch-up entries",
     12_000, "3.4", {"snapshot-count": "5000"}, 2, 5_003),
    ("fewer catch-up entries by their flag", 12_000, "3.5",
     {"snapshot-count": "5000", "snapshot-catchup-entries": "100"}, 2, 9_903),
    ("a process that began with a snapshot has nothing before it",
     12_000, "3.4", {"snapshot-count": "5000"}, 0, 10_003),
    ("a snapshot just due is not taken before the batch is over",
     10_010, "3.4", {"snapshot-count": "5000"}, 1, 2),
    ("3.6 cuts every 101 entries", 7_050, "3.6", {}, 0, 1_970),
    ("3.6 also cuts at each snapshot on disk", 120, "3.6",
     {"snapshot-count": "12", "snapshot-catchup-entries": "3"}, 9, 115),
    ("3.6 cuts nothing of few", 99, "3.6", {}, 0, 1),
    ("3.6 also begins with a snapshot", 12_050, "3.6", {}, 0, 10_002),
    ("and cuts what came since, once it is enough", 19_050, "3.6", {}, 0, 13_991),
]  # fmt: skip


@pytest.mark.parametrize("case", LOGS, ids=lambda case: case[0])
def test_first_log_index_is_derived_from_the_applied_index(
    case: tuple[Any, ...],
) -> None:
    _, applied, release, flags, snapshots, first = case
    assert rule(release, flags).guess(applied, snapshots).first_index == first


def test_raft_log_estimate_names_the_flag_or_default_that_it_is_based_on() -> None:
    assert rule("3.4", {"snapshot-count": "777"}).basis == "--snapshot-count=777"
    assert rule("3.4").basis == "the default of --snapshot-count (100,000)"
    assert rule("3.6").basis == "etcd 3.6's raft log compaction interval (101 entries)"
    assert rule("3.6", {"snapshot-count": "12"}).basis == "--snapshot-count=12"
