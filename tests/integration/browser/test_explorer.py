"""The page of `miniet explore`, in a real browser: it shows what its lessons claim."""

import re
import subprocess
from pathlib import Path
from random import Random

import pytest

from miniet.client import EtcdClient
from miniet.pb import rpc_pb2
from miniet.tools.explore.lessons import LESSONS
from miniet.tools.explore.server import ExploreServer
from tests.conformance.lessons.replay import untraced_explorer
from tests.integration.browser.explorer_page import DESKTOP, PHONE, ExplorerPage
from tests.support.binaries import find_binary
from tests.support.served import wait_until
from tests.support.view import viewing

expect = pytest.importorskip("playwright.sync_api").expect
pytestmark = pytest.mark.extended

MARKUP = "<img src=x onerror=console.log(1)>"
PUT = "put foo 1.0 MiB"
PUTS = [f"{PUT} rev {revision}" for revision in range(2, 6)]
RECORDS = ".record:not(.ghost)"
SLIDERS_STEP = [step.focus for step in LESSONS["raft-log"].steps].index("controls") + 1


@pytest.fixture(scope="module")
def server():
    with untraced_explorer("3.6") as explorer, ExploreServer(explorer) as server:
        yield server


@pytest.fixture
def url(server):
    server.explorer.act({"action": "lesson", "lesson": "raft-log", "erase": "yes"})
    return server.url


@pytest.fixture
def command_url():
    """The real command. It traces its server, which triples the CPU time."""
    with viewing(name="explore") as url:
        yield url


@pytest.fixture
def explorer(url, page):
    page.set_viewport_size(DESKTOP)
    return ExplorerPage(page, url)


def check_views(explorer):
    """Go back through a lesson on a phone, then forward on a desktop."""
    explorer.toggle_free_play()
    count = explorer.page.locator("#progress .done").count()
    explorer.back()
    explorer.page.set_viewport_size(PHONE)
    for move in [explorer.next] + [explorer.back] * (count - 1):
        move()
        assert explorer.is_focus_in_view(), heading(explorer)
        assert explorer.fits_width()
    explorer.back()
    explorer.page.set_viewport_size(DESKTOP)
    for _ in range(count):
        assert explorer.fits_height(), heading(explorer)
        explorer.next()
        assert explorer.is_focus_in_view(), heading(explorer)
    assert explorer.fits_height(), heading(explorer)
    explorer.toggle_free_play()


def heading(explorer):
    return explorer.page.locator("h1").inner_text()


def logged_puts(explorer):
    return sum(text.startswith(PUT) for text in explorer.texts("raft_log", ".tile"))


def test_first_lesson_step_shows_two_components_and_free_play_shows_all_seven(explorer):
    def shown(selector):
        return explorer.page.locator(f"{selector} >> visible=true").all_inner_texts()

    explorer.begin("Raft log")
    assert len(explorer.page.inner_text("body").split()) <= 150
    assert shown("h3") == ["Raft log", "Backend"]
    assert shown("input") == shown(".figures") == []
    explorer.toggle_free_play()
    assert (len(shown(".box")), len(shown("input"))) == (7, 7)


