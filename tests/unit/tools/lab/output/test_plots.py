import sys
from dataclasses import replace
from pathlib import Path

import pytest
from matplotlib.text import Text

from miniet.diagnosis.pages.ledger import split_capture
from miniet.memory.counts import Counts
from miniet.memory.parts import Part
from miniet.memory.process import ProcessMemory
from miniet.report import plot
from miniet.report.chart import Chart, Series
from miniet.report.palette import PARTS
from miniet.tools.lab.output.moments import component_growth, points_of
from miniet.tools.lab.run import Variant
from tests.support.lab_pages import run_drawings, save_plots
from tests.support.report_records import MIB, START_S, capture, real_run, run, traced

PNG = b"\x89PNG\r\n\x1a\n"


@pytest.mark.extended
def test_plots_are_saved_as_png_files_1200_pixels_wide(tmp_path: Path) -> None:
    paths = save_plots(run(), tmp_path)
    assert [path.name for path in paths] == [
        "resident.png",
        "prediction.png",
        "growth.png",
    ]
    for path in paths:
        head = path.read_bytes()[:24]
        assert head[:8] == PNG
        assert int.from_bytes(head[16:20], "big") == 1200


def test_plot_names_its_stages_and_its_units() -> None:
    resident, prediction, growth = _texts(real_run())
    assert {"started", "loaded"} <= resident
    assert "time, s" in resident
    assert "etcd, measured" in prediction
    assert "growth, MiB" in growth


def test_y_axis_includes_the_peak_rss_of_a_later_experiment_variant() -> None:
    first = run().variants[0]
    *stages, last = first.stages
    process = ProcessMemory(resident_bytes=60_000 * MIB)
    last = replace(last, capture=replace(last.capture, process=process))
    later = replace(first, name="later", stages=(*stages, last))
    idle_mib = stages[0].capture.process.resident_bytes / MIB
    resident = run_drawings(replace(run(), variants=(first, later)))["resident"]
    assert resident.axes[1].get_ylim()[1] >= 60_000 - idle_mib


def test_bar_and_line_charts_of_an_experiment_are_drawn_with_their_values() -> None:
    bars = Chart(
        title="a", categories=["x", "y"], series=[Series("s", [3 * MIB, None])]
    )
    lines = Chart(title="b", unit="entries", series=[Series("t", [0, 900], [0, 5])])
    canvas = run_drawings(replace(run(), charts=[bars, lines]))["lesson"]
    assert [text.get_text() for text in canvas.axes[0].texts] == ["3.0 MiB"]
    assert canvas.axes[1].dataLim.y1 == 900


def _texts(run):
    return [
        {text.get_text() for text in canvas.findobj(Text)}
        for canvas in run_drawings(run).values()
    ]


def test_experiment_without_variants_has_no_plots() -> None:
    assert _texts(replace(run(), variants=())) == []


def test_missing_matplotlib_error_suggests_pip_install(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    with pytest.raises(plot.PlotsMissingError, match="pip install matplotlib"):
        save_plots(run(), tmp_path)


@pytest.mark.parametrize("resident_mib", [10, 100, 1120, 5000])
def test_memory_breakdown_sums_to_rss(resident_mib: int) -> None:
    stage = run().variants[0].stages[1]
    process = replace(stage.capture.process, resident_bytes=resident_mib * MIB)  # type: ignore[type-var]
    stack = split_capture(replace(stage.capture, process=process))
    assert stack.total_bytes == resident_mib * MIB
    assert min(map(stack.size, stack.shares)) >= 0


def test_memory_breakdown_shows_the_freed_go_heap_separately() -> None:
    loaded = real_run().variants[0].stages[1].capture
    freed = split_capture(loaded).size(PARTS[Part.FREED_HEAP])
    assert freed == pytest.approx(1012 * MIB, rel=0.1)


def test_time_series_lists_experiment_stages_and_samples_in_time_order() -> None:
    points = points_of(run().variants[0], split_capture)
    found = [point for point in points if "peak" not in point.note]
    assert [moment.time_s for moment in found[:3]] == [0.0, 1.0, 2.0]
    assert [moment.stage for moment in found if moment.stage] == [
        "started",
        "loaded",
        "compacted",
        "defragmented",
    ]


def test_capture_without_process_data_is_left_out_of_the_time_series() -> None:
    blind = replace(
        capture("", Counts(), ProcessMemory(resident_bytes=1)), process=None
    )
    stage = replace(run().variants[0].stages[0], capture=blind)
    assert points_of(Variant(name="", stages=[stage]), split_capture) == []


def test_growth_comes_from_tracemalloc_if_the_first_and_last_captures_have_it() -> None:
    first, *_, last = run().variants[0].stages
    stages = [
        replace(first, capture=replace(first.capture, traced=traced(log_mib=2))),
        replace(last, capture=replace(last.capture, traced=traced(log_mib=302))),
    ]
    grown = component_growth(Variant(name="", stages=stages))
    assert list(grown.values()) == [300 * MIB]


@pytest.mark.extended
def test_stages_with_identical_timestamps_are_still_plotted(tmp_path: Path) -> None:
    variant = run().variants[0]
    stages = [
        replace(stage, capture=replace(stage.capture, time_s=START_S))
        for stage in variant.stages
    ]
    made = replace(run(), variants=[Variant(name="at once", stages=stages)])
    assert len(save_plots(made, tmp_path)) == 3
