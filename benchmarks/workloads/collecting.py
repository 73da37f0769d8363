"""The total and the longest pause that Python's garbage collector causes during puts.

Only the storage layer runs, in memory. It puts 1,000,000 keys of 16 bytes twice, with
one put per txn. Each round runs in a new process, because collections depend on all the
objects that the process already holds.
"""

import gc
import os
import random
import subprocess
import sys
import time
from pathlib import Path

TARGETS = ("miniet", "python")
"""`miniet` uses the GC thresholds of `miniet serve`; `python` uses the defaults."""

KEYS = 1_000_000
QUOTA_BYTES = 8 << 30
PUTS_PER_COMMIT = 10_000


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    answer = subprocess.run(
        [sys.executable, "-P", __file__, target],
        check=True,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ,
    ).stdout
    figures = (line.split() for line in answer.splitlines())
    return {name: float(value) for name, value in figures}


class Pauses:
    """Times every garbage collection after this object is created."""

    def __init__(self) -> None:
        self.total_s = self.longest_s = self._begun_s = 0.0
        gc.callbacks.append(self._heard)

    def _heard(self, phase: str, info: dict[str, int]) -> None:
        now_s = time.perf_counter()
        if phase == "start":
            self._begun_s = now_s
        else:
            self.total_s += now_s - self._begun_s
            self.longest_s = max(self.longest_s, now_s - self._begun_s)


def run(target: str) -> dict[str, float]:
    """Put the keys, and return the put rate and the collection times."""
    config = Config(quota_backend_bytes=QUOTA_BYTES)
    member = build_member(
        config,
        None,
        config.client_urls,
        SystemClock(),
        random.Random(1),
        Durations(),
    )
    gc.collect()
    gc.freeze()
    if target == "miniet":
        gc.set_threshold(*GC_THRESHOLDS)
    pauses = Pauses()
    started_s = time.perf_counter()
    for number in range(2 * KEYS):
        with member.engine.store.write() as txn:
            txn.put(b"key-%012d" % (number % KEYS), b"value")
        if number % PUTS_PER_COMMIT == 0:
            member.backend.commit()
    return {
        "puts_per_s": 2 * KEYS / (time.perf_counter() - started_s),
        "collecting_s": pauses.total_s,
        "longest_pause_ms": pauses.longest_s * 1000,
    }


if __name__ == "__main__":
    from miniet.clock import SystemClock
    from miniet.server.member.bootstrap import build_member
    from miniet.server.rpc.recorders import Durations
    from miniet.server.serve import GC_THRESHOLDS
    from miniet.server.settings.config import Config

    measured = run(*sys.argv[1:])
    sys.stdout.writelines(f"{name} {value}\n" for name, value in measured.items())
