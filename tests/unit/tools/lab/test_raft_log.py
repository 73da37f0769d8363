"""The verdict of `raft-log` follows its figures."""

from collections.abc import Sequence
from dataclasses import replace

from miniet.memory.capture import Capture
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import raft_log
from tests.unit.tools.lab.records import capture, column, live_heap, variant


def held(first: int, last: int, entry_bytes: int = 100, **flags: str) -> Capture:
    """Make the reading of a log from `first` to `last`."""
    entries = last - first + 1
    return capture(
        raft_entry_count=entries,
        raft_payload_bytes=entries * entry_bytes,
        raft_first_index=first,
        raft_last_index=last,
        flags={name.replace("_", "-"): text for name, text in flags.items()},
    )


def life(name: str, captures: Sequence[Capture]) -> Variant:
    return variant(name, {f"{n}": found for n, found in enumerate(captures)})


def test_table_shows_the_maximum_and_minimum_raft_log_length() -> None:
    logs = [held(1, n, snapshot_count="50") for n in (40, 80)]
    logs += [held(61, 90, snapshot_count="50"), held(71, 140, snapshot_count="50")]
    (table,) = raft_log.explain([life("small", logs)]).tables
    assert table.rows[0][:6] == ("small", 50, 5_000, 80, 30, 100)


def test_table_and_chart_include_the_log_lengths_sampled_between_phases() -> None:
    logs = [held(1, 5), held(1, 100), held(52, 101), held(52, 120)]
    first, *between, last = (
        replace(log, time_s=float(n), flags={"snapshot-count": "50"})
        for n, log in enumerate(logs)
    )
    findings = raft_log.explain([replace(life("v", [first, last]), timeline=between)])
    assert findings.tables[0].rows[0][3:5] == (100, 50)
    (line,) = findings.charts[0].series
    assert (line.positions, line.values) == ((0, 95, 96, 115), (5, 100, 50, 69))


def test_log_missing_only_its_first_entry_counts_as_never_truncated():
    for end in (held(1, 20), held(2, 20)):
        findings = raft_log.explain([life("big", [held(1, 10), end])])
        assert column(findings, "kept, measured") == ["all"]


def test_predicted_entry_size_includes_the_header_and_size_class_rounding():
    logs = [life(f"{n}", [held(1, 10_000, entry_bytes=n)]) for n in (150, 16_400)]
    findings = raft_log.explain(logs)
    assert column(findings, "bytes per entry, measured") == [150, 16_400]
    small, large = column(findings, "bytes per entry, predicted")
    # A class of 160 bytes, and 72 of header in an array with spare capacity.
    assert 232 <= small <= 290
    assert 18_504 <= large <= 18_600


def test_table_labels_real_etcds_log_length_as_derived_and_entry_size_as_measured():
    empty = replace(held(1, 0), go=live_heap(4))
    full = replace(held(1, 2_048, entry_bytes=1_000), go=live_heap(8))
    findings = raft_log.explain([life("v", [empty, full])])
    assert column(findings, "peak, derived") == [2_048]
    assert column(findings, "bytes per entry, measured") == [2_048]  # 4 MiB in all


def test_missing_prediction_is_a_dash():
    bare = variant("bare", {"0": held(1, 10)}, predicted=False)
    assert column(raft_log.explain([bare]), "bytes per entry, predicted") == ["-"]


def test_empty_raft_log_has_no_measured_entry_size():
    findings = raft_log.explain([life("empty", [held(1, 0)])])
    assert column(findings, "bytes per entry, measured") == ["not measured"]
