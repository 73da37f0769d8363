"""The page of `miniet explore`, in a real browser: it shows what its lessons claim."""

import subprocess

import pytest

from miniet.client import EtcdClient
from tests.browser.explorer_page import ExplorerPage
from tests.support.binaries import find_binary
from tests.support.view import viewing

expect = pytest.importorskip("playwright.sync_api").expect

MARKUP = "<img src=x onerror=console.log(1)>"
PUT = "put foo 1.0 MiB"
PUTS = [f"{PUT} rev {revision}" for revision in range(2, 6)]
RECORDS = ".record:not(.ghost)"


@pytest.fixture(scope="module")
def url():
    with viewing(name="explore") as url:
        yield url


@pytest.fixture
def explorer(url, page):
    return ExplorerPage(page, url)


def heading(explorer):
    return explorer.page.locator("h1").inner_text()


def logged_puts(explorer):
    return sum(text.startswith(PUT) for text in explorer.texts("raft_log", ".tile"))


def test_raft_log_lesson_shows_why_the_memory_is_still_there(explorer):
    explorer.begin("Raft log")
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
    explorer.next()
    assert (logged_puts(explorer), explorer.mebibytes("raft_log")) == (0, 0)
    assert explorer.texts("raft_log", ".delta") == ["\N{MINUS SIGN}4.0 MiB"]
    expect(explorer.page.locator("#next")).to_have_text("Next lesson: Index")


def test_index_lesson_shows_generations(explorer):
    def generations(key):
        return explorer.texts("index", f".history:has([title={key}]) .generation")

    explorer.begin("Index")
    explorer.next()
    assert generations("foo") == ["generation 2 4"]
    explorer.next()
    assert generations("foo") == ["closed generation 2 4 ✕ 5"]
    assert explorer.texts("backend", ".new") == ["5 foo tombstone"]
    explorer.next()
    assert generations("foo") == ["closed generation 2 4 ✕ 5", "generation 6"]
    explorer.next()
    assert generations("foo") + generations("bar") == ["generation 6", "generation 3"]
    assert explorer.texts("backend", f"{RECORDS} .subject") == ["3 bar", "6 foo"]
    assert explorer.texts("backend", ".ghost .number") == ["2", "4", "5"]


def test_backend_lesson_follows_a_put_into_the_file(explorer):
    def flags():
        return explorer.texts("raft_log", ".flags")[-1]

    explorer.begin("Backend")
    explorer.next()
    assert (explorer.texts("raft_log", ".pending .tile"), flags()) == ([PUT], "")
    expect(explorer.page.get_by_role("button", name="Compact")).to_be_disabled()
    explorer.next()
    assert (explorer.texts("raft_log", ".stored .tile")[-1], flags()) == (PUT, "commit")
    position = explorer.texts("raft_log", ".position")[-1]
    expect(explorer.page.locator(".wal")).to_contain_text(f"up to entry {position[1:]}")
    assert explorer.texts("backend", RECORDS) == []
    explorer.next()
    assert flags() == "commit applied"
    assert explorer.texts("backend", ".pending .record") == ["2 foo 1.0 MiB"]
    assert explorer.mebibytes("backend") == 0
    explorer.next()
    assert explorer.texts("backend", ".stored .number") == ["2", "3", "4", "5"]
    explorer.next()
    expect(explorer.find("backend", ".summary")).to_contain_text("in use 3.")
    assert explorer.mebibytes("backend") == 4
    explorer.next()
    assert explorer.mebibytes("backend") == 1


def test_watcher_lesson_shows_where_events_wait(explorer):
    client = explorer.find("server", ".connection")
    state = explorer.find("watchers", "strong.state")
    queue = explorer.find("watchers", ".slot.full")
    explorer.begin("Watchers and leases")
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
    explorer.next()
    expect(state).to_have_text("victim")
    expect(queue).to_have_count(128)
    (batch,) = explorer.texts("watchers", ".batch .pill")
    rest = f"only in the backend revisions {int(batch) + 1} to 154"
    assert explorer.texts("watchers", ".behind") == [rest]
    assert explorer.mebibytes("watchers") == 2
    explorer.next()
    expect(client).to_contain_text("153 received")
    expect(state).to_have_text("synced")
    expect(queue).to_have_count(0)


def test_compaction_cancels_a_victim(explorer):
    explorer.press("Reset")
    # The buffers, the queue and the victim's batch can hold about 200 events.
    for button in ("Watch", "Stall", "Put", "Put"):
        explorer.press(button, size="4KiB", count=200)
    expect(explorer.find("watchers", "strong.state")).to_have_text("victim")
    for button in ("Compact", "Resume"):
        explorer.press(button)
    expect(explorer.find("server", ".connection")).to_contain_text("cancelled")


def test_range_lesson_shows_a_response_for_each_client(explorer):
    explorer.begin("Expensive range")
    explorer.next()
    assert len(explorer.texts("backend", RECORDS)) == 16
    assert explorer.mebibytes("backend") == 4
    for responses, size in [
        (1, "4.0 MiB"),
        (4, "16.0 MiB"),
        (0, "0 B"),
        (4, "2.0 MiB"),
    ]:
        explorer.next()
        expect(explorer.find("server", "header strong")).to_have_text(size)
        expect(explorer.find("server", ".response")).to_have_count(responses)


def test_selecting_a_revision_highlights_all_its_copies(explorer):
    def selected():
        parts = ("raft_log", "index", "backend")
        return [explorer.texts(part, "[aria-pressed=true]") for part in parts]

    explorer.begin("Raft log")
    explorer.next()
    explorer.find("index", ".pill").nth(1).press("Enter")
    assert selected() == [[PUTS[1]], ["3"], ["3 foo 1.0 MiB"]]
    explorer.press("Compact")
    assert selected() == [[PUTS[1]], [], []]
    expect(explorer.page.locator(".selection")).to_contain_text("3: raft log entry")
    assert heading(explorer) == "Your own experiment"


def test_binary_keys_and_markup_stay_text_and_fit_a_phone(explorer):
    explorer.page.set_viewport_size({"width": 360, "height": 740})
    explorer.press("Reset")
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
def test_etcdctl_changes_the_picture_also_after_a_restart(explorer):
    etcdctl = find_binary("etcdctl", "3.6") or pytest.skip("etcdctl 3.6 is missing")
    explorer.press("Reset")
    explorer.press("Put")
    explorer.press("Restart")
    _, *arguments = explorer.page.locator("#connect pre").inner_text().split()
    subprocess.run([etcdctl, *arguments], check=True)
    expect(explorer.find("backend", ".new")).to_contain_text("hello")
    expect(explorer.page.locator("#history")).to_contain_text("another client")
    assert logged_puts(explorer) == 1  # read back from the WAL


def test_error_is_shown_until_the_next_action(url, browser):
    with browser.new_page() as page:  # the fixture `page` rejects failed requests
        explorer = ExplorerPage(page, url)
        explorer.press("Put", size="2 MiB")
        expect(page.get_by_role("alert")).to_contain_text("use 0 B to 1 MiB")
        explorer.press("Put", size="1")
        expect(page.get_by_role("alert")).to_be_hidden()
