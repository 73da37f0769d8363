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
            timezone_id="Asia/Tokyo", permissions=["clipboard-read", "clipboard-write"]
        )
        context.set_default_timeout(timeout_ms)
        yield context
        browser.close()


@pytest.fixture
def page(browser):
    page = browser.new_page()
    problems, requests = [], []
    page.on("console", lambda message: problems.append(message.text))
    page.on("pageerror", lambda error: problems.append(str(error)))
    page.on("request", lambda request: requests.append(request.url))
    yield page
    page.close()
    assert problems == []
    assert [url for url in requests if not url.startswith(requests[0])] == []
