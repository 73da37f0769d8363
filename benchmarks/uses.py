"""Times each documented feature through each interface, and prints one Markdown table.

    python benchmarks/uses.py [--seed N] [--rounds N] [TEXT ...]
    PYTHONPATH=OTHER_CHECKOUT python benchmarks/uses.py

Each row runs at a usual size and at ten times that. README.md beside this file has the
method. The exit status is 1 if a row failed.
"""

import argparse
import compileall
import os
import statistics
import sys
import time
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory

from features import table
from features.measure import Cost, FailedError, measure
from features.row import Row, Work

# Every worker imports this file, so the rows and their libraries are imported by name.
MODULES = (
    "calls",
    "views",
    "controls",
    "fixtures",
    "clusters",
    "serving",
    "properties",
    "tracing",
    "commands",
)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("texts", nargs="*", metavar="TEXT", help="run the rows whose name has a TEXT")
    add("--seed", type=int, default=1, help="the seed of the inputs")
    add("--rounds", type=int, default=1, help="print the medians of this many runs")
    add("--size", type=int, help="use this size instead of each row's usual size")
    add("--list", action="store_true", help="print the rows' names")
    options = parser.parse_args()
    if options.rounds < 1 or (options.size is not None and options.size < 1):
        parser.error("--rounds and --size must be at least 1")
    return options


def select_rows(texts: list[str]) -> list[Row]:
    rows = [row for name in MODULES for row in import_module(f"features.{name}").ROWS]
    texts = [text.lower() for text in texts or [""]]
    for text in texts:
        if not any(text in row.name.lower() for row in rows):
            sys.exit(f"no row's name contains {text!r}; --list prints the names")
    return [row for row in rows if any(text in row.name.lower() for text in texts)]


def prepare_package() -> Path:
    """Make child processes import this miniet, from bytecode as after `pip install`."""
    package = Path(find_spec("miniet").origin).resolve().parent
    compileall.compile_dir(package, quiet=2)
    paths = [str(package.parent), os.environ.get("PYTHONPATH")]
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
    return package


def alternative_cost(row: Row, cost_of: Callable[[Work, int], Cost]) -> Cost | None:
    if row.alternative is None:
        return None
    work, size = row.alternative.work, row.alternative.size or 10 * row.size
    if not row.alternative.is_sampled:
        return cost_of(work, size)
    low, high = size // 100, size // 10
    slope = (size - low) / (high - low)
    pairs = zip(cost_of(work, low), cost_of(work, high), strict=True)
    return Cost(*(small + (large - small) * slope for small, large in pairs))


def run_row(row: Row, options: argparse.Namespace, shared: Path) -> str:
    """Measure a row and its alternative, and return its line of the table."""

    def cost_of(work: Work, size: int) -> Cost:
        runs = [
            measure(work, size, options.seed, shared) for _ in range(options.rounds)
        ]
        return Cost(*map(statistics.median, zip(*runs, strict=True)))

    usual, tenfold = cost_of(row.work, row.size), cost_of(row.work, 10 * row.size)
    return table.result(row, usual, tenfold, alternative_cost(row, cost_of))


def main() -> int:
    options = parse_arguments()
    rows = select_rows(options.texts)
    if options.list:
        print("\n".join(row.name for row in rows))
        return 0
    if options.size:
        rows = [row.at_size(options.size) for row in rows]
    print(f"Measuring {prepare_package()} with seed {options.seed}", file=sys.stderr)
    print(table.heading(), flush=True)
    begun_s, status = time.monotonic(), 0
    with TemporaryDirectory(prefix="uses-") as shared:
        for number, row in enumerate(rows, 1):
            if not sys.stdout.isatty():  # on a terminal, the rows show the progress
                progress = f"{time.monotonic() - begun_s:4.0f} s  {number}/{len(rows)}"
                print(progress, row.name, file=sys.stderr)
            try:
                line = run_row(row, options, Path(shared))
            except FailedError as error:
                line, status = table.failure(row, str(error)), 1
            print(line, flush=True)
    print(f"Done in {time.monotonic() - begun_s:.0f} s", file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main())
