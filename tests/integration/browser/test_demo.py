"""Each tab of `miniet demo --html` shows what frees its structure."""

import pytest
from click.testing import CliRunner

from miniet.cli import demo
from miniet.tools.demo.screens import SCREENS

expect = pytest.importorskip("playwright.sync_api").expect
pytest.importorskip("plotly")

pytestmark = pytest.mark.timeout(300)

# Each tab's curve, a step that frees none of it, and the next step, which frees most.
LESSONS = {
    "raft log": ("raft log", "3. Compact", "4. Put"),
    "backend": ("backend size", "4. Compact", "5. Defragment"),
    "keyIndex": ("keyIndex", "4. Put", "5. Compact"),
    "lease heap": ("leases", "3. Revoke", "4. After"),
    "watchers": ("watchers", "4. Compact", "5. Read"),
    "range": ("connections, requests", "4. Delete", "5. Read"),
}


def drawn_during(page, name, step):
    """Return a curve's values from the mark of a step to the next mark."""
    chart = page.locator("#chart")
    expect(chart).to_contain_text(step)
    curves = chart.evaluate("c => c.data.map(({name, x, y}) => [name, x, y])")
    times, sizes = next(curve[1:] for curve in curves if curve[0] == name)
    notes = chart.evaluate("c => c.layout.annotations.filter(({xref}) => !xref)")
    begin = next(note["x"] for note in notes if note["text"].startswith(step))
    end = min((note["x"] for note in notes if note["x"] > begin), default=times[-1])
    assert end - begin > times[-1] / 40, "too narrow to see"
    return [n for at, n in zip(times, sizes, strict=True) if begin <= at <= end]


def test_each_tab_shows_its_conclusion_and_a_curve_that_falls_when_memory_is_freed(
    page, tmp_path
):
    path = tmp_path / "demo.html"
    done = CliRunner().invoke(demo.command, ["--scale=0.02", f"--html={path}"])
    assert done.exit_code == 0, done.output
    page.set_viewport_size({"width": 1280, "height": 720})
    page.goto(path.as_uri())
    lesson, notes = page.locator("#track-lesson"), page.locator("#track-notes")
    expect(lesson).to_contain_text("The raft log is the cause.")
    expect(notes).to_contain_text("Fix: --snapshot-count=100")
    expect(page.locator("main")).not_to_contain_text(
        "compacted raft log", use_inner_text=True
    )
    expect(page.locator("#chart")).to_be_in_viewport(ratio=0.8)
    expect(page.locator("#flame-choices button")).to_have_count(1)
    for screen in SCREENS.values():
        page.locator("#tracks").get_by_role("button", name=screen.name).click()
        expect(lesson).to_have_text(screen.lesson)
        expect(notes).to_contain_text(screen.note)
        expect(page.locator("#chart")).to_be_in_viewport(ratio=0.8)
        if screen.name == "backend":
            expect(notes.locator("tr", has_text="resident")).to_contain_text("+")
        expect(page.locator("#flames")).to_be_hidden()
        curve, flat_step, freeing_step = LESSONS[screen.name]
        flat = drawn_during(page, curve, flat_step)
        assert min(flat) > 0.97 * flat[0], screen.name
        assert drawn_during(page, curve, freeing_step)[-1] < flat[0] / 2, screen.name