def test_raft_log_lesson_shows_why_memory_is_retained(command_url, page):
    page.set_viewport_size(DESKTOP)
    explorer = ExplorerPage(page, command_url)
    explorer.toggle_free_play()
    explorer.next()
    assert explorer.texts("raft_log", ".tile.new") == PUTS
    assert explorer.texts("backend", RECORDS) == [f"{n} foo 1.0 MiB" for n in "2345"]
    assert (explorer.mebibytes("raft_log"), explorer.mebibytes("backend")) == (4, 4)
    explorer.next()
    assert explorer.texts("index", ".ghost") == ["2", "3", "4"]
    assert explorer.texts("backend", RECORDS) == ["5 foo 1.0 MiB"]
    assert explorer.mebibytes("backend") == 4
    explorer.next()
    assert heading(explorer) == "Why is the memory still there?"
    assert (explorer.mebibytes("raft_log"), explorer.mebibytes("backend")) == (4, 1)
    assert logged_puts(explorer) == 4
    expect(explorer.find("raft_log", ".figures")).to_contain_text("traced 4.")
    before = explorer.rss()["total"]
    explorer.next(2)
    assert (logged_puts(explorer), explorer.mebibytes("raft_log")) == (0, 0)
    assert explorer.texts("raft_log", ".delta") == ["\N{MINUS SIGN}4.0 MiB"]
    assert explorer.texts("raft_log", ".entry:has(.ghost) + .entry .position") == [
        "#11"
    ]
    assert explorer.rss()["total"] == pytest.approx(before, abs=2)
    explorer.next()
    rss = explorer.rss()
    assert rss["raft log"] == pytest.approx(1_000, rel=0.01)
    assert round(rss["total"] / rss["Live heap"]) == 2
    assert rss["total"] == pytest.approx(rss["Live heap"] + rss["The rest"], rel=0.05)
    expect(explorer.page.locator("#diagram")).to_be_hidden()
    graph = explorer.page.locator("#projection")
    log, axis = graph.locator("polygon[data-part=raft_log]"), graph.locator(".grid")
    height, labels = log.bounding_box()["height"], axis.all_text_contents()
    zero, one_gib = (each.bounding_box()["y"] for each in axis.all()[:2])
    assert (labels[1], height) == ("1 GiB", pytest.approx(zero - one_gib, rel=0.05))
    layers = graph.locator(".layer").all_inner_texts()
    assert layers == ["raft log", "garbage", "freed heap", "mapped backend"]
    assert heading(explorer) == f"1 GiB of log, {rss['total'] / 1024:.1f} GiB of RSS"
    explorer.next()
    assert 0.75 < (rss["garbage"] + rss["freed heap"]) / rss["Live heap"] < 1
    explorer.next()
    expect(page.locator("#settings")).to_contain_text("--snapshot-catchup-entries=100")
    assert explorer.rss()["total"] < rss["total"] / 3
    assert axis.all_text_contents() == labels
    assert log.bounding_box()["height"] < height / 3
    explorer.next()
    expect(page.get_by_role("slider")).to_have_count(6)
    expect(explorer.page.locator("#next")).to_have_text("Next lesson: keyIndex")
    explorer.toggle_free_play()
    check_views(explorer)


def test_settings_sliders_update_the_simulated_memory_graph(explorer):
    page = explorer.page
    graph, command = page.locator("#projection"), page.locator("#settings pre")
    explorer.play("keyIndex")
    page.get_by_role("button", name="Try settings").click()
    expect(graph).to_contain_text("Simulated")
    expect(graph.locator(".peak")).to_have_text("peak 3.1 GiB")
    explorer.slide("Memory limit", "Home", *["ArrowRight"] * 5)
    expect(graph.locator(".ceiling")).to_have_text("limit 2 GiB")
    expect(graph.get_by_role("status")).to_contain_text("Not killed")
    explorer.slide("GOGC", "ArrowRight")
    expect(graph.get_by_role("status")).to_contain_text("OOM-killed near put")
    dot, line = (graph.locator(each).bounding_box() for each in (".kill", ".ceiling"))
    assert dot["y"] + dot["height"] / 2 == pytest.approx(line["y"], abs=3)
    assert explorer.rss()["mapped backend"] == 0
    axis = graph.locator(".grid").all_text_contents()
    explorer.slide("Catch-up entries", "Home")
    explorer.slide("Client compaction", "End")
    expect(graph.locator(".kill")).to_have_count(0)
    assert graph.locator(".grid").all_text_contents() == axis
    assert command.text_content().splitlines()[0] == (
        "GOGC=150 etcd --snapshot-count=100 --snapshot-catchup-entries=100"
    )
    assert explorer.fits_height()
    page.set_viewport_size(PHONE)
    assert explorer.fits_width()
    page.get_by_role("button", name="Try settings").click()
    expect(page.locator("#diagram")).to_be_visible()


@pytest.mark.parametrize("size", [DESKTOP, PHONE])
def test_plot_keeps_its_position_when_the_verdict_text_changes(explorer, url, size):
    page, offsets = explorer.page, set()
    page.set_viewport_size(size)
    for limit, verdict in {
        "2GiB": "it is close",
        "4GiB": "even by a restart",
        "1GiB": "OOM-killed",
        "none": "reclaimable",
    }.items():
        page.goto("about:blank")
        page.goto(f"{url}#settings?limit_bytes={limit}")
        graph = page.locator("#projection")
        expect(graph.get_by_role("status")).to_contain_text(verdict)
        top, plot = graph.bounding_box()["y"], graph.locator(".plot").bounding_box()
        offsets.add((round(plot["y"] - top), round(plot["height"])))
    assert len(offsets) == 1


