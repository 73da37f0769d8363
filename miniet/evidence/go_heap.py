"""Reads a real etcd's heap from its metrics and, with --enable-pprof, its profile."""

from miniet.evidence.etcd_server import EtcdServer
from miniet.evidence.go_profile import GoProfile
from miniet.evidence.pages import Pages
from miniet.memory.go_memory import GoMemory


def read_heap(server: EtcdServer, *, collect: bool = False) -> GoMemory | None:
    """Read Go's own figures about its heap; None if neither page can be read.

    Args:
        collect: make the server collect its garbage first; needs --enable-pprof.
    """
    metrics, profile = server.metrics, _profile(server.pages, collect=collect)

    def figure(memstat: str, metric: str) -> int:
        """Read a figure from the profile if possible: its figures are of one moment."""
        if profile is not None:
            return profile.memstats.get(memstat, 0)
        return metrics.get(f"go_memstats_{metric}_bytes") or 0

    if profile is None and metrics.get("go_memstats_heap_alloc_bytes") is None:
        return None
    return GoMemory(
        version=metrics.label("go_info", "version").removeprefix("go"),
        heap_alloc_bytes=figure("HeapAlloc", "heap_alloc"),
        heap_in_use_bytes=figure("HeapInuse", "heap_inuse"),
        heap_idle_bytes=figure("HeapIdle", "heap_idle"),
        heap_released_bytes=figure("HeapReleased", "heap_released"),
        stack_in_use_bytes=figure("Stack", "stack_inuse"),
        next_gc_bytes=figure("NextGC", "next_gc"),
        is_collected=collect and profile is not None,
        bytes_by_component=None if profile is None else profile.bytes_by_component,
    )


def _profile(pages: Pages, *, collect: bool) -> GoProfile | None:
    """Read the heap profile; None without --enable-pprof.

    `collect` forces two collections, because objects in a sync.Pool are freed only by
    the second.
    """
    if collect:
        pages.read("/debug/pprof/heap?gc=1&debug=1")
    query = "gc=1&debug=1" if collect else "debug=1"
    text = pages.read(f"/debug/pprof/heap?{query}")
    try:
        return None if text is None else GoProfile.parse(text)
    except ValueError:
        return None  # the server has another page at this path
