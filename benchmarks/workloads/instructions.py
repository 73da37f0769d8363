"""Machine instructions of a put in `pipeline`, counted by valgrind.

Times on a shared machine move by a tenth, which hides a change of 2 %. This count moves
by less than 1 %. It is the difference between a long and a short run, so the start of
the process is not in it.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

TARGETS = ("miniet",)
NEEDS = ("valgrind",)

# Both are more than the 5,000 entries after which the raft log is first cut.
SHORT_PUTS, LONG_PUTS = 6_000, 16_000

_PROGRAM = """
import pathlib, sys
sys.path.append(sys.argv[1])
from workloads import pipeline
pipeline.measure("miniet", pathlib.Path(sys.argv[2]), int(sys.argv[3]))
"""


def measure(target: str, directory: Path) -> dict[str, float]:
    """Return the figures of one round."""
    short, long = (_count(directory, puts) for puts in (SHORT_PUTS, LONG_PUTS))
    return {"instructions_per_put": (long - short) / (LONG_PUTS - SHORT_PUTS)}


def _count(directory: Path, puts: int) -> int:
    """Return the instructions of a whole process that makes so many puts."""
    counts = Path(f"{directory}-{puts}.counts")
    benchmarks = Path(__file__).parents[1]
    subprocess.run(
        [
            *("valgrind", "--tool=cachegrind", "--cache-sim=no"),
            f"--cachegrind-out-file={counts}",
            # With -B both runs find the same modules compiled.
            *(sys.executable, "-B", "-P", "-c", _PROGRAM),
            *(benchmarks, f"{directory}-{puts}", str(puts)),
        ],
        check=True,
        capture_output=True,
        env={**os.environ, "PYTHONHASHSEED": "0"},
    )
    (total,) = re.findall(r"^summary: (\d+)", counts.read_text(), re.MULTILINE)
    return int(total)