@pytest.mark.parametrize("place", ["settings", f"raft-log/{SLIDERS_STEP}"])
def test_slider_positions_are_saved_in_the_url_and_survive_a_reload(
    explorer, url, place
):
    page, link = explorer.page, f"{url}#{place}?catch_up=100&limit_bytes=1GiB"
    page.goto("about:blank")
    page.goto(f"{url}#{place}?puts=unknown&catch_up=100")
    expect(page).to_have_url(f"{url}#{place}?catch_up=100")
    explorer.slide("Memory limit", "Home", *["ArrowRight"] * 4)
    expect(page).to_have_url(link)
    page.reload()
    expect(page.locator(".ceiling")).to_have_text("limit 1 GiB")
    expect(page.locator("#projection .column").last).to_have_text("restart")
    expect(page.locator("#settings pre")).to_contain_text("--snapshot-count=100 ")
    page.locator("#next").click()
    expect(page.locator("#controls")).to_be_hidden()
    assert page.url.endswith("?catch_up=100&limit_bytes=1GiB")
    page.go_back()
    expect(page.locator(".ceiling")).to_be_visible()
    expect(page).to_have_url(link)


@pytest.mark.parametrize(("lesson", "step"), [("raft-log", 4), ("range", 4)])
def test_rss_graph_is_enlarged_in_lesson_steps_that_explain_rss(explorer, lesson, step):
    explorer.act("open", {"lesson": lesson, "step": step})
    plot = explorer.page.locator(".focus .plot").bounding_box()
    assert (plot["width"] > 700, plot["height"] > 200) == (True, True)
    explorer.toggle_free_play()
    assert explorer.rss()["Live heap"] >= explorer.rss()["empty server"] > 4


def test_each_lesson_step_has_its_own_url_so_back_and_forward_buttons_work(
    explorer, url
):
    page = explorer.page

    def check(place, title):
        expect(page.locator("h1")).to_contain_text(title)
        expect(page).to_have_url(f"{url}#{place}")
        page.locator("body[aria-busy=false]").wait_for()

    explorer.begin("Raft log")
    explorer.begin("keyIndex")
    explorer.next(2)
    check("index/2", "A delete adds a tombstone")
    explorer.toggle_free_play()
    explorer.press("Compact")
    page.reload()
    check("experiment", "Your own experiment")
    page.go_back()
    check("free/index/2", "A delete adds a tombstone")
    page.go_forward()
    check("experiment", "Your own experiment")
    with explorer.answering(True):
        for _ in range(5):
            page.go_back()
    check("raft-log", "Why does compaction not free")
    page.go_forward()
    check("index", "What is a generation?")
    page.goto("about:blank")
    page.goto(f"{url}#backend/2")
    check("backend/2", "First, the entry is unstable")


def test_index_lesson_shows_generations(explorer):
    def generations(key):
        return explorer.texts("index", f".history:has([title={key}]) .generation")

    explorer.play("keyIndex")
    explorer.next()
    assert generations("foo") == ["generation 2 4"]
    explorer.next()
    assert generations("foo") == ["closed generation 2 4 ✕ 5"]
    assert explorer.texts("backend", ".new") == ["5 foo tombstone"]
    explorer.next()
    assert generations("foo") == ["closed generation 2 4 ✕ 5", "generation 6"]
    selection = explorer.page.locator(".selection")
    expect(selection).to_contain_text("version 1, create_revision 6")
    explorer.find("backend", "[data-revision='4']").click()
    expect(selection).to_contain_text("version 2, create_revision 2")
    explorer.next()
    assert generations("foo") + generations("bar") == ["generation 6", "generation 3"]
    assert explorer.texts("backend", f"{RECORDS} .subject") == ["3 bar", "6 foo"]
    assert explorer.texts("backend", ".ghost .number") == ["2", "4", "5"]
    explorer.next()
    assert generations("foo") == ["generation 6 7 8 9 10 11"]
    check_views(explorer)


