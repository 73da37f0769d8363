"""After every step of every lesson, a real etcd has what the page shows.

`-s` prints each figure in MiB. With `-m slow`, etcd 3.4 to 3.7 run all lessons, and
really rest where a lesson moves the clock by minutes.
"""

import sys
from statistics import median

import pytest

from miniet.memory.inspection.model import Inspection
from miniet.releases import CURRENT, DEFAULT_RELEASE
from miniet.tools.explore.lessons import LESSONS
from tests.conformance.lessons.replay import replay
from tests.support.binaries import find_binary

pytestmark = pytest.mark.etcd
RUNS = [
    *(
        pytest.param(DEFAULT_RELEASE, name, False, marks=pytest.mark.extended)
        for name in ("raft-log", "backend", "watchers")
    ),
    *(
        pytest.param(release, name, True, marks=pytest.mark.slow)
        for release in CURRENT
        for name in LESSONS
    ),
]


def contents(found):
    """What the lessons say about revisions, generations, tombstones and leases."""
    leases = {each.id: (each.ttl_s, each.keys) for each in found.leases.leases}
    return {
        "revisions": (found.revision, found.compact_revision),
        "index": found.index.keys,
        "records": found.backend.records,
        "leases": {name: each for name, each in leases.items() if each[0]},
    }


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("release", "name", "rests"), RUNS)
def test_each_lesson_step_matches_a_real_etcd(release, name, rests):
    binary = find_binary("etcd", release) or pytest.skip(f"no etcd {release}")
    readings = replay(binary, name, rests=rests)
    for reading in readings:
        for figure in reading.figures():
            sys.stdout.write(f"\n{release} {name} {reading.step} {figure}")
    error = median(
        abs(each.page["rss"]["likely"] / each.median_rss - 1)
        for each in readings
        if each.is_rested
    )
    sys.stdout.write(f"\n{release} {name}: median error of RSS {error:.1%}")
    assert error <= 0.25
    if name == "watchers":  # "RSS jumps" when the server reads the backlog
        before, loaded, sent = readings[5:8]
        # Part of etcd's rise comes only in the next step.
        assert max(loaded.rss, sent.rss) > 1.15 * before.rss
        assert loaded.page["rss"]["likely"] > 1.15 * before.page["rss"]["likely"]
    for reading in readings:
        place = f"step {reading.step}, {reading.member}"
        assert [each for each in reading.figures() if not each.is_right] == [], place
        shown = Inspection.from_json(reading.page["inspection"])
        if not reading.page["paused_at"]:
            assert contents(reading.files) == contents(shown), place
        (own,) = (m for m in reading.page["members"] if m["name"] == reading.member)
        status = reading.status
        assert {
            "slow watchers": reading.metrics["etcd_debugging_mvcc_slow_watcher_total"],
            "snapshots": reading.metrics["etcd_network_snapshot_receive_success"],
            "is leader": status.leader == status.header.member_id,
        } == {
            "slow watchers": shown.watchers.victim_count,
            "snapshots": own["snapshots_received"],
            "is leader": shown.raft_log.role == "leader",
        }, place
