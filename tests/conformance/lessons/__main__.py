"""Print the explorer's figures beside a real etcd's, in MiB.

python -m tests.conformance.lessons 3.6 [LESSON...] [--rests]

With `--rests`, etcd really rests where a lesson moves the clock by minutes.
"""

import sys

from miniet.explore.lessons import LESSONS
from miniet.units import MIB
from tests.conformance.lessons.replay import replay
from tests.support.binaries import find_binary

release, *names = (each for each in sys.argv[1:] if each != "--rests")
binary = find_binary("etcd", release) or sys.exit(f"etcd {release} is not installed")
for name in names or LESSONS:
    for reading in replay(binary, name, rests="--rests" in sys.argv):
        for each in reading.figures():
            low, shown, high, measured = (size / MIB for size in each[1:])
            sys.stdout.write(
                f"{release} {name} {reading.step} {reading.member} {each.name}: "
                f"{shown:.1f} ({low:.1f} to {high:.1f}), etcd {measured:.1f}"
                f"{'' if each.is_right else ' WRONG'}\n"
            )
    sys.stdout.flush()
