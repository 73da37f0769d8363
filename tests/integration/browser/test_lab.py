"""The report of a lab run, in a real browser."""

from dataclasses import replace

import pytest

import miniet
from miniet.report.chart import Chart, Mark, Series
from tests.support.lab_pages import run_html
from tests.support.report_records import run
from tests.unit.tools.lab.records import capture, process, variant

expect = pytest.importorskip("playwright.sync_api").expect

MARKUP = "<b>bold</b><img src=x onerror=console.log(1)>"


def test_report_shows_the_conclusion_the_peak_and_each_experiment_stage(page, tmp_path):
    with miniet.Server() as server, server.client() as client:
        empty = server.inspect()
        client.put(b"some-key", b"value")
        loaded = server.inspect()
    started = capture(time_s=0.0, process=process(50))
    spiked = variant(
        "v",
        {"started": started, "loaded": capture(time_s=1.0, process=process(85, 350))},
    )
    stages = [
        replace(stage, inspection=inspection)
        for stage, inspection in zip(spiked.stages, (empty, loaded), strict=True)
    ]
    charts = [
        Chart(
            title="Bars", categories=[MARKUP, "b"], series=[Series("s", [2048, None])]
        ),
        Chart(
            title="Lines",
            unit="entries",
            series=[Series(MARKUP, [0, 1000, 500], [0, 1000, 1001])],
            marks=[Mark(500, MARKUP)],
        ),
    ]
    result = replace(run(), variants=[replace(spiked, stages=stages)], charts=charts)
    path = tmp_path / "report.html"
    path.write_text(run_html(result), "utf-8")
    page.goto(path.as_uri())

    expect(page.locator(".bars")).to_have_text(f"{MARKUP}2.0 KiBb")
    expect(page.locator(".line-chart .annotation-text")).to_have_text(MARKUP)
    expect(page.locator(".line-chart")).to_be_in_viewport()
    stack = "byId('chart').data.filter((trace) => trace.stackgroup).map(({y}) => y)"
    assert max(map(sum, zip(*page.evaluate(stack), strict=True))) == 350 - 50

    expect(page.locator("#diagram")).to_contain_text("some-key")
    page.locator("#stages").get_by_text("started").click()
    expect(page.locator("#diagram")).not_to_contain_text("some-key")
    expect(page.locator("#totals strong").first).to_have_text("50.0 MiB")

    table = page.locator("#folds table").first
    expect(table).to_be_hidden()
    page.locator("summary", has_text="Results").click()
    expect(table).to_be_visible()
    page.set_viewport_size({"width": 360, "height": 700})
    page.wait_for_function("() => document.documentElement.scrollWidth <= innerWidth")
