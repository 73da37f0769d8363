"""The advised limit covers the advised steps, or is withheld."""

import json
import re
from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import by_hand
from miniet.diagnosis.doctor.step_memory import with_precondition
from miniet.diagnosis.doctor.what_if import present_scenario, what_if
from miniet.diagnosis.evidence.model import KeyFacts, RecordSizes
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.diagnosis.pages.doctor_page import one_limit
from miniet.memory.predict.limit import Situation
from miniet.memory.prefix_table import PrefixRow, PrefixTable
from miniet.memory.prefixes import PrefixCounts
from miniet.report.text import write
from tests.unit.diagnosis.doctor.members import (
    configured,
    on_host,
    page,
    profiled,
    read,
    recorded,
    scraped,
    with_default_flags,
)
from tests.unit.diagnosis.doctor.test_claims import limited

RAISE = r"first raise the memory limit to at least (\d+) MiB"
RESTART_MIB = 603
"""Measured on etcd 3.6.14 for `long_wal`, which runs in 340 MiB."""
DEFRAGMENTATION_MIB = 417
"""Measured on etcd 3.6.14 for 2,000 retained values of 100 KiB."""


def writes(count, each, keys=20, **values):
    sizes = dict.fromkeys(("put_bytes", "wal", "received"), count * each)
    return on_host(scraped(keys=keys, puts=count, **sizes, **values))


def long_wal():
    return with_default_flags(
        writes(9500, 32_000, live=170, compacted=9501, dropped=9480)
    )


def advised_mib(evidence):
    return one_limit(evidence.capture, miniet.diagnose(evidence))[0] // MIB


@pytest.mark.parametrize("limit", [300, 352, 448, 600])
def test_advice_raises_the_memory_limit_before_a_restart_that_would_exceed_it(limit):
    evidence = limited(long_wal(), limit)
    before, _ = page(evidence, is_brief=True).split("--snapshot-count=")
    assert RESTART_MIB < int(re.search(RAISE, before)[1]) <= advised_mib(evidence)


def test_cluster_advice_first_raises_the_memory_limit_if_any_member_needs_it():
    members = [limited(long_wal(), limit) for limit in (2048, 600)]
    reports = [MemberReport(each, miniet.diagnose(each)) for each in members]
    before, _ = write(cluster_page(reports, is_brief=True)).split("--snapshot-count=")
    assert int(re.search(RAISE, " ".join(before.split()))[1]) > RESTART_MIB


def test_advice_does_not_raise_a_sufficient_memory_limit():
    assert "need more memory" not in page(limited(long_wal(), 1024))


def test_restart_needs_no_higher_memory_limit_if_gomemlimit_is_set():
    evidence = configured(limited(long_wal(), 600), {"GOMEMLIMIT": "500MiB"})
    assert "need more memory" not in page(evidence)


def test_doctor_advises_checking_the_memory_limit_before_a_restart_if_it_is_unknown():
    assert "first check that any memory limit is at least" in page(long_wal())


def test_advice_raises_the_memory_limit_before_a_defragmentation():
    in_use = {"etcd_mvcc_db_total_size_in_use_in_bytes": 200 * MIB}
    evidence = limited(on_host(scraped(db=900, series=in_use)), 256)
    before, _ = page(evidence, is_brief=True).split(" defrag ")
    assert int(re.search(RAISE, before)[1]) > DEFRAGMENTATION_MIB


