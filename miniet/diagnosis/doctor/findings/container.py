"""Rules about the container: its limit, past kills, and memory outside the process."""

from collections.abc import Iterator
from math import inf

from miniet.common.units import MIB, counted, rough_size, size
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.container import Charge
from miniet.diagnosis.doctor.finding import (
    Confidence,
    Finding,
    How,
    Severity,
    Step,
    by_hand,
)
from miniet.diagnosis.doctor.thresholds import (
    CACHE_BYTES_MIN,
    CACHE_RATIO,
    LIMIT_SHARE,
    PINNED_BYTES_MIN,
)
from miniet.diagnosis.doctor.usage import is_large
from miniet.diagnosis.evidence.model import Cgroup
from miniet.memory.parts import Part
from miniet.memory.predict.limit import CACHE_BYTES, rounded_limit
from miniet.releases import WAL_SEGMENT_BYTES

RAISE_LIMIT = by_hand("Raise the memory limit until the cause is fixed.")


def unreclaimable_bytes(case: Case) -> int:
    """Return the memory that counts towards an OOM kill now."""
    ledger, facts = case.ledger, case.facts
    if ledger.container and ledger.container.is_measured:
        return ledger.container.unreclaimable_bytes
    own = ledger.total_bytes - ledger.size(Part.MAPPED_FILE)
    own -= (case.capture.process and case.capture.process.lazy_free_bytes) or 0
    own += facts.tmpfs_bytes or facts.locked_bytes
    return max(own, ledger.container.unreclaimable_bytes if ledger.container else 0)


def highest_bytes(case: Case) -> int:
    """Return the most unreclaimable memory that this process is known to have had."""
    # Subtract mapped pages, which the kernel reclaims before an OOM kill.
    mapped = case.facts.counts.backend_size_bytes + case.release.program_bytes
    peak, go = (case.ledger.peak_bytes or 0) - mapped, case.capture.go
    if go and case.facts.defragment_count:  # the mapped backend may have been larger
        peak = min(peak, case.facts.heap_peak_bytes + go.stack_in_use_bytes)
    return max(peak, unreclaimable_bytes(case))


def killed_bytes(case: Case) -> int:
    """Return the memory at which the member was OOM-killed; 0 if that is unknown."""
    if not case.facts.was_oom_killed:
        return 0
    return max(_kill_sizes(case), default=case.ledger.limit_bytes or 0)


def near_limit(case: Case) -> Finding | None:
    """Find a member that was OOM-killed, or is close to a limit."""
    ledger, cgroup = case.ledger, case.facts.own_cgroup
    limit, high = ledger.limit_bytes, cgroup.high_bytes if cgroup else None
    used, step = highest_bytes(case), RAISE_LIMIT
    if limit and not case.is_running and _startup_heap(case) >= LIMIT_SHARE * limit:
        return _cannot_start(case, limit, used)
    if case.facts.was_oom_killed:
        title = "was OOM-killed"
    elif limit and used >= LIMIT_SHARE * limit:
        title = "is close to being OOM-killed"
    elif high and used >= LIMIT_SHARE * high:
        title = f"is close to being throttled at memory.high, {size(high)}"
        step = by_hand("Raise memory.high until the cause is fixed.")
    elif case.is_running and not (limit or cgroup or case.evidence.process):
        raise NotKnownError("--memory-limit")
    else:
        return None
    evidence = [f"The memory limit is {size(limit)}."] if limit else []
    if used:
        subject = "This process has had" if case.is_running else "Its data needs"
        evidence.append(f"{subject} {size(used)} of unreclaimable memory.")
    return Finding(
        kind="memory-limit",
        severity=Severity.SOON,
        title=f"The member {title}",
        evidence=[*evidence, *_past_kills(case)],
        steps=[step],
    )


def startup_limit_bytes(case: Case) -> int:
    """Return the memory limit that a stopped member needs in order to start.

    On a tmpfs, that includes its files, and two new WAL segments.
    """
    facts = case.facts
    heap = facts.heap_factor * highest_bytes(case) + facts.batch_bytes_max
    needed = heap + facts.release.program_bytes + CACHE_BYTES
    if case.evidence.configuration.has_memory_volume and (files := case.capture.files):
        needed += files.disk_bytes + (files.wal_bytes or 0) + 2 * WAL_SEGMENT_BYTES
    return rounded_limit(max(needed, killed_bytes(case) / LIMIT_SHARE))


def _startup_heap(case: Case) -> float:
    """Return the heap bytes at startup, including garbage from decoding the files."""
    return case.facts.with_garbage(highest_bytes(case), case.facts.heap_factor)


def _cannot_start(case: Case, limit: int, used: int) -> Finding:
    """Return the finding for a member whose startup needs more memory than `limit`."""
    advised, is_sure = startup_limit_bytes(case) // MIB, used >= limit
    is_down = is_sure and not case.files.is_in_use
    advice = f"First raise the memory limit to at least {advised} MiB."
    return Finding(
        kind="memory-limit",
        severity=Severity.STOPPED if is_down else Severity.SOON,
        confidence=Confidence.CERTAIN if is_sure else Confidence.LIKELY,
        title=f"The member cannot start under its memory limit of {size(limit)}",
        evidence=[
            "Before it serves, etcd loads the keyIndex and the whole WAL since its "
            f"last raft snapshot. That takes at least {size(used)}, and about "
            f"{rough_size(_startup_heap(case))} with Go's garbage.",
            *_past_kills(case),
        ],
        steps=[Step(How.BY_HAND, advice, demands_limit=True)],
        price="Other settings take effect only after a successful startup. Do not "
        "delete WAL files: they hold acknowledged writes.",
    )