def test_backend_lesson_follows_a_put_into_the_file(explorer):
    def flags():
        return explorer.texts("raft_log", ".flags")[-1]

    def db_mebibytes():
        sizes = explorer.texts("disk", ".bracket:last-child .bytes")
        return [round(float(re.search(r"[\d.]+", each)[0])) for each in sizes]

    explorer.play("Backend")
    explorer.next()
    assert explorer.mebibytes("disk") == 122
    explorer.next()
    assert (explorer.texts("raft_log", ".pending .tile"), flags()) == ([PUT], "")
    expect(explorer.page.get_by_role("button", name="Compact")).to_be_disabled()
    explorer.next()
    assert (explorer.texts("raft_log", ".stored .tile")[-1], flags()) == (PUT, "commit")
    position = explorer.texts("raft_log", ".position")[-1]
    assert explorer.texts("disk", ".written span")[-1] == f"{position} put foo"
    assert explorer.texts("backend", RECORDS) == []
    explorer.next()
    assert flags() == "commit applied"
    assert explorer.texts("backend", ".pending .record") == ["2 foo 1.0 MiB"]
    assert (explorer.mebibytes("backend"), db_mebibytes()) == (0, [16, 0, 0])
    explorer.next()
    assert explorer.texts("backend", ".stored .number") == ["2", "3", "4", "5"]
    expect(explorer.page.locator(".senders")).to_have_count(0)
    explorer.next()
    expect(explorer.find("backend", ".summary")).to_contain_text("in use 3.")
    assert explorer.mebibytes("backend") == 4
    explorer.next()
    listed, reported, in_use = db_mebibytes()
    assert listed == 16 > reported > in_use == 1
    explorer.next()
    assert explorer.mebibytes("backend") == 1
    assert 1 <= explorer.rss()["mapped backend"] <= 2.2
    expect(explorer.find("backend", ".figures")).to_contain_text("2 MiB resident (1")
    explorer.next()
    expect(explorer.find("disk", ".file").nth(2)).to_contain_text(
        re.compile("snap.*KiB")
    )
    explorer.next()
    assert explorer.texts("disk", ".bytes")[0] == "4.0 MiB written of 61.0 MiB"
    assert logged_puts(explorer) == 0
    check_views(explorer)


@pytest.mark.timeout(300)  # it starts five traced servers
def test_lessons_show_traced_memory_and_the_source_line_that_allocated_it(
    command_url, page
):
    def check(text):
        expect(card).to_contain_text(re.compile(text, re.DOTALL), use_inner_text=True)
        assert explorer.fits_height()
        for code in card.locator("code").all():
            assert code.evaluate("each => each.scrollWidth <= each.clientWidth")

    page.set_viewport_size(DESKTOP)
    explorer, card = ExplorerPage(page, command_url), page.locator("#traced")
    log = r"Raft log\s+traced 4\.0\sMiB.*\+4\.0\sMiB\s+miniet/raft/\w+\.py:\d+"
    explorer.next(3)
    check(log)
    explorer.next(3)
    expect(card).to_be_hidden()  # the load of 1,000 puts is only simulated
    explorer.back(2)
    check(log)
    expect(page.locator("#projection .column.shown")).to_have_text("defragment")
    shown = page.locator("#projection .column.shown").bounding_box()
    label = page.locator("#projection .layer").first.bounding_box()
    assert label["x"] >= shown["x"] + shown["width"], "it covers the action"
    expect(page.locator("#projection")).not_to_contain_text("1,000 puts")
    explorer.begin("keyIndex")
    explorer.next()
    check(r"keyIndex\s+traced .*miniet/mvcc/tree_index\.py:\d+")
    explorer.begin("Crash")
    explorer.next(2)
    expect(card).to_be_hidden()  # the member is down
    explorer.next(2)
    check(r"Raft log\s+traced 6\d\.\d\sKiB.*miniet/raft/")
    explorer.toggle_free_play()
    expect(page.get_by_text("The clock is frozen")).to_be_in_viewport()
    explorer.press("Step")
    expect(card.locator("strong")).to_have_count(6)
    page.set_viewport_size(PHONE)
    assert explorer.fits_width()


