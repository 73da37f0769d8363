"""The explorer's URL, buttons and messages never lose or misstate the user's work."""

import re

import pytest

from miniet.client import EtcdClient
from miniet.tools.explore.lessons import LESSONS
from miniet.tools.explore.server import ExploreServer
from tests.conformance.lessons.replay import untraced_explorer
from tests.integration.browser.explorer_page import DESKTOP, ExplorerPage

expect = pytest.importorskip("playwright.sync_api").expect
pytestmark = pytest.mark.extended

WHOLE_ROWS = """() => {
  const past = document.getElementById("past");
  const top = past.querySelector("th").getBoundingClientRect().bottom - 1;
  const bottom = Math.min(innerHeight, past.getBoundingClientRect().bottom);
  return [...document.getElementById("history").rows]
    .map((row) => row.getBoundingClientRect())
    .filter((box) => box.bottom > top + 2 && box.top < bottom)
    .map((box) => box.top >= top && box.bottom <= bottom);
}"""
CUT_LABELS = """(graph) => {
  const legend = graph.querySelector(".keys").getBoundingClientRect();
  const isCut = (label) =>
    label.scrollHeight > label.clientHeight + 2 ||
    label.getBoundingClientRect().bottom > legend.top + 1;
  const labels = [...graph.querySelectorAll(".column span")];
  return labels.filter(isCut).map((label) => label.textContent);
}"""


@pytest.fixture(scope="module")
def server():
    with untraced_explorer("3.6") as explorer, ExploreServer(explorer) as server:
        yield server


@pytest.fixture
def explorer(server, tab):
    """The first lesson on a new server. Requests may fail, but scripts may not."""
    server.explorer.act({"action": "reset"})
    server.explorer.act({"action": "lesson", "lesson": "raft-log"})
    errors = []

    def note(error):
        errors.append(error)

    tab.on("pageerror", note)
    tab.set_viewport_size(DESKTOP)
    yield ExplorerPage(tab, server.url)
    tab.remove_listener("pageerror", note)
    assert errors == []


def has_own_key(server):
    return server.explorer.sandbox.client.get("mine") is not None


def expect_place(explorer, place):
    expect(explorer.page).to_have_url(re.compile(f"#{re.escape(place)}$"))


def open_in_new_page(explorer, url):
    explorer.page.goto("about:blank")
    explorer.page.goto(url)


# ---- the user's own changes

ROUTES = {
    "browser's Back": lambda page, _: page.page.evaluate("history.go(-3)"),
    "lesson's URL": lambda page, url: page.page.goto(f"{url}#backend/1"),
    "later step's URL": lambda page, url: page.page.goto(f"{url}#index/2"),
    "new page": lambda page, url: open_in_new_page(page, f"{url}#backend/1"),
    "lesson's button": lambda page, _: page.begin("Backend"),
    "Start the lesson": lambda page, _: page.next(),
}


@pytest.mark.parametrize("route", ROUTES)
def test_own_keys_are_erased_only_after_confirmation(server, explorer, route):
    for is_accepted in (False, True):
        server.explorer.act({"action": "reset"})
        explorer.begin("Raft log")
        explorer.play("keyIndex")
        explorer.press("Put", key="mine", size=1)
        with explorer.answering(is_accepted):
            ROUTES[route](explorer, server.url)
        assert has_own_key(server) != is_accepted
        assert explorer.page.url.endswith("#experiment") != is_accepted
        assert explorer.find("index", "[title=mine]").is_visible() != is_accepted


def test_write_by_another_client_is_not_erased_without_confirmation(server, explorer):
    with EtcdClient(explorer.endpoint) as client:
        client.put("mine", "1")
    with explorer.answering(False):
        explorer.begin("keyIndex")
    assert has_own_key(server)
    expect_place(explorer, "experiment")


def test_earlier_step_keeps_own_keys_and_links_to_them(server, explorer):
    explorer.toggle_free_play()
    explorer.press("Put", key="mine", size=1)
    explorer.page.go_back()
    expect(explorer.page.locator("h1")).to_contain_text("Why does compaction")
    with explorer.answering(False):
        explorer.next()
    expect_place(explorer, "free/raft-log")
    explorer.page.get_by_role("link", name="the newest one").click()
    expect(explorer.find("index", "[title=mine]")).to_be_visible()


def test_page_does_not_ask_if_there_is_nothing_to_lose_or_on_reset(server, explorer):
    """Playwright dismisses any question, which would leave the lesson unchanged."""
    explorer.next()
    explorer.toggle_free_play()
    explorer.press("Range")
    explorer.press("Watch")
    explorer.press("Put", size="too large")
    explorer.play("keyIndex")
    expect_place(explorer, "free/index")
    explorer.press("Put", key="mine", size=1)
    explorer.press("Reset")
    assert not has_own_key(server)
    explorer.begin("Backend")
    expect_place(explorer, "backend")


# ---- the mode


def test_reload_back_and_forward_restore_free_play(explorer):
    page, actions = explorer.page, explorer.page.locator("#actions")
    explorer.next()
    explorer.toggle_free_play()
    explorer.press("Watch")
    page.reload()
    expect(actions).to_be_visible()
    expect(page.get_by_role("button", name="Stall")).to_be_visible()
    page.go_back()
    expect(actions).to_be_hidden()
    page.go_forward()
    explorer.press("Put", key="mine", size=1)
    page.reload()
    expect(actions).to_be_visible()
    expect(explorer.find("index", "[title=mine]")).to_be_visible()


