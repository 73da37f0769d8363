"""The verdict of `case-study` follows its figures."""

from dataclasses import replace
from typing import Any

import pytest

from miniet.report.text import write
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import case_study
from tests.unit.tools.lab.records import (
    MIB,
    capture,
    column,
    live_heap,
    process,
    variant,
)

PUTS = 1000


def log(entries: int, **more: int) -> dict[str, int]:
    """Make the counts of a log whose entries have 1 MiB of data each."""
    return {
        "raft_entry_count": entries,
        "raft_payload_bytes": entries * MIB,
        "raft_first_index": PUTS - entries + 1,
        "raft_last_index": PUTS,
        "put_total": PUTS,
        "put_bytes_total": PUTS * MIB,
        "index_key_count": 1,
        **more,
    }


def study(
    name: str = "default",
    entries: int = PUTS,
    snapshot: int = 0,
    restarted: int | None = None,
    **flags: str,
) -> Variant:
    """Make a variant that ends with so many entries in its log."""
    fields: dict[str, Any] = {
        "flags": {key.replace("_", "-"): text for key, text in flags.items()}
    }
    loaded = log(
        PUTS, index_revision_count=PUTS, backend_size_bytes=1100 * MIB, **fields
    )
    end = log(
        entries,
        index_revision_count=1,
        backend_size_bytes=MIB,
        raft_snapshot_index=snapshot,
        **fields,
    )
    stages = {
        "started": capture(**fields),
        "loaded": capture(**loaded),
        "compacted": capture(**{**end, "backend_size_bytes": 1100 * MIB}),
        "defragmented": capture(**end),
    }
    if restarted is not None:
        stages["restarted"] = capture(**log(restarted))
    return variant(name, stages)


def verdict(*variants: Variant) -> str:
    return "\n".join(case_study.explain(variants).verdict)


def test_verdict_blames_a_full_raft_log_and_reports_its_size() -> None:
    text = verdict(study())
    assert "The raft log is the cause" in text
    assert "the backend is 1.0 MiB" in text
    assert "1,000 entries (1000.0 MiB)" in text


def test_verdict_does_not_blame_a_nearly_empty_raft_log() -> None:
    text = verdict(study(entries=10))
    assert "The raft log is not the cause" in text
    assert "is the cause" not in text


@pytest.mark.parametrize(
    ("flags", "count", "catchup"),
    [
        ({}, "100,001", "5,000"),
        ({"snapshot_count": "777", "snapshot_catchup_entries": "33"}, "778", "33"),
        ({"experimental_snapshot_catchup_entries": "44"}, "100,001", "44"),
    ],
)
def test_verdict_uses_the_effective_snapshot_flags(
    flags: dict[str, Any], count: str, catchup: str
) -> None:
    text = verdict(study(**flags))
    assert f"truncates the log every {count} entries" in text
    assert f"the last {catchup} entries for slow followers" in text


def test_predicted_rss_of_an_idle_etcd_shrinks_unless_it_uses_go_1_12() -> None:
    tables = {table.title: table for table in case_study.explain([study()]).tables}
    table = tables["Predicted RSS of an idle etcd after defragmentation"]
    first, *_, last = table.rows
    assert list(table.columns[1:]) == ["etcd 3.4.23, MiB", "etcd 3.4.9, MiB"]
    assert float(last[1]) < 0.75 * float(first[1])
    assert float(last[2]) >= 0.95 * float(first[2])


def test_summary_is_short_and_compares_the_stages():
    few = study("few", 100, snapshot_count="100", snapshot_catchup_entries="100")
    text = write(case_study.summary([study(restarted=PUTS), few]))
    assert len(text.splitlines()) <= 26
    assert max(map(len, text.splitlines())) <= 80
    log, backend = (
        [line.count("#") for line in chart.splitlines()[1:6]]
        for chart in text.split("Size of the ")[1:]
    )
    assert log == [24, 24, 24, 24, 2]
    assert backend == [24, 24, 0, 0, 0]


def test_required_memory_depends_on_the_scale_of_the_experiment() -> None:
    assert case_study.need(1.0).memory_bytes < 4 << 30
    assert case_study.need(0.1).memory_bytes < case_study.need(1.0).memory_bytes / 3


def test_table_has_a_row_for_each_follower() -> None:
    members = [
        replace(study(f"default, {name}"), member=name)
        for name in ("infra2", "infra1", "infra3")
    ]
    findings = case_study.explain(members)
    assert column(findings, "stage")[-2:] == ["follower infra1", "follower infra3"]
    assert set(column(findings, "raft log, measured")) == {1000}


def changed(**fields):
    stages = {each.name: replace(each.capture, **fields) for each in study().stages}
    return variant("default", stages)


def test_table_has_a_row_for_each_phase_and_each_alternative_configuration():
    variants = [
        study(restarted=PUTS),
        study("often", snapshot=501),
        study("few", 100, snapshot_catchup_entries="100"),
    ]
    (table, _) = case_study.explain(variants).tables
    assert [row[:3] for row in table.rows] == [
        ("loaded", 1000, 1100),
        ("compacted", 1000, 1100),
        ("defragmented", 1000, 1),
        ("restarted", 1000, 0),
        ("often", 1000, 1),
        ("the fix, with 100 entries", 100, 1),
    ]


def test_table_labels_real_etcds_rss_as_measured_and_its_raft_log_size_as_derived():
    findings = case_study.explain([changed(go=live_heap(1500), process=process(2025))])
    assert column(findings, "etcd RSS, measured")[-1] == 2025
    assert column(findings, "etcd RSS, predicted")[-1] == pytest.approx(2025, rel=0.2)
    assert column(findings, "raft log, derived")[-1] == 1000
    assert "(1000.0 MiB, derived)" in findings.verdict[0]


@pytest.mark.parametrize(("go", "shrinks"), [("1.13.11", False), ("1.19.8", True)])
def test_predicted_rss_of_an_idle_etcd_depends_on_the_go_version_of_its_binary(
    go, shrinks
):
    etcd = changed(profile="3.4.9", go=replace(live_heap(1500), version=go))
    (_, first), *_, (_, last) = case_study.explain([etcd]).tables[1].rows
    assert (last < 0.75 * first) == shrinks


@pytest.mark.parametrize(("release", "most"), [("3.4", "100 GiB"), ("3.6", "5 GiB")])
def test_predicted_maximum_log_size_depends_on_the_release(release, most):
    note = case_study.explain([changed(profile=release)]).tables[0].note
    assert f"can keep about {most} of such values (predicted)" in note


@pytest.mark.parametrize("used", ["2", "100", "300"])
def test_advised_flags_do_not_depend_on_the_scale_of_the_experiment(used):
    few = study("few", 100, snapshot_count=used, snapshot_catchup_entries=used)
    text = " ".join(write(case_study.summary([study(), few])).split())
    assert "Fix: --snapshot-count=100 --snapshot-catchup-entries=100." in text
    assert (f"this run set the two flags to {used}." in text) == (used != "100")
