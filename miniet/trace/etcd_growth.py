"""Estimate by how much a real etcd's RSS would grow, for budgets and traces."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.predict import GoModel, profile_of
from miniet.predict.process import stacks

GARBAGE_FACTOR = 2
"""With the default GOGC=100, the Go heap grows to twice its live objects."""


@dataclass(frozen=True, slots=True)
class Read:
    """A range, or a watcher's pass over the history, as etcd would run it."""

    name: bytes
    loaded_bytes: int
    sent_bytes: int
    counts: Counts
    """What the member held at about that time."""
    kind: str = "range"


def heap_bytes(reads: Iterable[Read]) -> int:
    """Return what reads hold together: the decoded values and the encoded responses."""
    return sum(read.loaded_bytes + read.sent_bytes for read in reads)


def heap_growth(release: str, before: Counts, after: Counts) -> dict[GoComponent, int]:
    """Return the growth of each component between two moments, with its garbage."""
    profile = profile_of(release)
    model = GoModel(profile)
    old, new = model.step(before).components, model.step(after).components
    growth = {c: GARBAGE_FACTOR * (new[c].likely - old[c].likely) for c in GoComponent}
    stack_bytes = stacks(after, profile).likely - stacks(before, profile).likely
    # Much of a connection's buffers is never written, and so never becomes resident.
    growth[GoComponent.CONNECTIONS] //= GARBAGE_FACTOR
    growth[GoComponent.CONNECTIONS] += stack_bytes
    return growth


def peak_growth(
    release: str,
    start: Counts,
    moments: Iterable[Counts],
    bursts: Mapping[str, list[Read]],
    mapped_bytes: int,
) -> tuple[int, str]:
    """Return the highest growth at any of these moments, or during a burst of reads.

    Args:
        mapped_bytes: the growth of the backend's resident pages on miniet.
    Returns:
        The bytes, and the name of the burst that causes most of them, or "".
    """
    peaks = []
    for counts, name in (
        *((counts, "") for counts in moments),
        *((reads[0].counts, name) for name, reads in bursts.items() if reads),
    ):
        reads = bursts.get(name, [])
        growth = heap_growth(release, start, counts)
        growth[GoComponent.REQUESTS] = max(
            growth[GoComponent.REQUESTS], heap_bytes(reads)
        )
        # A read maps the pages of all values that it loads.
        pages_bytes = max([mapped_bytes, *(read.loaded_bytes for read in reads)])
        total = max(sum(growth.values()) + pages_bytes, 0)
        peaks.append((total, name if 2 * heap_bytes(reads) > total else ""))
    return max(peaks)
