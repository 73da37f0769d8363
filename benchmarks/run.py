"""Runs the benchmarks; see README.md beside this file.

    python benchmarks/run.py [--rounds N] [--targets A,B] [--output FILE] [name ...]

Each round runs a workload on all its targets (the servers to compare), and their order
rotates from round to round. A ratio compares a target with the best etcd of the same
round. A warm-up round comes first, and is not counted.
"""

import argparse
import importlib
import json
import os
import platform
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from importlib import metadata
from pathlib import Path
from typing import Any, Protocol, cast

import plot
from workloads.servers import is_installed

from miniet.common.compiled import is_compiled

WORKLOADS = {
    "pipeline": 5,
    "instructions": 1,
    "puts": 7,
    "cluster_puts": 5,
    "users": 5,
    "gateway": 5,
    "ranges": 7,
    "txns": 5,
    "updates": 4,
    "keep_alives": 5,
    "stored_keys": 3,
    "watch_fanout": 5,
    "watched_puts": 4,
    "watch_resume": 4,
    "bulk": 4,
    "grpc_puts": 5,
    "start": 5,
    "imports": 15,
    "memory": 3,
    "slow_readers": 3,
    "collecting": 3,
    "tracing": 3,
    "large_values": 3,
    "log_reading": 1,
    "bundle_reading": 1,
}
"""The default number of rounds per module of `workloads`. Slow modules get fewer."""

RESULTS = Path(__file__).with_name("results")
_LIBRARIES = ("grpcio", "lmdb", "protobuf", "sortedcontainers", "uvloop", "crc32c")

_HEADS = "median       min       max"

Figures = dict[str, dict[str, Any]]
"""Maps each metric name, which includes the unit, to its min, median and max.

The key `of_etcd` holds the same statistics for the metric's ratio to the best etcd of
the same round.
"""


class Workload(Protocol):
    """A module of `workloads`. Its optional `NEEDS` lists the programs it requires."""

    TARGETS: tuple[str, ...]
    measure: Callable[[str, Path], dict[str, float]]


def main() -> None:
    """Run the selected workloads, then print and save the results."""
    parser = argparse.ArgumentParser(description="Run the benchmarks.")
    parser.add_argument("names", nargs="*", metavar="name", help=", ".join(WORKLOADS))
    parser.add_argument(
        "--rounds", type=int, help="number of rounds (default: per workload)"
    )
    parser.add_argument("--targets", help="servers to run, for example miniet,etcd_3_7")
    parser.add_argument("--no-warm-up", action="store_true", help="count every round")
    parser.add_argument("--output", type=Path, default=RESULTS / "latest.json")
    arguments = parser.parse_args()
    unknown = set(arguments.names) - set(WORKLOADS)
    if unknown:
        parser.error(f"no such benchmark: {', '.join(sorted(unknown))}")
    # Raise the open file limit for loads with many connections. Servers and clients
    # inherit the limit.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    machine = _machine()
    print("\n".join(f"{name}: {value}" for name, value in machine.items()))
    results: dict[str, dict[str, Figures]] = {}
    rounds: dict[str, int] = {}
    for name in arguments.names or WORKLOADS:
        workload = cast(Workload, importlib.import_module(f"workloads.{name}"))
        missing = [p for p in getattr(workload, "NEEDS", ()) if not shutil.which(p)]
        if missing:
            print(f"\n{name}: skipped, no {' and no '.join(missing)} on PATH")
            continue
        rounds[name] = arguments.rounds or WORKLOADS[name]
        targets = _targets(name, workload, arguments.targets)
        numbers = range(1 if arguments.no_warm_up else 0, rounds[name] + 1)
        results[name] = _run(name, workload, targets, numbers)
        _show(results[name])
    document = {"machine": machine, "rounds": rounds, "results": results}
    arguments.output.parent.mkdir(parents=True, exist_ok=True)
    arguments.output.write_text(json.dumps(document, indent=1) + "\n")
    print(f"\nwritten to {arguments.output}")
    _plot(results, arguments.output.with_suffix(".png"))


def _plot(results: dict[str, dict[str, Figures]], path: Path) -> None:
    try:
        if plot.save(results, path):
            print(f"written to {path}")
    except ImportError:
        print("no plot: matplotlib is not installed")


