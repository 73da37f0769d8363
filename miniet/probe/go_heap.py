"""Reads a real etcd's heap from its metrics and, with --enable-pprof, its profile."""

from miniet.memory.go_memory import GoMemory
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.heap_owners import bytes_by_component
from miniet.probe.heap_profile import HeapProfile, parse_text
from miniet.probe.metrics import MetricSample
from miniet.probe.pages import Pages

_PATH = "/debug/pprof/heap"


def read_heap(server: EtcdServer, *, collect: bool = False) -> GoMemory | None:
    """Read Go's heap statistics; None if both metrics and profile are unavailable.

    Args:
        collect: force a garbage collection first; needs --enable-pprof.
    """
    profile = read_profile(server.pages, collect=collect)
    return go_memory(server.metrics, profile, is_collected=collect)


def read_profile(pages: Pages, *, collect: bool = False) -> HeapProfile | None:
    """Fetch the heap profile; None without --enable-pprof.

    `collect` forces two collections, because only the second frees a sync.Pool.
    """
    query = "gc=1&debug=1" if collect else "debug=1"
    if collect:
        pages.read(f"{_PATH}?{query}")
    return parse_text(pages.read(f"{_PATH}?{query}") or "", _PATH)


def go_memory(
    metrics: MetricSample, profile: HeapProfile | None, *, is_collected: bool = False
) -> GoMemory | None:
    """Combine a scrape and a profile; None if neither has Go's heap statistics."""
    memstats = profile.memstats if profile else {}

    def size(memstat: str, metric: str) -> int:
        return memstats.get(
            memstat, metrics.integer(f"go_memstats_{metric}_bytes") or 0
        )

    if not size("HeapAlloc", "heap_alloc") or not size("NextGC", "next_gc"):
        return None
    components = None
    if profile is not None and profile.shows_live_heap:
        components = bytes_by_component(profile)
    # In Prometheus, a target's own label `version` replaces Go's.
    version = metrics.label("go_info", "version")
    return GoMemory(
        version=version.removeprefix("go") if version.startswith("go1.") else "",
        heap_alloc_bytes=size("HeapAlloc", "heap_alloc"),
        heap_in_use_bytes=size("HeapInuse", "heap_inuse"),
        heap_idle_bytes=size("HeapIdle", "heap_idle"),
        heap_released_bytes=size("HeapReleased", "heap_released"),
        stack_in_use_bytes=size("Stack", "stack_inuse"),
        next_gc_bytes=size("NextGC", "next_gc"),
        is_collected=is_collected and profile is not None,
        bytes_by_component=components,
    )
