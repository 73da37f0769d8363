"""A memory limit is printed only where the evidence bounds it."""

import re
from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from tests.unit.diagnosis.doctor.members import (
    on_host,
    page,
    scraped,
    with_default_flags,
)

LIMIT = re.compile(r"(?i)limit(:| of| to| is)( at least)? \d+ MiB|GOMEMLIMIT=")
MEMBERS = {
    "healthy": {},
    "large raft log": {"live": 520, "put_bytes": 500 * MIB, "wal": 500 * MIB},
    "history": {"db": 40, "puts": 300_000, "put_bytes": 30 * MIB},
}


@pytest.fixture(params=MEMBERS)
def evidence(request):
    return on_host(with_default_flags(scraped(**MEMBERS[request.param])))


@pytest.mark.parametrize("is_brief", [True, False])
def test_member_on_its_host_gets_a_limit(evidence, is_brief):
    assert LIMIT.search(page(evidence, is_brief=is_brief))


@pytest.mark.parametrize("is_brief", [True, False])
@pytest.mark.parametrize(
    ("removed", "missing"),
    [
        (["wal"], "the WAL;"),
        (["process"], "whether the data is on a tmpfs;"),
        (["wal", "process"], "the WAL and whether the data is on a tmpfs;"),
    ],
)
def test_no_part_of_a_report_has_a_limit_without_the_wal_and_the_mounts(
    evidence, removed, missing, is_brief
):
    less = replace(evidence, **dict.fromkeys(removed))
    report = page(less, is_brief=is_brief)
    assert not LIMIT.search(report)
    assert f"depends on {missing} run `miniet doctor` as root on the member's" in report
    limits = {k: v for k, v in miniet.diagnose(less).to_json().items() if "limit" in k}
    assert "memory_limits" in limits
    assert not any(limits.values())


def test_restart_from_another_host_begins_with_removing_the_limit():
    report = page(with_default_flags(scraped(**MEMBERS["large raft log"])))
    assert 0 < report.index("first remove that") < report.index("--snapshot-count=")


def test_memory_only_server_is_asked_for_a_data_directory(tmp_path):
    def diagnosis(**options):
        with miniet.Server(**options) as server:
            client = server.client()
            for n in range(200):
                client.put(f"/jobs/{n}", bytes(100))
            return miniet.diagnose(server.endpoint)

    assert "give the server a data directory" in diagnosis().notes[0]
    assert diagnosis(data_dir=tmp_path, unsafe_no_fsync=True).limits
