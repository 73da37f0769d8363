"""Measures what the embedded server and tracing cost beside the alternative.

python benchmarks/uses.py ETCD_BINARY
"""

import re
import statistics
import subprocess
import sys
import time
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch
from xml.etree import ElementTree

import miniet
from miniet.memory.sampler import Sampler

ROUNDS = 5
MANUAL = Path(__file__).parents[1] / "docs/testing.md"


def recipe_seconds(*options: str) -> dict[str, float]:
    """Return the time of each recipe that passes, with its fixtures."""
    recipes = re.findall(r"(?ms)^```python\n(.*?)^```", MANUAL.read_text())
    with TemporaryDirectory() as directory:
        for number, recipe in enumerate(recipes):
            Path(directory, f"test_{number:02}.py").write_text(recipe)
        command = [sys.executable, "-m", "pytest", "--junitxml=times.xml", *options]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)
        cases = ElementTree.parse(Path(directory, "times.xml")).iter("testcase")
        return {
            case.attrib["name"]: float(case.attrib["time"])
            for case in cases
            if case.find("skipped") is None
        }


def compare_recipes(binary: str) -> None:
    own, real = recipe_seconds(), recipe_seconds("-o", f"etcd_binary={binary}")
    print("| Recipes that run on both | miniet | etcd |\n|---|---|---|")
    print(f"| All {len(real)} | {sum(own[n] for n in real):.1f} s", end=" ")
    print(f"| {sum(real.values()):.1f} s |")
    medians = (statistics.median(times[n] for n in real) for times in (own, real))
    print("| The median one | {:.3f} s | {:.3f} s |\n".format(*medians))


@contextmanager
def plain_tracemalloc(_: miniet.Server) -> Iterator[None]:
    tracemalloc.start(1)
    try:
        yield
    finally:
        tracemalloc.stop()


@contextmanager
def without_timeline(etcd: miniet.Server) -> Iterator[None]:
    hooks = dict.fromkeys(("check", "tick", "_add_measurement"), lambda *_: None)
    with patch.multiple(Sampler, **hooks), etcd.trace_memory():
        yield


def put_seconds(tracing, count: int, value_bytes: int) -> float:
    with miniet.Server() as etcd:
        client = etcd.client()
        client.put("warm")
        begun_s = time.perf_counter()
        with tracing(etcd):
            for number in range(count):
                client.put(f"/app/{number}", bytes(value_bytes))
        return time.perf_counter() - begun_s


def compare_tracing() -> None:
    print("| Block | Untraced | tracemalloc, one frame | `trace_memory()` | Timeline |")
    print("|---|---|---|---|---|")
    ways = nullcontext, plain_tracemalloc, without_timeline, miniet.Server.trace_memory
    for count, size in ((1000, 100), (10_000, 100), (100, 100_000), (1000, 100_000)):
        rounds = [[put_seconds(w, count, size) for w in ways] for _ in range(ROUNDS)]
        plain, one, _, traced = map(statistics.median, zip(*rounds, strict=True))
        added = statistics.median(each[3] / each[2] - 1 for each in rounds)
        cells = [f"{each:.2f} s ({each / plain:.1f} times)" for each in (one, traced)]
        row = [
            f"{count:,} puts of {size:,} B",
            f"{plain:.2f} s",
            *cells,
            f"{added:+.0%}",
        ]
        print(f"| {' | '.join(row)} |", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    compare_recipes(sys.argv[1])
    compare_tracing()