def test_watcher_lesson_shows_where_events_wait(explorer):
    client = explorer.find("server", ".connection")
    state = explorer.find("watchers", "strong.state")
    queue = explorer.find("watchers", ".slot.full")
    explorer.play("Watchers and leases")
    explorer.next()
    leases = ["a2 expires in 30 s job/b", "a1 expires in 60 s job/a"]
    assert explorer.texts("leases", ".lease") == leases
    expect(client).to_contain_text("2 received")
    explorer.next()
    expect(client).to_contain_text("last DELETE job/b")
    assert explorer.texts("backend", ".new") == ["4 job/b tombstone"]
    assert explorer.texts("leases", ".lease:not(.ghost) .attached") == ["job/a"]
    explorer.next()
    expect(state).to_have_text("synced")
    assert 50 < queue.count() < 70
    assert explorer.mebibytes("watchers") == 1
    expect(explorer.find("server", ".figures")).to_contain_text("encoded ahead")
    explorer.next()
    expect(state).to_have_text("victim")
    expect(queue).to_have_count(128)
    (batch,) = explorer.texts("watchers", ".batch .pill")
    rest = f"only in the backend revisions {int(batch) + 1} to 154"
    assert explorer.texts("watchers", ".behind") == [rest]
    assert explorer.mebibytes("watchers") == 2
    explorer.next()
    assert (explorer.mebibytes("watchers"), explorer.mebibytes("raft_log")) == (2, 0)
    before = explorer.rss()["total"]
    explorer.next()
    expect(client).to_contain_text("13 received")
    assert explorer.mebibytes("watchers") == 34
    loaded = explorer.rss()
    assert loaded["watchers"] == pytest.approx(35, abs=1.5)
    assert loaded["total"] > before + 32
    explorer.next()
    expect(client).to_contain_text("217 received")
    expect(state).to_have_text("synced")
    expect(queue).to_have_count(0)
    assert explorer.rss()["watchers"] < 0.1
    assert explorer.rss()["total"] > 0.9 * loaded["total"]
    check_views(explorer)


def test_compaction_cancels_a_victim_watcher(explorer):
    explorer.play("Raft log")
    # The buffers, the queue and the victim's batch can hold about 200 events.
    for button in ("Watch", "Stall", "Put", "Put"):
        explorer.press(button, size="4KiB", count=200)
    expect(explorer.find("watchers", "strong.state")).to_have_text("victim")
    explorer.press("Compact")
    expect(explorer.find("watchers", ".behind")).to_contain_text("will be canceled")
    explorer.press("Resume")
    expect(explorer.find("server", ".connection")).to_contain_text("canceled")


def test_range_lesson_shows_a_response_for_each_client(explorer):
    explorer.play("Expensive range")
    explorer.next()
    assert len(explorer.texts("backend", RECORDS)) == 16
    assert explorer.mebibytes("backend") == 4
    assert len(explorer.texts("raft_log", ".tile:not(.ghost)")) == 10
    rss = []
    for responses, size in [
        (1, "4.0 MiB"),
        (4, "16.0 MiB"),
        (0, "0 B"),
        (0, "0 B"),
        (4, "2.0 MiB"),
    ]:
        explorer.next()
        expect(explorer.find("server", "header strong")).to_have_text(size)
        expect(explorer.find("server", ".response")).to_have_count(responses)
        rss.append(explorer.rss())
    _, peak, read, rested, _ = rss
    assert (peak["requests"], read["requests"]) == (16, 0)
    assert read["total"] >= peak["total"] - 2 > rested["total"] + 16
    assert rested["mapped backend"] == read["mapped backend"] >= 4
    check_views(explorer)


def test_lesson_on_followers_shows_the_cost_of_keeping_a_short_raft_log(explorer):
    def standing():
        return explorer.members(".standing > span")[2]

    explorer.play("Followers")
    explorer.next()
    roles = [role.split(",")[0] for role in explorer.members(".role")]
    assert roles == ["leader", "follower", "follower"]
    assert explorer.members(":scope > strong") == ["3.0 MiB"] * 3
    explorer.next()
    assert standing() == "2 entries behind"
    missing = explorer.members(".missing")[2]
    assert explorer.members(".large")[0].endswith(missing)
    explorer.next()
    assert standing() == "up to date"
    assert len(set(explorer.members(".large"))) == 1
    explorer.next()
    assert standing() == "16 entries behind · needs the whole backend"
    explorer.next()
    assert standing() == "up to date · received the whole backend"
    assert (explorer.mebibytes("raft_log"), explorer.mebibytes("backend")) == (0, 5)
    explorer.next(2)
    sizes = [numbers(each)[0] for each in explorer.members(".db")]
    assert min(sizes[0], sizes[2]) >= 5 > sizes[1] == 1
    check_views(explorer)

    explorer.press("infra1")
    expect(explorer.page.locator("#notes")).to_contain_text("truncation is delayed")
    explorer.press("Advance clock", seconds=30)
    expect(explorer.page.locator("#notes")).to_be_empty()
    explorer.press("Isolate")
    explorer.press("Put", key="new", size=1)
    assert explorer.find("index", "[title=new]").count() == 0
    assert sum("leader" in role for role in explorer.members(".role")[1:]) == 1
    assert explorer.members(".standing > span")[0] == "has not responded to this leader"
    expect(explorer.page.locator("#notes")).to_contain_text("and not to infra1")
    explorer.press("Reconnect")
    expect(explorer.find("index", "[title=new]")).to_have_count(1)
    explorer.press("Kill")
    expect(explorer.page.locator("#notes")).to_contain_text("infra1 is down")
    expect(explorer.page.locator("#diagram")).not_to_contain_text("truncated after")
    explorer.press("Start")
    assert explorer.members(".role")[0].startswith("follower")


