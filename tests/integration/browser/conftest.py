"""One Chromium for all tests, and a page that fails on errors and outside requests."""

import shutil

import pytest

OFFLINE_FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


# Not for the session: while Playwright runs, other tests could not use asyncio.run.
@pytest.fixture(scope="package")
def browser(pytestconfig):
    chromium = shutil.which("chromium")
    if chromium is None:
        pytest.skip("chromium is not on PATH")
    api = pytest.importorskip("playwright.sync_api")
    # Time out before pytest does, because Playwright reports what it waited for.
    test_s = pytestconfig.getoption("timeout") or pytestconfig.getini("timeout")
    timeout_ms = 1000 * float(test_s) / 2
    api.expect.set_options(timeout=timeout_ms)
    with api.sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=chromium, args=OFFLINE_FLAGS
        )
        # A zone other than UTC reveals times that were formatted as local.
        context = browser.new_context(
            timezone_id="Asia/Tokyo",
            permissions=["clipboard-read", "clipboard-write"],
            reduced_motion="reduce",  # animations take a quarter of the CPU time
        )
        context.set_default_timeout(timeout_ms)
        yield context
        browser.close()


@pytest.fixture
def tab(browser):
    """The same page for every test: opening one takes a second of CPU time."""
    page = browser.pages[0] if browser.pages else browser.new_page()
    viewport = page.viewport_size
    yield page
    page.goto("about:blank")
    page.set_viewport_size(viewport)
    page.emulate_media(color_scheme="light")


@pytest.fixture
def page(tab):
    problems, requests = [], []
    listeners = {
        "console": lambda message: problems.append(message.text),
        "pageerror": lambda error: problems.append(str(error)),
        "request": lambda request: requests.append(request.url),
    }
    for event, listener in listeners.items():
        tab.on(event, listener)
    yield tab
    tab.evaluate("0")  # delivers the events so far
    for event, listener in listeners.items():
        tab.remove_listener(event, listener)
    assert problems == []
    assert [url for url in requests if not url.startswith(requests[0])] == []
