"""Machine instructions of a put in `pipeline`, counted by valgrind.

Timings on a shared machine vary by 10%, which hides a change of 2%. The instruction
count varies by less than 1%. It is the difference between a long and a short run, so it
excludes process startup.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

TARGETS = ("miniet",)
NEEDS = ("valgrind",)

# Both runs exceed the 5,000 entries after which the raft log is first truncated.
SHORT_PUTS, LONG_PUTS = 6_000, 16_000

_PROGRAM = """
import pathlib, sys
sys.path.append(sys.argv[1])
from workloads import pipeline
pipeline.measure("miniet", pathlib.Path(sys.argv[2]), int(sys.argv[3]))
"""


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    short, long = (_count(directory, puts) for puts in (SHORT_PUTS, LONG_PUTS))
    return {"instructions_per_put": (long - short) / (LONG_PUTS - SHORT_PUTS)}


def _count(directory: Path, puts: int) -> int:
    """Return the instruction count of a whole process that makes `puts` puts."""
    counts = Path(f"{directory}-{puts}.counts")
    benchmarks = Path(__file__).parents[1]
    subprocess.run(
        [
            *("valgrind", "--tool=cachegrind", "--cache-sim=no"),
            f"--cachegrind-out-file={counts}",
            # -B writes no bytecode, so both runs see the same bytecode cache.
            *(sys.executable, "-B", "-P", "-c", _PROGRAM),
            *(benchmarks, f"{directory}-{puts}", str(puts)),
        ],
        check=True,
        capture_output=True,
        env={**os.environ, "PYTHONHASHSEED": "0"},
    )
    (total,) = re.findall(r"^summary: (\d+)", counts.read_text(), re.MULTILINE)
    return int(total)
