"""Clusters of miniets and real etcds under load and faults, until the time is up.

python -m tests.conformance.cluster [--seconds N] [--seed N] [--members KIND,KIND,KIND]

The leader killed 100 times, with etcd's default election timeout:

python -m tests.conformance.cluster --members miniet-3.6,miniet-3.6,miniet-3.6 \
    --faults kill_leader --times 100 --commands 0 --election-ms 1000
"""

import argparse
import itertools
import math
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from statistics import median

from tests.conformance.api.lockstep import scratch
from tests.conformance.cluster.cluster import ELECTION_MS
from tests.conformance.cluster.faults import FAULTS
from tests.conformance.cluster.node import ETCD, MINIET, Kind
from tests.conformance.cluster.trial import Step, steps
from tests.conformance.cluster.writers import PATIENCE_S

RELEASES = ("3.4", "3.5", "3.6")
MIXES = ((MINIET, MINIET, MINIET), (MINIET, ETCD, ETCD), (MINIET, MINIET, ETCD))


def compositions() -> list[tuple[Kind, ...]]:
    """Return all mixes of every release; and miniets between etcds of another one."""
    found = [
        tuple(Kind(program, release) for program in mix)
        for release in RELEASES
        for mix in MIXES
    ]
    for older, newer in itertools.pairwise(RELEASES):
        found += [
            (Kind(MINIET, newer), Kind(ETCD, older), Kind(ETCD, older)),
            (Kind(MINIET, older), Kind(ETCD, newer), Kind(ETCD, older)),
        ]
    return [kinds for kinds in found if all(kind.is_here for kind in kinds)]


def main() -> int:
    """Try one cluster after the other; 1 if something did not hold."""
    arguments = _arguments()
    given = arguments.members
    clusters = itertools.cycle([given] if given else compositions())
    begun_s = time.monotonic()
    seconds_max = math.inf if arguments.times else arguments.seconds
    done: list[Step] = []
    for seed in itertools.count(arguments.seed):
        kinds = next(clusters)
        named = ",".join(map(str, kinds))
        _say(f"{named}, seed {seed}")
        try:
            for step in _steps(kinds, seed, arguments):
                took_s = time.monotonic() - begun_s
                _say(f"{took_s:6.0f} s  {_line(step)}")
                done.append(step)
                if took_s > seconds_max:
                    break
        except Exception as error:
            error.add_note(f"again: --members {named} --seed {seed}")
            raise
        if arguments.times or time.monotonic() - begun_s > seconds_max:
            break
    _tell(done, arguments.election_ms)
    return 0


def _steps(
    kinds: Sequence[Kind], seed: int, arguments: argparse.Namespace
) -> Iterator[Step]:
    faults = arguments.faults or Random(seed).sample(list(FAULTS), len(FAULTS))
    with scratch() as directory:
        yield from steps(
            Path(directory),
            kinds,
            seed,
            faults * (arguments.times or 1),
            writes=arguments.writes,
            commands=arguments.commands,
            election_ms=arguments.election_ms,
        )


def _line(step: Step) -> str:
    waited = "" if step.waited_s is None else f", clients waited {step.waited_s:.2f} s"
    return f"{step.name:13} revision {step.revision}{waited}"


def _tell(done: Sequence[Step], election_ms: int) -> None:
    """Sum up what was done."""
    count = Counter(step.name for step in done)
    _say(", ".join(f"{number} {name}" for name, number in count.items()))
    snapshots = sum((step.snapshots for step in done), Counter[str]())
    got = ", ".join(f"{number} to {kind}" for kind, number in snapshots.items())
    _say(f"{sum(step.operations for step in done)} operations; databases sent: {got}")
    waits_s = [step.waited_s for step in done if step.waited_s is not None]
    if waits_s:
        _say(
            f"after the kill of a leader, the last client wrote again within "
            f"{median(waits_s):.2f} s in the median, {max(waits_s):.2f} s at the most; "
            f"election timeout {election_ms / 1000:g} s, calls given up after "
            f"{PATIENCE_S:g} s"
        )


def _kinds(text: str) -> Sequence[Kind]:
    return tuple(map(Kind.parse, text.split(",")))


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.conformance.cluster",
        description="Run mixed clusters of miniet and etcd under load and faults.",
    )
    parser.add_argument(
        "--seconds", type=float, default=600.0, help="duration (default: 600)"
    )
    parser.add_argument(
        "--seed", type=int, default=1, help="seed of the first cluster (default: 1)"
    )
    parser.add_argument(
        "--members",
        type=_kinds,
        metavar="KIND,...",
        help="for example miniet-3.6,etcd-3.6",
    )
    parser.add_argument(
        "--faults",
        nargs="+",
        choices=FAULTS,
        help="faults to inject, in order (default: all, at random)",
    )
    parser.add_argument(
        "--times",
        type=int,
        help="repeat the faults this often on one cluster, then exit",
    )
    parser.add_argument(
        "--writes",
        type=int,
        default=500,
        help="minimum writes before and after each fault",
    )
    parser.add_argument(
        "--commands", type=int, default=500, help="random API commands after each fault"
    )
    parser.add_argument(
        "--election-ms", type=int, default=ELECTION_MS, help="election timeout"
    )
    return parser.parse_args()


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
