"""`Container`: the memory that the kernel charges to a member's cgroup.

    usage       = unreclaimable + active page cache + inactive page cache
    working set = usage - inactive page cache        what `kubectl top` shows

Only unreclaimable memory causes an OOM kill. RSS differs from both totals: it includes
the database's mapped pages, whichever cgroup they are charged to, and excludes the page
cache of other files.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence import series


class Charge(StrEnum):
    """A kind of memory in a cgroup; the value is its name in JSON."""

    ANONYMOUS = "anonymous"
    PINNED = "pinned"
    KERNEL = "kernel"
    ACTIVE_CACHE = "active-cache"
    INACTIVE_CACHE = "inactive-cache"

    @property
    def label(self) -> str:
        """The name in reports."""
        return _LABELS[self]

    @property
    def is_reclaimable(self) -> bool:
        """Whether the kernel frees this memory before it kills a process."""
        return self in (Charge.ACTIVE_CACHE, Charge.INACTIVE_CACHE)


_LABELS = {
    Charge.ANONYMOUS: "heap and stacks",
    Charge.PINNED: "tmpfs and locked pages",
    Charge.KERNEL: "kernel and sockets",
    Charge.ACTIVE_CACHE: "active page cache",
    Charge.INACTIVE_CACHE: "inactive page cache",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """The memory usage of a member's own cgroup."""

    usage_bytes: int
    working_set_bytes: int
    unreclaimable_bytes: int
    charges: Mapping[Charge, int]
    """Bytes by kind of memory. They add up to `usage_bytes`."""
    is_measured: bool
    """True if the values come from the cgroup itself. False if they come from cAdvisor,
    which counts tmpfs and kernel memory as cache."""
    peak_bytes: int | None = None
    """Highest usage, with the page cache, since the cgroup was created."""


def container_of(facts: Facts, anonymous_bytes: int) -> Container | None:
    """Split the container's memory usage by kind; None if no source reports it.

    Args:
        anonymous_bytes: the ledger's heap and stacks, used if cAdvisor reports no RSS.
    """
    cgroup = facts.own_cgroup
    if cgroup and cgroup.usage_bytes and cgroup.anonymous_bytes is not None:
        # The kernel counts lazily freed pages both as anonymous memory and as inactive
        # cache. Subtract them from the anonymous memory, so that they count only once.
        process = facts.capture.process
        lazy = (process and process.lazy_free_bytes) or 0
        known = {
            Charge.ANONYMOUS: max(0, cgroup.anonymous_bytes - lazy),
            Charge.INACTIVE_CACHE: cgroup.inactive_file_bytes or 0,
            Charge.PINNED: (cgroup.shmem_bytes or 0) + (cgroup.unevictable_bytes or 0),
            Charge.KERNEL: cgroup.kernel_bytes or 0,
        }
        return _split(cgroup.usage_bytes, known, True, cgroup.peak_bytes)
    if working_set := facts.total(series.WORKING_SET):
        usage = max(working_set, facts.total(series.USAGE))
        known = {
            Charge.INACTIVE_CACHE: usage - working_set,
            Charge.ANONYMOUS: facts.total(series.CONTAINER_RSS) or anonymous_bytes,
            Charge.PINNED: facts.tmpfs_bytes or facts.locked_bytes,
        }
        return _split(usage, known, False, None)
    return None


def _split(
    usage: int, known: Mapping[Charge, int], is_measured: bool, peak: int | None
) -> Container:
    """Divide `usage` among the `known` kinds of memory; the rest is active cache.

    The kernel's counters are not read at one instant, so they may add up to more than
    `usage`. Each kind is therefore capped at the bytes that remain.
    """
    charges: dict[Charge, int] = {}
    for charge, size in known.items():
        charges[charge] = min(size, usage - sum(charges.values()))
    charges[Charge.ACTIVE_CACHE] = usage - sum(charges.values())
    return Container(
        usage_bytes=usage,
        working_set_bytes=usage - charges[Charge.INACTIVE_CACHE],
        unreclaimable_bytes=sum(n for c, n in charges.items() if not c.is_reclaimable),
        charges={charge: charges[charge] for charge in Charge if charges.get(charge)},
        is_measured=is_measured,
        peak_bytes=peak,
    )
