"""A keys-only list of 500,000 keys, and a restart with them; see `large_store.py`."""

from pathlib import Path

from large_store import run_target
from workloads.servers import CURRENT_TARGETS

TARGETS = CURRENT_TARGETS

KEYS = 500_000


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    rows = ("keys_only", "restart")
    figures = {}
    for row, sample in run_target(target, directory, KEYS, rows, shuffle=False).items():
        figures[f"{row}_ms"] = sample["seconds"] * 1000
        figures[f"{row}_server_cpu_ms"] = sample["cpu_seconds"] * 1000
    return figures
