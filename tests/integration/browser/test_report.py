"""Every kind of HTML report, in a real browser."""

import json
import sys
from dataclasses import replace
from functools import partial
from itertools import pairwise

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.common.units import MIB, size
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.timeline import Event, EventKind, Point, Timeline
from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.merge import merge
from miniet.diagnosis.evidence.model import History, Identity
from miniet.diagnosis.pages.cluster_page import MemberReport
from miniet.diagnosis.pages.html_page import diagnosis_page
from miniet.memory.parts import Entry, Method, Part
from miniet.report.html.writer import write_page
from tests.support.binaries import find_binary
from tests.support.lab_pages import run_html
from tests.support.member_series import Load, simulate
from tests.support.real_etcd import RealEtcd
from tests.support.report_records import run
from tests.support.served import wait_until
from tests.support.view import viewing
from tests.unit.diagnosis.doctor.members import scraped

expect = pytest.importorskip("playwright.sync_api").expect

MARKUP = "<!--<script><img src=x onerror=console.log(1)>$data"
MIDNIGHT_S = 1_704_067_200


@pytest.fixture
def show(page, tmp_path):
    def show(text):
        path = tmp_path / "report.html"
        path.write_text(text, "utf-8")
        page.goto(path.as_uri())

    return show


def total(page):
    return page.locator("#totals strong").first


def sizes(page, table, label):
    return page.locator(f"#{table} tr", has_text=label).locator(".size")


def assert_fits_a_phone(page):
    page.set_viewport_size({"width": 360, "height": 700})
    expect(page.locator("html")).to_have_js_property("scrollWidth", 360)


def killed_member(name):
    """A raft log that grows by 10 MiB a minute, and lists that spike at minute 20."""
    points = []
    for minute in [*range(21), *range(25, 41)]:
        entries = [
            Entry(Part.RAFT_LOG, 10 * minute * MIB, Method.MEASURED, "WAL"),
            Entry(Part.RANGES, 700 * MIB * (minute == 20), Method.ESTIMATED, "traffic"),
            Entry(Part.UNEXPLAINED, 50 * MIB, Method.ESTIMATED, "remainder"),
        ]
        rss = sum(entry.size_bytes for entry in entries)
        ledger = Ledger(entries=entries, resident_bytes=rss, limit_bytes=1000 * MIB)
        points.append(Point(MIDNIGHT_S + 60 * minute, ledger))
    start_s, end_s = points[20].time_s, points[21].time_s
    events = [Event(kind, start_s, f"a {kind}", end_s) for kind in EventKind]
    evidence = replace(scraped(), identity=Identity(name=name))
    timeline = Timeline(points=points, events=events)
    return MemberReport(evidence, replace(miniet.diagnose(evidence), timeline=timeline))


def test_doctor_report_matches_its_json_and_commands_can_be_copied(page, tmp_path):
    source, report = tmp_path / "member.json", tmp_path / "report.html"
    scraped(live=520, wal=480 * MIB, put_bytes=480 * MIB).save(source)
    words = ["doctor", str(source), "--json", "--memory-limit=2Gi", f"--html={report}"]
    result = CliRunner().invoke(main, words)
    assert result.exit_code == 1
    diagnosis = json.loads(result.stdout)
    finding, ledger = diagnosis["findings"][0], diagnosis["ledger"]

    page.goto(report.as_uri())
    expect(page.locator("h1")).to_contain_text(finding["title"])
    expect(total(page)).to_have_text(size(ledger["resident_bytes"]))
    log_bytes = ledger["entries"][0]["size_bytes"]
    expect(sizes(page, "ledger", "raft log")).to_have_text(size(log_bytes))
    bar, log = (
        page.locator(f"#bar {s}").first.bounding_box() for s in (".bar", ".fill")
    )
    assert log["width"] / bar["width"] == pytest.approx(log_bytes / 2**31, abs=0.002)
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    copied = partial(page.evaluate, "navigator.clipboard.readText()")
    wait_until(copied, "the clipboard is written")
    assert copied() == finding["command"]
    assert_fits_a_phone(page)


def test_doctor_report_lets_the_user_select_a_time_and_a_member(page, show):
    name, healthy = f"</script>{MARKUP}", scraped(rss=44)
    members = [killed_member(name), MemberReport(healthy, miniet.diagnose(healthy))]
    show(write_page(diagnosis_page(members)))
    expect(page.locator("#totals")).to_contain_text("2024-01-01 00:20:00950.0 MiB")
    expect(page.locator("#happened")).to_contain_text("a oom-kill")
    pattern = "parts => parts.map(part => getComputedStyle(part).backgroundImage)"
    assert len(set(page.locator("#bar .fill").evaluate_all(pattern))) == 3

    page.get_by_label("Selected moment").press("ArrowLeft")
    expect(sizes(page, "ledger", "raft log")).to_have_text("190.0 MiB")
    plot = page.locator("#chart .nsewdrag").first.bounding_box()
    page.mouse.click(plot["x"] + 0.75 * plot["width"], plot["y"] + 50)
    expect(total(page)).to_have_text("350.0 MiB")
    page.get_by_role("button", name="OOM kill").click()
    expect(sizes(page, "ledger", "range responses")).to_have_text("700.0 MiB")

    page.emulate_media(color_scheme="dark")
    for surface in ("#memory", "#chart .main-svg"):
        expect(page.locator(surface).first).to_have_css(
            "background-color", "rgb(24, 29, 37)"
        )
    assert_fits_a_phone(page)
    expect(page.locator("#tracks button").first).to_have_text(name)
    page.locator("#tracks button").last.click()
    expect(total(page)).to_have_text("44.0 MiB")


