"""Take pictures of `miniet explore` and of a trace.

python -m tests.browser.screenshots       # the pictures in docs/
python -m tests.browser.screenshots DIR   # every lesson step: light, dark and phone

The page uses the font Inter if it is installed (Debian: fonts-inter).
"""

import shutil
import sys
import time
from io import BytesIO
from pathlib import Path

from PIL import Image
from playwright.sync_api import sync_playwright

import miniet
from miniet.client import SlowClient
from miniet.explore.lessons import LESSONS
from miniet.report import plot
from tests.browser.conftest import OFFLINE_FLAGS
from tests.browser.explorer_page import DESKTOP, PHONE, ExplorerPage
from tests.support.view import viewing

DOCS = Path(__file__).parents[2] / "docs"
PICTURES = {"explorer.png": 3, "rss-graph.png": len(LESSONS["raft-log"].steps)}
"""Steps of the first lesson."""
SCREENS = {
    "light": (DESKTOP, "light"),
    "dark": (DESKTOP, "dark"),
    "phone": (PHONE, "light"),
}


def take_pictures(browser, url):
    page = browser.new_page(viewport=DESKTOP, device_scale_factor=1.5)
    explorer = ExplorerPage(page, url)
    for name, step in PICTURES.items():
        explorer.next(step - page.locator("#progress .done").count())
        page.evaluate("lastRequest")  # the traced sizes
        page.mouse.move(0, 0)
        image = Image.open(BytesIO(page.screenshot())).convert("RGB")
        image.quantize(256, Image.Quantize.MAXCOVERAGE).save(DOCS / name, optimize=True)


def draw_timeline():
    with miniet.Server(snapshot_catchup_entries=1) as etcd:
        client = etcd.client()
        with SlowClient(etcd.endpoint) as slow, etcd.trace_memory() as trace:
            for _ in range(100):
                revision = client.put("key", bytes(200_000))
            time.sleep(0.3)
            client.compact(revision)
            time.sleep(0.3)
            client.defragment()
            time.sleep(0.3)
            with slow.watch("/app/", prefix=True):
                for n in range(60):
                    client.put(f"/app/{n}", bytes(200_000))
                time.sleep(0.2)
            time.sleep(0.4)
            client.range("/app/", prefix=True)
            time.sleep(0.4)
    (DOCS / "timeline.png").write_bytes(plot.trace_png(trace._samples))


def take_lessons(browser, url, directory):
    directory.mkdir(parents=True, exist_ok=True)
    for screen, (viewport, theme) in SCREENS.items():
        with browser.new_page(viewport=viewport, color_scheme=theme) as page:
            explorer = ExplorerPage(page, url)
            for name, lesson in LESSONS.items():
                explorer.begin(lesson.title)
                for step in range(len(lesson.steps) + 1):
                    explorer.next(min(step, 1))
                    page.evaluate("lastRequest")
                    page.screenshot(path=directory / f"{screen}-{name}-{step}.png")


def main():
    with viewing(name="explore") as url, sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=OFFLINE_FLAGS
        )
        if len(sys.argv) > 1:
            take_lessons(browser, url, Path(sys.argv[1]))
        else:
            take_pictures(browser, url)
            draw_timeline()


if __name__ == "__main__":
    main()
