"""Measures how long `miniet explore` takes to show the result of a click.

    python benchmarks/explorer.py [ROUNDS]

The time runs from a click in Chromium to the first frame after the diagram is redrawn.
Each round runs every action of the form with its default of one 1 MiB value, then all
lessons. As a user would, the script waits for the traced memory sizes to appear before
it clicks again. It reports this wait separately.
"""

import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from statistics import median

from playwright.sync_api import Locator, Page, sync_playwright

from miniet.tools.explore.lessons import LESSONS

TARGET_MS = 200
TRACED = "From the diagram to its traced sizes"
BUTTONS = (
    "Reset", "Put", "Watch", "Stall", "Resume", "Lease", "Advance clock", "Step",
    "Step", "Step", "Step", "Range", "Slow range", "Read", "Delete", "Compact",
    "Defragment", "Close", "Restart",
)  # fmt: skip
CLICK = """(button) => new Promise((resolve) => {
  const start = performance.now();
  new MutationObserver((_, observer) => {
    if (document.body.ariaBusy === "true") return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => resolve(performance.now() - start)));
  }).observe(document.body, { attributeFilter: ["aria-busy"] });
  button.click();
})"""

MEASURED = """async () => {
  const start = performance.now();
  await lastRequest;
  return performance.now() - start;
}"""


def clicks(page: Page) -> Iterator[tuple[str, Locator]]:
    yield "Begin a lesson", page.locator("#lessons button").first
    page.click("#everything")  # lessons hide the form
    for name in BUTTONS:
        yield name, page.locator("#stage").get_by_role("button", name=name, exact=True)
    for lesson in LESSONS.values():
        yield "Begin a lesson", page.locator("#lessons").get_by_text(lesson.title)
        for step in lesson.steps:
            yield f"{lesson.title}: {step.button}", page.locator("#next")


def measure(url: str, rounds: int) -> dict[str, list[float]]:
    times_ms = defaultdict(list)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page()
        page.on("dialog", lambda it: it.accept())  # a lesson erases the form's writes
        page.goto(url)
        page.locator(".box").first.wait_for()
        for _ in range(rounds):
            for name, button in clicks(page):
                times_ms[name].append(button.evaluate(CLICK))
                times_ms[TRACED].append(page.evaluate(MEASURED))
                if problem := page.locator("#problem").text_content():
                    raise SystemExit(f"{name}: {problem}")
    return times_ms


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    command = [sys.executable, "-m", "miniet", "explore"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            times_ms = measure(process.stdout.readline().strip(), rounds)
        finally:
            process.terminate()
    print("| Click | Median | Maximum |\n|---|---|---|")
    for name, times in times_ms.items():
        print(f"| {name} | {median(times):.0f} ms | {max(times):.0f} ms |")
    del times_ms[TRACED]
    every = [time for times in times_ms.values() for time in times]
    quick = sum(time <= TARGET_MS for time in every)
    print(f"\nMedian {median(every):.0f} ms; {quick} of {len(every)} within 200 ms.")


if __name__ == "__main__":
    main()