def test_crash_lesson_shows_what_survives(explorer):
    def stored():
        return explorer.texts("backend", ".stored .subject")

    def kill_and_restart(last_entry, *outcomes):
        explorer.next()
        assert explorer.texts("raft_log", ".omitted") == ["Gone with the process"]
        assert last_entry in explorer.texts("disk", ".written span")[-1]
        told = explorer.page.locator(".senders strong").all_inner_texts()
        assert told == list(outcomes)
        assert explorer.texts("backend", ".stored .ghost, .figures:not(:empty)") == []
        explorer.next()
        (delta,) = explorer.texts("raft_log", ".delta")
        assert [delta[1:]] == explorer.texts("raft_log", "header strong")

    lost = "connection lost"
    explorer.play("Crash")
    explorer.next()
    assert explorer.texts("raft_log", ".pending .subject") == ["one"]
    position = explorer.texts("raft_log", ".position")[-1]
    expect(explorer.page.locator(".senders strong")).to_have_text("waiting")
    kill_and_restart("cluster version", lost)
    assert explorer.texts("raft_log", ".position")[-1] == position
    assert (explorer.texts("raft_log", ".kind")[-1], stored()) == ("new leader", [])
    explorer.next()
    assert (explorer.texts("raft_log", ".flags")[-1], stored()) == ("commit", [])
    kill_and_restart("put two", lost, lost)
    assert stored() == ["2 two"]
    explorer.next()
    assert explorer.texts("backend", ".pending .subject") == ["3 three"]
    kill_and_restart("put three", lost, lost, "OK")
    assert stored() == ["2 two", "3 three"]
    explorer.next()
    assert explorer.texts("leases", ".lease")[0] == "a1 expires in 10 s lock"
    assert (explorer.mebibytes("raft_log"), logged_puts(explorer)) == (6, 6)
    explorer.next()
    assert (explorer.mebibytes("raft_log"), logged_puts(explorer)) == (6, 6)
    assert explorer.rss()["mapped backend"] == 16
    explorer.next()
    assert explorer.texts("leases", ".lease")[0] == "a1 expires in 31 s lock"
    explorer.next()
    expect(explorer.page.locator("#summary")).to_contain_text("What frees it")
    check_views(explorer)


def test_rss_graph_marks_gc_runs_and_clicking_a_point_shows_that_moment(explorer):
    explorer.play("Raft log")
    explorer.press("Put", count=16)
    loaded = explorer.rss()["total"]
    explorer.press("Restart")
    counted = explorer.page.locator("#history td:nth-child(2)").all_inner_texts()
    marks = explorer.page.locator("#rss .plot .collection")
    assert marks.count() == sum(map(int, counted)) > 10
    explorer.click(explorer.page.locator("#rss .column").nth(1))
    assert explorer.rss()["total"] == loaded
    expect(explorer.page.locator("#history .shown")).to_contain_text("put foo")
    expect(explorer.page.locator("#history .shown")).to_contain_text(
        f"{loaded:.0f} MiB"
    )


def test_user_can_view_earlier_actions_and_then_resume_the_lesson(explorer):
    explorer.play("keyIndex")
    explorer.next(2)
    step = heading(explorer)
    explorer.press("Range", key="foo", revision=4)
    explorer.press("Watch", key="foo", revision=2)
    expect(explorer.find("server", ".connection")).to_contain_text("3 received")
    assert heading(explorer) == step
    explorer.press("Compact", revision="")
    assert heading(explorer) == "Your own experiment"
    expect(explorer.page.locator("#notes")).to_contain_text("kept the tombstone")
    explorer.click(explorer.page.locator("#history tr").nth(1))
    assert explorer.texts("backend", ".number") == ["2", "3", "4"]
    explorer.click(explorer.page.locator("#history tr").last)
    expect(explorer.page.locator("#next")).to_have_text("Resume “keyIndex” at step 2")
    with explorer.answering(True):
        explorer.next()
    assert heading(explorer) == step
    assert explorer.texts("backend", ".number") == ["2", "3", "4", "5"]