def test_time_series_chart_is_readable_on_a_phone(page, show):
    def load(now):
        return Load(watchers=300 + 800_000 * (now > 100), value_bytes=500_000)

    samples = list(simulate(140, 10, load))
    evidence = merge([series.series_part("x", samples, History())])
    page.set_viewport_size({"width": 360, "height": 700})
    show(
        write_page(diagnosis_page([MemberReport(evidence, miniet.diagnose(evidence))]))
    )
    expect(page.get_by_text("RSS was between")).to_have_count(1)
    expect(page.locator("#bar .bar")).not_to_have_css(
        "background-color", "rgba(0, 0, 0, 0)"
    )
    for place in ("#cards", "#shape"):
        expect(page.locator(f"{place} time").first).to_have_css("white-space", "nowrap")
    command = page.locator(".command").first
    whole, text = command.bounding_box(), command.locator("pre").bounding_box()
    assert text["width"] > 0.9 * whole["width"]
    expect(page.locator("#chart .xtick text").nth(1)).to_be_visible()
    centers = page.locator("#chart .xtick text").evaluate_all(
        "all => all.map(e => e.getBoundingClientRect()).map(r => r.x + r.width / 2)"
    )
    assert min(b - a for a, b in pairwise(sorted(centers))) > 65  # labels are 50 wide


@pytest.mark.parametrize("has_plotly", [True, False])
def test_lab_report_shows_each_stage_and_variant(page, show, monkeypatch, has_plotly):
    if not has_plotly:
        monkeypatch.setitem(sys.modules, "plotly.offline", None)
    show(run_html(run()))
    expect(page.locator("#chart")).to_be_visible(visible=has_plotly)
    warning = page.locator("#memory").get_by_text("pip install plotly")
    expect(warning).to_be_visible(visible=not has_plotly)
    page.get_by_role("button", name="compacted").click()
    expect(total(page)).to_have_text("1990.0 MiB")
    # 1000.0 MiB of data, and the entries' overhead.
    expect(sizes(page, "ledger", "raft log")).to_have_text("1000.2 MiB")
    expect(page.locator("#happened")).to_contain_text("Predicted RSS")
    page.get_by_role("button", name="--snapshot-count=20 <&>").click()
    expect(sizes(page, "ledger", "raft log")).to_have_text("20.0 MiB")
    assert_fits_a_phone(page)


@pytest.mark.etcd
@pytest.mark.skipif(not find_binary("etcd", "3.6"), reason="etcd 3.6 is not installed")
def test_view_tracks_a_live_etcd_and_predicts_its_memory(page, tmp_path):
    etcd = RealEtcd(tmp_path / "data", binary=find_binary("etcd", "3.6"))
    with etcd, EtcdClient(etcd.client_url) as client:
        client.put_all((f"/{MARKUP}/{n}".encode(), bytes(999 * n)) for n in range(40))
        with viewing(etcd.client_url, "--interval=1") as url:
            page.goto(url)
            expect(page.locator("#chart")).to_be_visible()  # after a second reading
            expect(page.locator("#details")).to_contain_text(MARKUP)
            etcd.kill()
            expect(page.locator("#problem")).to_contain_text("last reading")
            page.get_by_role("button", name="Pause updates").click()

            # 5,100 entries, each of 1 MiB and a header, in 129 pages of 8 KiB.
            log = sizes(page, "changes", "raft log").last
            page.fill("#value_bytes", "1MiB")
            page.keyboard.press("Enter")
            expect(log).to_have_text("5140.1 MiB")
            page.get_by_role("slider", name="Catch-up entries").press("ArrowLeft")
            expect(log).to_have_text("2116.5 MiB")
            flags = page.locator("#advice pre")
            expect(flags).to_have_text("--snapshot-catchup-entries=2000")
            page.select_option("#release", index=0)
            expect(page.locator("#snapshot_count")).to_have_value("100,000")
            expect(page.locator("#catch_up_count")).to_be_disabled()
            assert_fits_a_phone(page)

            page.fill("#retention_s", "soon")
            page.keyboard.press("Enter")
            expect(page.locator("#rejected")).to_contain_text(
                "'soon' is not a duration"
            )
            page.get_by_role("button", name="Reset").click()
            expect(page.locator("#snapshot_count")).to_have_value("10,000")
            expect(page.locator("#rejected")).to_be_hidden()


@pytest.mark.etcd
def test_live_page_keeps_updating_during_user_interaction(page, tmp_path):
    def assert_updates():
        latest = page.locator("#totals small").first
        expect(latest).not_to_have_text(latest.text_content())
        expect(page.locator("#problem")).to_be_hidden()

    etcd = RealEtcd(tmp_path / "data", binary=find_binary("etcd", "3.6"))
    with etcd, viewing(etcd.client_url, "--interval=1") as url:
        page.goto(url)
        expect(page.locator("#chart")).to_be_visible()
        plot = page.locator("#chart .nsewdrag").first.bounding_box()
        page.mouse.dblclick(plot["x"] + 10, plot["y"] + 50)
        page.focus("#value_bytes")
        page.evaluate("getSelection().selectAllChildren(document.body)")
        assert_updates()
        assert_updates()
        page.get_by_role("button", name="Pause updates").click()
        expect(page.locator("#problem")).to_contain_text("paused")
        expect(page.locator("#ages")).to_contain_text("stale")
        page.get_by_role("button", name="Resume updates").click()
        assert_updates()
        page.goto("about:blank")  # or its next poll fails when the server stops