def _is_etcd(target: str) -> bool:
    return target.startswith("etcd")


def _targets(name: str, workload: Workload, selected: str | None) -> list[str]:
    targets = []
    for target in workload.TARGETS:
        if selected and target not in selected.split(","):
            continue
        if not is_installed(target):
            print(f"\n{name}: no {target}; see tests/conformance/api/install_etcd")
        elif target != "miniet_interpreted" or is_compiled():
            targets.append(target)
    return targets


def _run(
    name: str, workload: Workload, targets: list[str], numbers: range
) -> dict[str, Figures]:
    measured: dict[str, list[dict[str, float]]] = {target: [] for target in targets}
    for number in numbers:
        for position in range(len(targets)):
            target = targets[(number + position) % len(targets)]
            _progress(f"{name}: {target}, round {number} of {numbers[-1]}")
            with tempfile.TemporaryDirectory(prefix="miniet-bench-") as directory:
                figures = workload.measure(target, Path(directory) / "data")
            if number:
                measured[target].append(figures)
    _progress("")
    print(f"\n{name}")
    etcds = [measured[target] for target in targets if _is_etcd(target)]
    best = [_best(figures) for figures in zip(*etcds, strict=True)]
    return {
        target: _summary(rounds, None if _is_etcd(target) else best)
        for target, rounds in measured.items()
    }


def _best(etcds: Sequence[dict[str, float]]) -> dict[str, float]:
    """Return each metric's best value: the highest for a rate, otherwise the lowest."""
    return {
        name: (max if name.endswith("_per_s") else min)(each[name] for each in etcds)
        for name in etcds[0]
    }


def _summary(
    rounds: list[dict[str, float]], etcd: list[dict[str, float]] | None
) -> Figures:
    summary: Figures = {}
    for name in rounds[0]:
        values = [figures[name] for figures in rounds]
        summary[name] = _spread(values)
        if etcd and name in etcd[0]:
            ratios = [mine / its[name] for mine, its in zip(values, etcd, strict=True)]
            summary[name]["of_etcd"] = _spread(ratios)
    return summary


def _spread(values: list[float]) -> dict[str, Any]:
    return {
        "min": min(values),
        "median": statistics.median(values),
        "max": max(values),
    }


def _show(results: dict[str, Figures]) -> None:
    for target, figures in results.items():
        print(f"{target:31}{_HEADS:>30}", end="")
        print("" if _is_etcd(target) else "   of the best etcd's")
        for name, spread in figures.items():
            line = f"  {name:29}"
            for key in ("median", "min", "max"):
                value = spread[key]
                line += f"{value:10,.0f}" if value >= 100 else f"{value:10.3g}"
            for key in ("median", "min", "max") if "of_etcd" in spread else ():
                line += f"{spread['of_etcd'][key]:6.2f}"
            print(line)


def _progress(text: str) -> None:
    """Overwrite the progress line, if stderr is a terminal."""
    if sys.stderr.isatty():
        print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)


def _machine() -> dict[str, str]:
    versions = [f"{name} {metadata.version(name)}" for name in _LIBRARIES]
    return {
        "machine": f"{os.cpu_count()} cores, {_cpu_model()}, {platform.machine()}",
        "system": f"{platform.system()} {platform.release()}",
        "load": " ".join(f"{load:.2f}" for load in os.getloadavg()),
        "python": platform.python_version(),
        "miniet": "compiled" if is_compiled() else "interpreted",
        "libraries": ", ".join(versions),
        "etcd": _etcd_version(),
        "commit": _git("rev-parse", "--short", "HEAD"),
    }


def _cpu_model() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.processor()
    models = [line.partition(": ")[2] for line in lines if "model name" in line]
    return models[0] if models else "unknown"


def _etcd_version() -> str:
    if shutil.which("etcd") is None:
        return "none"
    command = ["etcd", "--version"]
    text = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return text.splitlines()[0].rpartition(": ")[2]


def _git(*words: str) -> str:
    try:
        finished = subprocess.run(
            ["git", *words],
            check=True,
            capture_output=True,
            text=True,
            cwd=Path(__file__).parent,
        )
    except OSError, subprocess.CalledProcessError:
        return "unknown"
    return finished.stdout.strip()


if __name__ == "__main__":
    main()
