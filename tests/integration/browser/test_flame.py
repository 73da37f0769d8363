"""Flame graphs show where traced memory was allocated and freed."""

import re
from dataclasses import replace
from itertools import combinations

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.memory.components import Component
from miniet.memory.traced import Line

expect = pytest.importorskip("playwright.sync_api").expect
pytest.importorskip("plotly")


def bar(page, text):
    return page.locator("#flame .slice", has_text=text).first


def share(page, text):
    """Return the width of a bar, as a part of the graph's."""
    width = bar(page, text).locator("path").bounding_box()["width"]
    return width / page.locator("#flame").bounding_box()["width"]


def test_flame_graph_shows_memory_at_the_peak_and_an_estimate_of_freed_memory(
    page, tmp_path
):
    with miniet.Server() as etcd:
        client = etcd.client()
        etcd.load({f"/large/{n}": bytes(500_000) for n in range(20)})
        etcd.load({f"/small/{n}": "" for n in range(1000)})
        client.delete("/small/", prefix=True)
        with etcd.trace_memory() as trace:
            client.range("/large/", prefix=True)
            client.compact(client.put("last"))
    trace.save_report(tmp_path / "trace.html")
    page.goto((tmp_path / "trace.html").as_uri())
    held = trace.peak_by_component[Component.SERVER] / trace.peak_bytes
    assert share(page, "connections, requests") == pytest.approx(held, abs=0.02)
    expect(bar(page, "response.write")).to_be_visible()
    expect(bar(page, "response.write")).to_contain_text(re.compile(r"^\w+:\d+"))
    page.get_by_role("button", name="Net decrease").click()
    assert share(page, "older than the trace, estimated") > 0.9


def test_trace_report_opens_with_a_chart_that_zooms(page, tmp_path):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.load({f"/app/{n}": bytes(500_000) for n in range(10)})
        trace.mark("<b>loaded</b>")
        etcd.compact()
    trace.save_report(tmp_path / "trace.html")
    page.set_viewport_size({"width": 1280, "height": 720})
    page.goto((tmp_path / "trace.html").as_uri())
    expect(page.locator("#chart")).to_be_in_viewport(ratio=0.8)
    expect(page.locator("#chart")).to_contain_text("new keys in /app/*+10")
    expect(page.locator("#track-notes table")).to_contain_text("/app/*")
    summary = str(trace).rpartition("\n\n")[2]
    expect(page.locator("#track-notes")).to_contain_text(summary, use_inner_text=True)
    expect(page.get_by_text("<b>loaded</b>").first).to_be_visible()
    expect(page.get_by_text("compaction").first).to_be_visible()
    page.locator("#chart").scroll_into_view_if_needed()
    chart = page.locator("#chart").bounding_box()
    assert chart["y"] < page.locator("#flame").bounding_box()["y"]
    log = page.evaluate("byId('chart').data.find(({name}) => name == 'raft log').y")
    assert max(log) == pytest.approx(5e6 / 2**20, rel=0.05)

    span = "byId('chart').layout.xaxis.range[1] - byId('chart').layout.xaxis.range[0]"
    whole_s, y = page.evaluate(span), chart["y"] + chart["height"] / 3
    page.mouse.move(chart["x"] + 0.4 * chart["width"], y)
    page.mouse.down()
    page.mouse.move(chart["x"] + 0.6 * chart["width"], y, steps=5)
    page.mouse.up()
    page.wait_for_function(f"() => {span} < {whole_s / 2}")


@pytest.mark.parametrize("width", [1280, 390])
def test_each_key_prefix_has_a_chart_line_with_an_escaped_label(page, tmp_path, width):
    counts = {"/<b>x</b>&amp;%{y}<br>/": 6, "/registry" + "/long" * 10 + "/": 60}
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for prefix, count in counts.items():
            etcd.load({f"{prefix}{n}": "" for n in range(count)})
    trace.save_report(tmp_path / "trace.html")
    page.set_viewport_size({"width": width, "height": 720})
    page.goto((tmp_path / "trace.html").as_uri())
    for prefix in counts:
        label = page.locator("#chart .annotation-text", has_text=f"in {prefix}*")
        box = label.bounding_box()
        assert box["x"] + box["width"] <= width
        if width > 1000:
            expect(label).to_be_in_viewport()
    lines = page.evaluate("byId('chart').data.filter(({fill}) => fill == 'tonexty')")
    assert [line["customdata"][-1] for line in lines] == [66, 60, 6]
    assert len({line["y"][0] - line["y"][-1] for line in lines}) == 1  # own scales
    summary, totals = (page.locator(each) for each in ("#track-notes", "#totals"))
    assert summary.bounding_box()["y"] < totals.bounding_box()["y"]


