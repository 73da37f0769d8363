"""The charts of every experiment reach the peak that the run measured."""

import json
import re
from functools import cache

import pytest

from miniet.common.units import MIB
from miniet.diagnosis.pages.ledger import split_capture
from miniet.memory.parts import Part
from miniet.report.palette import PARTS
from miniet.tools.lab.figures import stage_of
from miniet.tools.lab.output.moments import points_of
from miniet.tools.lab.run import captures_of
from miniet.tools.lab.scenarios import SCENARIOS
from tests.support.lab_pages import run_drawings, run_html
from tests.support.lab_runs import MINIET, run

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@cache
def experiment(name):
    return run(SCENARIOS[name], MINIET, 0.05)


def peak_bytes(variant):
    """The kernel's highest RSS, without a peak from before the experiment."""
    first, *later = (capture.process for capture in captures_of(variant))
    peaks = {each.peak_resident_bytes for each in later} - {first.peak_resident_bytes}
    return max(*peaks, *(each.resident_bytes for each in (first, *later)))


@pytest.mark.parametrize("name", SCENARIOS)
def test_highest_point_of_each_chart_is_the_measured_peak(name):
    result = experiment(name)
    data = re.search(r'<script id="data".*?>(.*?)</script>', run_html(result))[1]
    tracks = json.loads(data)["tracks"]
    panels = run_drawings(result)["resident"].axes
    for variant, track, panel in zip(result.variants, tracks, panels, strict=True):
        growth = peak_bytes(variant) - captures_of(variant)[0].process.resident_bytes
        stacks = [point["growth"]["parts"].values() for point in track["points"]]
        assert max(sum(part[0] for part in stack) for stack in stacks) == growth
        assert panel.dataLim.y1 == pytest.approx(growth / MIB)


@pytest.mark.parametrize("name", SCENARIOS)
def test_every_experiment_produces_charts_and_a_verdict_of_at_most_70_words(name):
    result = experiment(name)
    assert len(result.verdict[0].split()) <= 70
    assert result.charts
    assert all(chart.highest > 0 for chart in result.charts)
    for stage in (stage for variant in result.variants for stage in variant.stages):
        assert stage.inspection.revision == stage.capture.counts.current_revision


def test_chart_attributes_the_spike_of_an_expensive_range_to_range_responses():
    result = experiment("expensive-range")
    (variant,), (chart,) = result.variants, result.charts
    before = stage_of(variant, "restarted").capture.process.resident_bytes
    assert max(chart.series[0].values) == peak_bytes(variant) - before
    points = points_of(variant, split_capture)
    grown = max(points, key=lambda point: point.stack.total_bytes).growth
    assert max(grown.shares, key=grown.size) is PARTS[Part.RANGES]


def test_charted_raft_log_length_oscillates_between_the_bounds_set_by_the_flags():
    snapshots, _, in_memory = experiment("raft-log").charts[0].series
    for series, period in ((snapshots, 250), (in_memory, 100)):
        assert max(series.values) in (250 + period, 250 + period + 1)
        after_peak = series.values[series.values.index(max(series.values)) :]
        assert min(after_peak) == 250


def test_leader_keeps_its_log_after_sending_a_snapshot():
    result = experiment("slow-follower")
    leader, follower = result.variants[2:4]  # a log of 250 to 351 entries

    def entries(member, stage):
        return stage_of(member, stage).capture.counts.raft_entry_count

    assert entries(leader, "snapshot sent") >= entries(leader, "back again") + 400
    assert entries(follower, "snapshot sent") <= 351
    assert entries(leader, "hold over") <= 351
    assert "the leader stops truncating" in result.verdict[0]


def test_case_study_attributes_entry_payloads_to_the_raft_log_in_every_variant():
    for variant in experiment("case-study").variants:
        # Between stages, writes go on while a sample reads RSS and then the counts.
        for stage in variant.stages:
            payload = stage.capture.counts.raft_payload_bytes
            stack = split_capture(stage.capture)
            assert stack.size(PARTS[Part.RAFT_LOG]) >= 0.9 * payload - MIB
