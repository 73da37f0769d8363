"""What the doctor reports when one of three real etcds fails, from each source.

The member fails after its memory has risen to its highest level, and rested there.
`tests/conformance/commands/test_view_failures.py` has the same table for `view`.
"""

import shutil

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from tests.integration.monitoring.failing_member import (
    SURVIVOR,
    VICTIM,
    watched_cluster,
)
from tests.support.binaries import find_binary
from tests.support.cgroup import can_create_cgroups

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.timeout(600)]

REFUSED, SILENT = "miniet: cannot reach", "The member has not responded since"
DOWN, UNKNOWN = "Member victim is down or cut off", "Member victim did not respond"
RESTART, KILLED = "No cause is visible for 1 restart", "was OOM-killed"
ENDED, REPLACED = "No source records an OOM kill", "was replaced by"
CLAIMS = {REFUSED, SILENT, DOWN, UNKNOWN, RESTART, KILLED, ENDED, REPLACED}

SOURCES = "victim", "survivor", "cluster", "recording", "Prometheus"
TABLE = {
    "stop": ({REFUSED}, {DOWN}, {DOWN}, {SILENT}, {SILENT}),
    "kill": ({REFUSED}, {DOWN}, {DOWN}, {SILENT}, {SILENT}),
    "freeze": ({REFUSED}, {UNKNOWN}, {UNKNOWN}, {SILENT}, {SILENT}),
    "stop start": ((), (), (), {RESTART}, {RESTART}),
    "kill start": ((), (), (), {RESTART}, {RESTART}),
    "replace": ((), (), (), {SILENT}, {REPLACED}),
    # Only a running member has a cgroup to read, and Prometheus has no limit here.
    "exhaust": ({REFUSED}, {DOWN}, {DOWN}, {SILENT, ENDED}, {SILENT, ENDED}),
    "exhaust start": ({KILLED}, (), {KILLED}, {KILLED}, {ENDED}),
}


def doctor(*words):
    result = CliRunner().invoke(main, ["doctor", "--verbose", *map(str, words)])
    return " ".join(result.output.split())


@pytest.mark.parametrize("fate", TABLE)
def test_doctor_reports_only_what_the_evidence_shows_about_a_failed_member(
    fate, tmp_path
):
    has_limit = "exhaust" in fate
    if not (find_binary("etcd", "3.6") and shutil.which("prometheus")):
        pytest.skip("needs etcd 3.6 and Prometheus")
    if has_limit and not can_create_cgroups():
        pytest.skip("needs a memory cgroup")
    with watched_cluster(tmp_path, "3.6", has_limit=has_limit) as cluster:
        cluster.write()
        for action in fate.split():
            getattr(cluster, action)()
        cluster.rest()
        survivor = cluster.members[SURVIVOR].client_url
        reports = (
            doctor(cluster.victim.client_url),
            doctor(survivor),
            doctor(survivor, "--cluster"),
            doctor(tmp_path / f"{VICTIM}.rec"),
            doctor("--prometheus", cluster.url),
        )
        of_survivor = doctor(tmp_path / f"{SURVIVOR}.rec")
    claimed = [{claim for claim in CLAIMS if claim in report} for report in reports]
    if (
        KILLED in claimed[3]
    ):  # likely, if the kill came between two reads of the counter
        claimed[3].discard(ENDED)
    assert dict(zip(SOURCES, claimed, strict=True)) == dict(
        zip(SOURCES, map(set, TABLE[fate]), strict=True)
    )
    assert not any(claim in of_survivor for claim in CLAIMS)
    assert "Not checked, for lack of data: the other members" in of_survivor