def page_cache(case: Case) -> Finding | None:
    """Find a working set that looks alarming only because of the page cache."""
    ledger, container = case.ledger, case.ledger.container
    if container is None or not ledger.resident_bytes:
        raise NotKnownError("the member's own cgroup")
    working_set = container.working_set_bytes
    cache = container.charges.get(Charge.ACTIVE_CACHE, 0)
    unmapped = min(cache, working_set - ledger.resident_bytes)
    is_near_limit = working_set >= LIMIT_SHARE * (ledger.limit_bytes or inf)
    is_misleading = is_near_limit or working_set >= CACHE_RATIO * ledger.resident_bytes
    facts = case.facts
    if facts.is_just_restarted and not is_near_limit:
        backend = facts.counts.backend_size_bytes - ledger.size(Part.MAPPED_FILE)
        # Count only cache that can hold the database file. Right after a restart, the
        # rest is the WAL that startup read.
        unmapped = min(unmapped, backend)
    if unmapped < CACHE_BYTES_MIN or not is_misleading:
        return None
    return Finding(
        kind="page-cache",
        severity=Severity.PASSES,
        title=f"{size(cache)} of the working set are page cache",
        evidence=(
            f"The working set is {size(working_set)}, but RSS is "
            f"{size(ledger.resident_bytes)}.",
            *_backups(case),
            "A backup, or any other read of the data files, fills the container's page "
            "cache without raising RSS.",
            *[_MAY_BE_TMPFS] * (not container.is_measured),
        ),
        steps=[
            by_hand(
                "Page cache alone needs no higher limit. Alert on anonymous memory "
                "(container_memory_rss) instead of the working set."
            )
        ],
        price="The kernel reclaims the page cache before an OOM kill, but the kubelet "
        "counts its active part when it ranks pods for eviction.",
        confidence=Confidence.CERTAIN if container.is_measured else Confidence.LIKELY,
        resident_bytes=unmapped,
    )


_MAY_BE_TMPFS = (
    "cAdvisor also counts files on tmpfs as cache. They cannot be reclaimed, so check "
    "that the data directory is on a disk."
)


def pinned_files(case: Case) -> Finding | None:
    """Find data files that the kernel cannot reclaim."""
    facts = case.facts
    held = facts.tmpfs_bytes or facts.locked_bytes
    if held < PINNED_BYTES_MIN or not is_large(case, held):
        return None
    if facts.tmpfs_bytes:
        kind, title = "tmpfs", f"The data files on tmpfs take {size(held)} of memory"
        advice = "Move the data directory to a disk, or include its files in the limit."
        if facts.has_unlimited_wal_on_tmpfs:
            advice = "Move the data directory to a disk, or set max-wals above 0."
    else:
        kind, title = (
            "locked-pages",
            f"--memory-mlock pins {size(held)} of the backend",
        )
        advice = "Remove that flag, or include the whole backend in the limit."
    return Finding(
        kind=kind,
        title=title,
        evidence=(
            "These pages count against the memory limit, and the kernel cannot reclaim "
            "them before an OOM kill.",
        ),
        at_stake_bytes=held,
        basis="pages that would become reclaimable",
        steps=[by_hand(advice)],
        resident_bytes=held,
    )


def cgroup_notes(case: Case) -> Iterator[str]:
    """Yield notes on a cgroup limit or OOM kills shared with other processes."""
    cgroup = case.evidence.process.cgroup if case.evidence.process else None
    if cgroup is None:
        return
    if cgroup.limit_bytes and cgroup.is_limit_shared:
        yield (
            f"The limit of {size(cgroup.limit_bytes)} belongs to a parent cgroup, so "
            "other processes use it too."
        )
    if cgroup.oom_kill_count and case.facts.own_cgroup is None:
        yield (
            f"The kernel has OOM-killed {_killed_processes(cgroup)} in a "
            "cgroup that the member shares with other programs; see the kernel log."
        )


def _backups(case: Case) -> Iterator[str]:
    if count := case.facts.accepted_calls("Snapshot"):
        yield (
            f"The member has served {counted(count, 'backup')} of its backend of "
            f"{size(case.facts.counts.backend_size_bytes)}."
        )


def _past_kills(case: Case) -> Iterator[str]:
    cgroup = case.facts.own_cgroup
    if cgroup and cgroup.oom_kill_count:
        yield f"The kernel has OOM-killed {_killed_processes(cgroup)} in its cgroup."
        if cgroup.peak_bytes:
            yield f"The cgroup's highest usage was {size(cgroup.peak_bytes)}."
    if kills := _kill_sizes(case):
        yield f"At the last kill, it had {size(kills[-1])} of anonymous memory."
    if count := case.evidence.configuration.restart_count:
        yield f"Its container has restarted {counted(count, 'time')}."


def _kill_sizes(case: Case) -> list[int]:
    events = case.evidence.log.events if case.evidence.log else ()
    return [event.value for event in events if event.kind == "oom" and event.value]


def _killed_processes(cgroup: Cgroup) -> str:
    """Return the exact number, or a lower bound if there may have been group kills.

    A group kill usually counts its first victim twice, and every other process once.
    """
    count, group_kills = cgroup.oom_kill_count or 0, cgroup.group_kill_count
    if cgroup.version == 1:
        group_kills = 0
    doubles = count // 2 if group_kills is None else min(group_kills, count // 2)
    killed = counted(count - doubles, "process", "processes")
    return f"at least {killed}" if doubles else killed
