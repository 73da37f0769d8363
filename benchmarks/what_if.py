"""Measures the latency and accuracy of the what-if form of `miniet view`.

    python benchmarks/what_if.py [latency | accuracy]

latency   In Chromium, the time from moving a slider to the frame that shows the new
          prediction, while `miniet view` follows a real etcd.
accuracy  Predict a heavier workload from a lightly loaded etcd, run that workload on
          the same etcd, and compare the prediction with its peak RSS.
"""

import argparse
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median, quantiles

from playwright.sync_api import sync_playwright
from workloads.servers import Running, first_put, running

from miniet.client import EtcdClient
from miniet.common.units import KIB, size
from miniet.diagnosis.evidence import collect
from miniet.diagnosis.view.form import submit

KEYS = 4000
MOVES = 60
WRITES_PER_PERIOD = 1000
PERIODS = 15
MOVE_SLIDER = """([name, position]) => new Promise((resolve) => {
  const slider = document.getElementById(name).nextSibling;
  const start = performance.now();
  new MutationObserver((_, observer) => {
    observer.disconnect();
    requestAnimationFrame(() => resolve(performance.now() - start));
  }).observe(document.getElementById("comparison"), { childList: true });
  slider.focus();
  slider.value = position;
  slider.dispatchEvent(new Event("input"));
})"""


@contextmanager
def loaded(target: str) -> Iterator[tuple[Running, EtcdClient]]:
    """Start an etcd that stores values of mixed sizes."""
    rng = random.Random(1)
    with (
        tempfile.TemporaryDirectory() as folder,
        running(target, Path(folder, "data")) as server,
    ):
        first_put(server.endpoint)
        with EtcdClient(server.endpoint) as client:
            client.put_all(
                (b"/pods/%d" % n, bytes(int(rng.lognormvariate(7.5, 1))))
                for n in range(KEYS)
            )
            yield server, client


def latency() -> None:
    with loaded("etcd_3_6") as (server, _), sync_playwright() as playwright:
        command = [sys.executable, "-m", "miniet", "view", server.endpoint]
        view = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        try:
            browser = playwright.chromium.launch(
                executable_path=shutil.which("chromium"),
                args=["--disable-gpu", "--disable-quic", "--disable-sync"],
            )
            page = browser.new_page()
            page.set_default_timeout(300_000)
            page.goto(view.stdout.readline().strip())
            page.wait_for_selector("#predicted")
            names = ["value_bytes", "writes_per_s", "retention_s", "list_count"]
            moves = [(names[n % len(names)], n % 11) for n in range(MOVES)]
            times = [page.evaluate(MOVE_SLIDER, list(move)) for move in moves]
        finally:
            view.terminate()
            view.wait()
        evidence, start_s = collect(server.endpoint), time.thread_time()
        for count in range(MOVES):
            submit(evidence, {"list_count": str(count)})
        cpu_ms = 1000 * (time.thread_time() - start_s) / MOVES
    print(
        f"slider to frame: median {median(times):.0f} ms, "
        f"p95 {quantiles(times, n=20)[-1]:.0f} ms; model CPU time {cpu_ms:.1f} ms"
    )


def accuracy() -> None:
    for target in ("etcd_3_6", "etcd_3_7"):
        for value_bytes, lists in ((8 * KIB, 0), (32 * KIB, 0), (2 * KIB, 10)):
            fields = {
                "value_bytes": str(value_bytes),
                "list_count": str(lists),
                "writes_per_s": "1",
                "retention_s": f"{WRITES_PER_PERIOD}s",
            }
            with loaded(target) as (server, client):
                result = submit(collect(server.endpoint), fields)
                run_workload(client, value_bytes, lists)
                peak = server.resident_bytes("VmHWM")
            predicted = result["predicted"]["total"]
            print(
                f"{target}, values of {size(value_bytes)}, {lists} lists: predicted "
                f"{size(predicted)}, measured {size(peak)}, {predicted / peak:.2f}x",
                flush=True,
            )


def run_workload(client: EtcdClient, value_bytes: int, lists: int) -> None:
    """Write without pauses, and compact as the periodic compactor would."""
    value = bytes(value_bytes)
    for _ in range(PERIODS):
        revision = client.put(b"/period")
        client.put_all((b"/hot/%d" % (n % 10), value) for n in range(WRITES_PER_PERIOD))
        client.compact(revision)
    with ThreadPoolExecutor(max(1, lists)) as pool:
        list(pool.map(lambda _: client.range(b"\0", b"\0").count, range(5 * lists)))


if __name__ == "__main__":
    parts = {"latency": latency, "accuracy": accuracy}
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("part", nargs="?", choices=parts, help="default: both")
    chosen = parser.parse_args().part
    for name in [chosen] if chosen else parts:
        parts[name]()