@pytest.mark.parametrize("small_count", [1000, 300_000])
def test_advised_memory_limit_allows_for_defragmenting_adjacent_large_values(
    small_count,
):
    """etcd 3.6.14 was killed under 336 MiB, which the mean revision gave."""
    large = PrefixCounts(key_count=1200, value_bytes=1200 * 200_000)
    old = {"old_revision_count": 300_000 - small_count}
    small = PrefixCounts(key_count=small_count, value_bytes=500 * small_count, **old)
    keys = KeyFacts(
        live_bytes=large.value_bytes + small.value_bytes,
        history_bytes=500 * small.old_revision_count,
        is_exact=True,
        is_complete=True,
        prefixes=PrefixTable(
            rows=[PrefixRow(prefix="/a/", counts=each) for each in (small, large)],
            total=PrefixCounts(),
        ),
        live_records=RecordSizes(
            sizes=(680, 200_700), counts=(small_count, 1200), batch_bytes=236 * MIB
        ),
    )
    evidence = on_host(scraped(keys=1200 + small_count, puts=301_200, live=40, db=430))
    limit = miniet.diagnose(replace(evidence, keys=keys)).observed_limit
    assert limit.limit_bytes > 2 * large.value_bytes
    needs = {need.situation: need.live_bytes for need in limit.needs}
    assert needs[Situation.DEFRAGMENTATION] > 2 * large.value_bytes


def test_advice_raises_the_memory_limit_before_deleting_many_keys_in_batches():
    evidence = on_host(scraped(keys=1_000_000, puts=1_000_000, live=230, db=200))
    before, _ = page(limited(evidence, 640)).split("at most 1,000 in each request")
    assert re.search(RAISE, before)


def test_advice_raises_the_memory_limit_before_deleting_v2_keys():
    frame = "go.etcd.io/etcd/server/v3/etcdserver/api/v2store.newKV"
    evidence = profiled(
        on_host(scraped("3.5.33", live=200, v2_writes=5000)), 190, frame
    )
    before, _ = page(limited(evidence, 416)).split("delete the v2 keys")
    assert int(re.search(RAISE, before)[1]) > 4 * 190


@pytest.mark.parametrize("is_brief", [True, False])
def test_report_never_advises_a_memory_limit_below_the_current_rss(is_brief):
    evidence = long_wal()
    text = page(evidence, is_brief=is_brief)
    limits = map(int, re.findall(r"(\d+) MiB, with GOMEMLIMIT", text))
    assert min(limits) * MIB >= evidence.capture.process.resident_bytes
    assert "again under the usual load before you lower the limit" in text


def test_predicted_memory_limit_allows_for_revisions_kept_by_the_advised_retention():
    evidence = with_default_flags(
        writes(2000, 100 << 10, live=215, db=200, uptime_s=7200)
    )
    predicted = miniet.diagnose(evidence).limit_after_remedies.limit_bytes // MIB
    assert DEFRAGMENTATION_MIB < predicted <= advised_mib(evidence)
    case = Case(evidence)
    fixes = {"retention_s": 3600, "snapshot_count": 100, "catch_up_count": 100}
    outcome = what_if(case, replace(present_scenario(case), **fixes))
    assert outcome.limit.limit_bytes > DEFRAGMENTATION_MIB * MIB


@pytest.mark.parametrize("key_count", [2, 20])
def test_report_warns_that_old_revisions_will_grow_until_the_first_compaction(
    key_count,
):
    flags = {"snapshot-count": "100", "snapshot-catchup-entries": "100"}
    evidence = writes(200, 100 << 10, live=28, db=20, uptime_s=720, keys=key_count)
    evidence = configured(evidence, flags | {"auto-compaction-retention": "1h"})
    assert advised_mib(evidence) < DEFRAGMENTATION_MIB
    assert "History may keep growing" in page(evidence, is_brief=True)


@pytest.mark.parametrize("uptime_s", [5, 60, 600, 3000, 7200, 86_400])
def test_advised_memory_limit_does_not_extrapolate_a_short_write_burst(uptime_s):
    evidence = limited(writes(125, MIB, live=135, db=126, uptime_s=uptime_s), 400)
    for each in (evidence, recorded(evidence)):
        assert advised_mib(each) * MIB < 3 * evidence.capture.process.resident_bytes
    is_warned = "does not fit the quota" in page(recorded(evidence), is_brief=True)
    assert is_warned == (uptime_s <= 60)


