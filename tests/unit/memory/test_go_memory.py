"""What Go's figures say of the live heap."""

import pytest

from miniet.memory.go_memory import GoMemory

MIB = 1 << 20


def memory(version: str, next_gc_mib: float, alloc_mib: int = 500) -> GoMemory:
    return GoMemory(
        version=version,
        heap_alloc_bytes=alloc_mib * MIB,
        heap_in_use_bytes=0,
        heap_idle_bytes=0,
        heap_released_bytes=0,
        stack_in_use_bytes=20 * MIB,
        next_gc_bytes=round(next_gc_mib * MIB),
    )


@pytest.mark.parametrize(
    ("version", "gogc", "next_gc_mib"),
    [("1.16.3", 100, 200), ("1.19.8", 100, 220), ("1.26.8", 50, 160), ("", 100, 220)],
)
def test_live_heap_is_derived_from_the_next_gc_goal(
    version: str, gogc: int, next_gc_mib: float
) -> None:
    assert memory(version, next_gc_mib).live_bytes(gogc) == 100 * MIB


def test_live_heap_is_capped_at_the_allocated_heap() -> None:
    assert memory("1.19.8", 2000, alloc_mib=30).live_bytes() == 30 * MIB