def test_free_play_shows_the_diagram_at_steps_with_a_simulated_load(explorer):
    page = explorer.page
    explorer.next(5)
    explorer.toggle_free_play()
    for step in range(6, 10):
        explorer.next()
        expect(page.locator("#projection")).to_be_visible()
        explorer.toggle_free_play()
        expect(page.locator("#actions")).to_be_in_viewport()
        expect(page.locator("#diagram")).to_be_in_viewport()
        expect(page.locator("#next")).to_have_text(f"Resume “Raft log” at step {step}")
        page.locator("#next").click()
        expect_place(explorer, f"raft-log/{step}")


def test_sliders_follow_the_url(server, explorer):
    page, command = explorer.page, explorer.page.locator("#settings pre")
    page.goto(f"{server.url}#settings?catch_up=100")
    explorer.slide("GOGC", "Home")
    expect(command).to_contain_text("GOGC=25 etcd --snapshot-count")
    page.goto(f"{server.url}#settings")
    expect(command).to_have_text("GOGC=100 etcd")
    expect(page.get_by_role("slider", name="GOGC")).to_have_value("3")
    expect_place(explorer, "settings")
    page.go_back()
    expect(command).to_contain_text("GOGC=25 etcd --snapshot-count")


def test_sliders_keep_their_settings_while_they_are_hidden(server, explorer):
    explorer.page.goto(f"{server.url}#raft-log/9")
    explorer.slide("GOGC", "Home")
    expect_place(explorer, "raft-log/9?gogc=25")
    explorer.click(explorer.page.locator("#back"))
    explorer.next()
    expect(explorer.page.locator("#settings pre")).to_have_text("GOGC=25 etcd")


def test_no_position_of_the_compaction_slider_prints_a_retention(server, explorer):
    explorer.page.goto(f"{server.url}#settings")
    for seconds in (30, 10, 5, 2, 1):
        explorer.slide("compaction", "ArrowRight")
        expect_place(explorer, f"settings?retention_s={seconds}s")
        assert explorer.page.locator("#settings pre").text_content() == "GOGC=100 etcd"


# ---- double-clicks


def double_click_slowly(explorer, selector):
    """Let the server respond between the two clicks."""
    mouse = explorer.page.mouse
    explorer.page.locator(selector).hover()
    for count in (1, 2):
        mouse.down(click_count=count)
        mouse.up(click_count=count)
        explorer.page.evaluate("lastRequest")


def test_double_click_moves_one_step(explorer):
    explorer.begin("keyIndex")
    for button, place in [("#next", "index/1"), ("#back", "index")]:
        double_click_slowly(explorer, button)
        assert explorer.page.url.endswith(f"#{place}")
    explorer.click(explorer.page.locator("#next"))
    explorer.page.locator("#next").dblclick()
    explorer.page.evaluate("lastRequest")
    for _ in range(3):
        explorer.page.keyboard.press("Enter")
        explorer.page.evaluate("lastRequest")
    for button, place in [
        ("#back", "index/4"),
        ("#next", "index/5"),
        ("#next", "backend"),
        ("#everything", "free/backend"),
    ]:
        double_click_slowly(explorer, button)
        assert explorer.page.url.endswith(f"#{place}")


# ---- messages and labels


def test_history_counts_the_puts_stored_before_the_quota(server, explorer):
    explorer.toggle_free_play()
    for _ in range(5):
        explorer.press("Put", size="1MiB", count=14)
    stored = server.explorer.sandbox.client.status().header.revision - 1 - 4 * 14
    assert 0 < stored < 14
    summary = f"stored {stored} of 14 puts of foo"
    expect(explorer.page.locator("#history tr").last).to_contain_text(summary)
    expect(explorer.page.get_by_role("alert")).to_contain_text(f"Error: {summary}; the")
    expect(explorer.page.locator("#history")).not_to_contain_text("rejected")


def test_stopped_banner_disappears_when_the_server_responds_again(server, explorer):
    page = explorer.page
    page.goto(f"{server.url}#settings")
    with page.route("**/*", lambda route: route.abort()):
        expect(page.get_by_role("alert")).to_contain_text("has stopped")
        explorer.slide("GOGC", "Home")
    expect(page.get_by_role("alert")).to_be_hidden()
    expect(page.locator("#settings pre")).to_have_text("GOGC=25 etcd")


def test_messages_about_too_many_keys_have_the_right_numbers(explorer):
    explorer.toggle_free_play()
    explorer.press("Put", prefix=True, size="1MiB", count=500)
    expect(explorer.page.get_by_role("alert")).to_contain_text("use 1 to 16 ")
    explorer.press("Put", size=1, count=17)
    assert explorer.texts("index", ".histories > .omitted") == ["1 more key"]


def test_page_spells_canceled_as_etcd_does(server):
    assert not re.search("cancell(ed|ing)", server.page)


def test_endpoint_status_is_labeled_as_that_of_a_real_etcd(explorer):
    explorer.play("Followers")
    labels = explorer.page.get_by_text("endpoint status").all_inner_texts()
    assert len(labels) == 4
    assert all(each.startswith("real etcd") for each in labels)


def test_history_shows_several_whole_rows_on_a_laptop(explorer):
    def check(least):
        rows = explorer.page.evaluate(WHOLE_ROWS)
        assert len(rows) >= least
        assert all(rows)

    explorer.play("Backend")
    explorer.next(2)
    for _ in LESSONS["backend"].steps[2:]:
        explorer.next()
        check(2)
    for _ in range(5):
        explorer.press("Put", size=1)
    check(6)


@pytest.mark.parametrize(("lesson", "step"), [("watchers", 7), ("crash", 11)])
def test_labels_of_the_actions_in_the_large_graph_are_whole(explorer, lesson, step):
    explorer.act("open", {"lesson": lesson, "step": step})
    assert explorer.page.locator("#projection").evaluate(CUT_LABELS) == []