def test_report_explains_why_revisions_outlive_the_advised_retention():
    evidence = limited(writes(125, MIB, live=135, db=126, uptime_s=5), 400)
    text = " ".join(page(evidence, is_brief=True).split())
    assert "2.0 h (the retention of 60 min plus one compaction interval)" in text
    assert "fit the quota" not in text


def test_predicted_memory_limit_is_not_lowered_by_idle_time():
    def predicted_bytes(uptime_s):
        evidence = writes(2000, 100 << 10, live=215, db=200, uptime_s=uptime_s)
        diagnosis = miniet.diagnose(with_default_flags(evidence))
        return diagnosis.limit_after_remedies.limit_bytes

    assert predicted_bytes(10**6) > DEFRAGMENTATION_MIB * MIB


@pytest.mark.parametrize("effect", ["restarts", "defragments"])
def test_advice_gets_a_precondition_based_on_its_declared_effect_not_its_wording(
    effect,
):
    finding = miniet.diagnose(long_wal()).findings[0]
    steps = by_hand("Restart the server; defragment."), by_hand("Go.", **{effect: True})
    found = with_precondition([replace(finding, steps=[s]) for s in steps], "First.")
    assert [each.steps[0].precondition for each in found] == ["", "First."]


COMMAND = ["etcd", "--data-dir=/var/etcd/data", "--wal-dir=/wal"]
CONTAINER = {"name": "etcd", "image": "etcd:v3.6.14", "command": COMMAND}
SPEC = {
    "containers": [CONTAINER | {"volumeMounts": [{"name": "v", "mountPath": "PATH"}]}],
    "volumes": [{"name": "v", "emptyDir": {"medium": "Memory"}}],
}
DESCRIBED = f"""\
Name: etcd-0
Containers:
  etcd:
    Image: etcd:v3.6.14
    Command:
      {" ".join(COMMAND)}
    Mounts:
      PATH from v (rw)
Volumes:
  v:
    Type:       EmptyDir
    Medium:     Memory
"""
MOUNT = {"type": "tmpfs", "target": "PATH"}
DEPLOYMENTS = {
    "pod": {"kind": "Pod", "spec": SPEC},
    "stateful-set": {"kind": "StatefulSet", "spec": {"template": {"spec": SPEC}}},
    "host-path": {
        "kind": "Pod",
        "spec": SPEC | {"volumes": [{"name": "v", "hostPath": {"path": "/dev/shm/e"}}]},
    },
    "compose-named": {
        "services": {"db": CONTAINER | {"volumes": ["ram:PATH"]}},
        "volumes": {"ram": {"driver_opts": {"type": "tmpfs"}}},
    },
    "run-bind": f"docker run -v /dev/shm:PATH etcd {' '.join(COMMAND)}",
    "described": DESCRIBED,
    "compose": f"services:\n db:\n  image: etcd\n  command: {COMMAND}\n  tmpfs: PATH",
    "compose-volume": {"services": {"db": CONTAINER | {"volumes": [MOUNT]}}},
    "inspect": [
        {"Path": "etcd", "Args": COMMAND[1:], "HostConfig": {"Tmpfs": {"PATH": ""}}}
    ],
    "run": f"docker run --tmpfs PATH:size=1g etcd {' '.join(COMMAND)}",
    "run-mount": f"docker run --mount type=tmpfs,dst=PATH etcd {' '.join(COMMAND)}",
}


@pytest.mark.parametrize("form", DEPLOYMENTS)
@pytest.mark.parametrize(
    ("path", "is_in_memory"), [("/var/etcd/", True), ("/wal", True), ("/var/e", False)]
)
def test_advice_takes_a_backup_before_restarting_on_a_memory_backed_volume(
    form, path, is_in_memory
):
    file = DEPLOYMENTS[form]
    text = (file if isinstance(file, str) else json.dumps(file)).replace("PATH", path)
    report = page(replace(long_wal(), configuration=read(text).configuration))
    before_restart = report.partition("--snapshot-count=")[0]
    assert ("a new container or pod loses" in before_restart) == is_in_memory