def test_enter_key_in_an_input_field_runs_the_action_that_uses_the_field(explorer):
    explorer.play("Raft log")
    for field, done in [
        ("revision", "range"),
        ("seconds", "advance the clock by 30 s"),
        ("size", "put"),
    ]:
        explorer.page.locator(f"[name={field}]").press("Enter")
        expect(explorer.page.locator("#history tr").last).to_contain_text(done)
    expect(explorer.page.locator("#history tr")).to_have_count(4)


def test_active_alarm_is_shown(explorer):
    explorer.play("Raft log")
    alarm = rpc_pb2.AlarmRequest(action="ACTIVATE", alarm="NOSPACE", memberID=1)
    with EtcdClient(explorer.endpoint) as client:
        client.call("Maintenance/Alarm", alarm, rpc_pb2.AlarmResponse)
    expect(explorer.page.locator("#notes")).to_contain_text("NOSPACE alarm is active")


def test_selecting_a_revision_highlights_all_its_copies(explorer):
    def selected():
        parts = ("raft_log", "index", "backend")
        return [explorer.texts(part, "[aria-pressed=true]") for part in parts]

    explorer.play("Raft log")
    explorer.next()
    explorer.find("index", ".pill").nth(1).press("Enter")
    assert selected() == [[PUTS[1]], ["3"], ["3 foo 1.0 MiB"]]
    explorer.press("Compact")
    assert selected() == [[PUTS[1]], [], []]
    expect(explorer.page.locator(".selection")).to_contain_text("3: raft log entry")
    assert heading(explorer) == "Your own experiment"


def test_key_with_binary_bytes_and_html_is_shown_as_text_and_fits_a_phone(explorer):
    explorer.page.set_viewport_size({"width": 360, "height": 740})
    explorer.play("Raft log")
    key = MARKUP + r"\xff\x00\\" + "W" * 80
    for button in ("Watch", "Lease"):
        explorer.press(button, key=key, size=1)
    with EtcdClient(explorer.endpoint) as client:
        assert client.get(MARKUP.encode() + b"\xff\x00\\" + b"W" * 80) == b"\0"
    for part in ("server", "raft_log", "index", "backend", "leases", "watchers"):
        assert explorer.find(part, ".key-text").all_text_contents() == [key]
    expect(explorer.page.locator("#history")).to_contain_text(key)
    assert explorer.page.locator("img").count() == 0
    assert explorer.fits_width()


@pytest.mark.etcd
def test_etcdctl_write_updates_the_diagram_after_a_restart(explorer):
    etcdctl = find_binary("etcdctl", "3.6") or pytest.skip("etcdctl 3.6 is missing")
    explorer.play("Raft log")
    explorer.press("Put")
    explorer.press("Restart")
    _, *arguments = explorer.page.locator("#connect pre").inner_text().split()
    subprocess.run([etcdctl, *arguments], check=True)
    expect(explorer.find("backend", ".new")).to_contain_text("hello")
    expect(explorer.page.locator("#history")).to_contain_text("another client")
    assert logged_puts(explorer) == 1  # read back from the WAL


def test_error_is_shown_until_the_next_action(url, tab):
    explorer = ExplorerPage(tab, url)  # the fixture `page` rejects failed requests
    explorer.play("Raft log")
    explorer.press("Put", size="2 MiB")
    expect(tab.get_by_role("alert")).to_contain_text("use 0 B to 1 MiB")
    explorer.press("Put", size="1")
    expect(tab.get_by_role("alert")).to_be_hidden()


# ---- the drawing never contradicts the store

DRAWING = Path(__file__).with_name("explorer_drawing.js").read_text()


def random_action(rng, store):
    key = {
        "key": rng.choice(["a", "a", "b", "p/"]),
        "prefix": rng.choice(["", "", "on"]),
    }
    choices = [
        ("put", key | {"size": 1, "count": rng.choice([1, 1, 3, 20])}),
        ("put", key | {"size": 1, "count": rng.choice([1, 1, 3, 20])}),
        ("delete", key),
        ("lease", {"key": key["key"], "size": 1, "seconds": rng.choice([10, 40])}),
        ("advance", {"seconds": 30}),
    ]
    if store.revision > store.compact_revision:
        at = rng.randint(store.compact_revision + 1, store.revision)
        choices += [("compact", {"revision": each}) for each in (at, store.revision)]
    return rng.choice(choices)


