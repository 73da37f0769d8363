"""Take pictures of `miniet explore` and of a trace.

    python -m tests.integration.browser.screenshots [timeline | DIR]

By default, it writes the pictures in docs/. With `timeline`, it writes only that of the
manual's `miniet trace`. Into DIR, it writes every lesson step: light, dark and phone.

The page uses the font Inter if it is installed (Debian: fonts-inter).
"""

import os
import shutil
import subprocess
import sys
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

from PIL import Image
from playwright.sync_api import sync_playwright

from miniet.tools.explore.lessons import LESSONS
from tests.integration.browser.conftest import OFFLINE_FLAGS
from tests.integration.browser.explorer_page import DESKTOP, PHONE, ExplorerPage
from tests.repository.docs.examples import ROOT, traced_experiment
from tests.support.view import viewing

DOCS = ROOT / "docs"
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
        # Without its empty part, the picture fits the README's first screen.
        boxes = (card.bounding_box() for card in page.locator(".card:visible").all())
        height = max(box["y"] + box["height"] for box in boxes) + 12
        picture = page.screenshot(clip=DESKTOP | {"x": 0, "y": 0, "height": height})
        image = Image.open(BytesIO(picture)).convert("RGB")
        image.quantize(256, Image.Quantize.MAXCOVERAGE).save(DOCS / name, optimize=True)


def draw_timeline(browser):
    """Run the manual's command, which needs etcdctl and a free port 2379."""
    script = traced_experiment()
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    with TemporaryDirectory() as directory:
        subprocess.run(
            ["sh", "-ec", script], cwd=directory, env={"PATH": path}, check=True
        )
        report = Path(directory, "trace.html")
        page = browser.new_page(viewport=DESKTOP, device_scale_factor=1.5)
        page.goto(report.as_uri())
        page.locator("#chart").screenshot(path=DOCS / "timeline.png")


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
        if sys.argv[1:] == ["timeline"]:
            draw_timeline(browser)
        elif len(sys.argv) > 1:
            take_lessons(browser, url, Path(sys.argv[1]))
        else:
            take_pictures(browser, url)
            draw_timeline(browser)


if __name__ == "__main__":
    main()
