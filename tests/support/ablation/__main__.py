"""Records the evidence from one real etcd per seed.

Usage: `python -m tests.support.ablation FOLDER SEED...`
"""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.ablation.members import record

for seed in map(int, sys.argv[2:]):
    with TemporaryDirectory() as scratch:
        record(seed, Path(scratch)).save(Path(sys.argv[1], f"{seed}.json.xz"))