def revisions(store, key=None):
    records = (each for each in store.backend.records if key in (None, each.key))
    return [f"{each.revision}.{each.sub}".removesuffix(".0") for each in records]


def numbers(text):
    return [int(each) for each in re.findall(r"\d+", text)]


def check_list(drawn, before, now):
    older = sum(numbers(text)[0] for text in drawn["older"])
    assert drawn["kept"] == now[older:]
    assert drawn["added"] == [each for each in drawn["kept"] if each not in before]
    removed = [each for each in before if each not in now]
    if drawn["ghosts"] and " " in drawn["ghosts"][0]:  # "39 records"
        assert numbers(drawn["ghosts"][0]) == [len(removed)]
    else:
        assert drawn["ghosts"] in (removed, [])
    return len(removed) if drawn["ghosts"] else 0


def test_diagram_matches_the_server_state_after_random_actions(explorer):
    rng = Random(1)
    explorer.play("Raft log")
    with EtcdClient(explorer.endpoint) as client:
        now = client.inspect(limit=1_000)
        for _ in range(30):
            explorer.act(*random_action(rng, now))
            before, now = now, client.inspect(limit=1_000)
            assert now.backend.omitted_count == now.index.omitted_count == 0
            drawn = explorer.page.evaluate(DRAWING)
            ghost_count = check_list(
                drawn["records"], revisions(before), revisions(now)
            )
            assert ghost_count == len({*revisions(before)} - {*revisions(now)})
            for key, row in drawn["keys"].items():
                check_list(row, revisions(before, key), revisions(now, key))
            keys, old_keys = (
                {k.key for k in each.index.keys} for each in (now, before)
            )
            assert drawn["removedKeyCount"] == len(old_keys - keys)
            omitted = sum(numbers("".join(drawn["omittedKeys"])))
            assert len(keys & drawn["keys"].keys()) + omitted == len(keys)
            log = now.raft_log
            assert drawn["entries"] == [f"#{each.index}" for each in log.entries]
            assert drawn["entryRevisions"] == [
                f"rev {each.revision}" for each in log.entries if each.revision
            ]
            assert [int(each, 16) for each in drawn["leases"]] == [
                int(each.id, 16) for each in now.leases.leases
            ]
            assert [numbers(each) for each in drawn["summaries"]] == [
                [len(log.entries), log.truncation_in],
                [len(keys), len(revisions(now))],
                [len(client.leases())],
            ]
            clock = [now.revision, now.compact_revision]
            assert numbers(drawn["clock"]) == [each for each in clock if each]


def watchers_of(store):
    """Return how the watchers must be drawn; all revisions are of the watched key."""
    stored = {each.revision for each in store.backend.records}
    rows = []
    for each in store.watchers.watchers:
        missed = range(each.next_revision, store.revision + 1)
        lost = [revision for revision in missed if revision not in stored]
        span = lost or missed
        text = [f"revisions {span[0]} to {span[-1]}"] if span else []
        batch = [f"{e.revision}" for e in each.events if e.is_in_victim_batch]
        rows.append(
            {"state": each.state, "queued": each.queued_count, "batch": batch}
            | {"inBackend": [] if lost else text, "compacted": text if lost else []}
        )
    return rows


def test_watchers_in_the_diagram_match_the_server_state_after_random_actions(explorer):
    def is_drawn():
        nonlocal store
        store = client.inspect(limit=1_000)
        return explorer.page.evaluate(DRAWING)["watchers"] == watchers_of(store)

    rng, seen = Random(3), set()
    explorer.play("Raft log")
    for number in (1, 2):
        explorer.act("watch", {"key": "a"})
        explorer.act("stall", {"watcher": number})
        explorer.act("put", {"key": "a", "size": "16KiB", "count": 100})
    with EtcdClient(explorer.endpoint) as client:
        store = client.inspect()
        for _ in range(10):
            choices = [
                ("put", {"key": "a", "size": "16KiB", "count": rng.choice([1, 40])}),
                ("resume", {"watcher": rng.choice([1, 2]), "count": 10}),
            ]
            if store.revision > store.compact_revision:
                at = rng.randint(store.compact_revision + 1, store.revision)
                choices.append(("compact", {"revision": at}))
            explorer.act(*rng.choice(choices))
            wait_until(is_drawn, "the drawing of the watchers")
            seen |= {name for row in watchers_of(store) for name in row if row[name]}
    assert seen >= {"inBackend", "compacted", "batch"}