@pytest.mark.parametrize("width", [1280, 390])
def test_labels_beside_the_chart_show_each_components_final_size(page, tmp_path, width):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for _ in range(10):
            etcd.client().put("key", bytes(2**20))
        etcd.compact()
        etcd.client().defragment()
    trace.save_report(tmp_path / "trace.html")
    page.set_viewport_size({"width": width, "height": 800})
    page.goto((tmp_path / "trace.html").as_uri())
    lists = page.locator("#chart .annotation-text", has_text="■")
    expect(lists).to_contain_text(["10.0 MiB", re.compile(r" 1\.\d MiB")])
    heap, backend = lists.all_text_contents()
    if width > 1000:
        assert re.search("At the end■ raft log 10.0 MiB(■|$)", heap)
        assert re.search(r"size 1\.\d MiB\s+defragmentation freed 9", backend)
        assert re.search(r"in use 1\.\d MiB\s+compaction freed 9", backend)
    chart = page.locator("#chart").bounding_box()
    for box in (each.bounding_box() for each in lists.all()):
        assert box["x"] + box["width"] <= chart["x"] + chart["width"]


def test_zoom_reveals_crowded_labels_and_selecting_a_component_rescales_the_chart(
    page, tmp_path
):
    with miniet.Server(process=True) as etcd, etcd.trace_memory() as trace:
        for n in range(40):
            size = 1_000_000 if n == 23 else 10
            etcd.client().put("key", bytes(size), lease=etcd.client().lease(600))
            trace.mark(f"the end of stage number {n}")
            if n == 30:
                etcd.client().revoke_all(etcd.client().leases()[:2])
    trace.save_report(tmp_path / "trace.html")
    page.goto((tmp_path / "trace.html").as_uri())
    labels = page.locator("#chart .annotation-text")
    expect(labels.get_by_text("number 23")).to_be_visible()
    boxes = [label.bounding_box() for label in labels.all()]
    for a, b in combinations(sorted(boxes, key=lambda box: box["x"]), 2):
        assert a["x"] + a["width"] <= b["x"] or abs(a["y"] - b["y"]) >= a["height"]

    shown = ["", *labels.all_text_contents()]
    marks = zip(trace.timeline["mark"], trace.timeline["time_s"], strict=True)
    hidden, time_s = next(mark for mark in marks if mark[0] not in shown)
    zoom = {"xaxis.range": [time_s - 0.005, time_s + 0.005]}
    page.evaluate("zoom => { Plotly.relayout('chart', zoom) }", zoom)
    expect(labels.get_by_text(hidden, exact=True)).to_be_visible()

    page.evaluate("() => { Plotly.relayout('chart', {'xaxis.autorange': true}) }")
    page.get_by_role("row", name="leases").get_by_role("button").click()
    expect(labels.first).to_have_text("lease revocation x2")
    top_kib = page.evaluate("byId('chart').layout.yaxis.range[1]")
    assert top_kib * 1024 == pytest.approx(max(trace.timeline["leases"]), rel=0.1)


def test_flame_graph_escapes_html_in_source_lines(page, tmp_path):
    source = '<a href="http://127.0.0.1/">x</a> & %{label}'
    lines = {
        Component.RAFT: (Line("miniet/raft/<b>.py", 7, 3000, 1, source),),
        Component.MVCC: (Line("miniet/mvcc/store.py", 8, 1000, 1),),
    }
    with miniet.Server(memory_trace=True) as etcd:
        capture = etcd.capture()
    replace(capture, traced=replace(capture.traced, lines=lines)).save(tmp_path / "a")
    words = ["memory", str(tmp_path / "a"), "--html", str(tmp_path / "a.html")]
    assert CliRunner().invoke(main, words).exit_code == 0
    page.goto((tmp_path / "a.html").as_uri())
    expect(bar(page, "line 7")).to_contain_text(source)
    assert share(page, "<b>.py") == pytest.approx(0.75, abs=0.01)
    expect(page.locator("#flame a")).to_have_count(0)
