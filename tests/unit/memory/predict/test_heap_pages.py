"""What of Go's heap stays resident, as measured in the case study (MiB)."""

import pytest

from miniet.memory.predict.heap_pages import HeapPages
from miniet.memory.predict.prediction import NOTHING, Band

MIB = 2**20
LIVE = 1_012


def band(mib: float) -> Band:
    return Band(*[round(mib * MIB)] * 3)


def heap(*, gogc: int = 100, keeps_freed: bool = False) -> HeapPages:
    return HeapPages(gogc, keeps_freed=keeps_freed, kept_share=0.5)


def step(
    pages: HeapPages,
    live: float,
    *,
    churn: float = 0,
    burst: float = 0,
    idle_s: float = 0,
) -> Band:
    return pages.step(
        band(live),
        dropped=NOTHING,
        burst=band(burst),
        churn=band(churn),
        idle_s=idle_s,
    )


@pytest.mark.parametrize(("gogc", "measured"), [(100, 1_921), (50, 1_621)])
def test_load_grows_the_heap_to_the_gc_goal(gogc: int, measured: int) -> None:
    loaded = step(heap(gogc=gogc), LIVE, churn=7_000)
    assert loaded.low < measured * MIB < loaded.high
    assert loaded.likely == pytest.approx(measured * MIB, rel=0.1)


def test_small_amount_of_garbage_grows_the_heap_only_by_its_size() -> None:
    assert step(heap(), LIVE, churn=10).likely == (LIVE + 10) * MIB


def test_idle_heap_returns_pages_to_the_os() -> None:
    """Measured after 5 minutes: 1,166 to 1,182."""
    pages = heap()
    step(pages, LIVE, churn=7_000)
    assert step(pages, LIVE, idle_s=60).likely > 1_900 * MIB
    rested = step(pages, LIVE, idle_s=240)
    assert rested.likely == pytest.approx(1_175 * MIB, rel=0.02)


def test_pages_freed_with_madv_free_stay_resident() -> None:
    """Measured after 8 minutes: 1,943 of 1,944."""
    pages = heap(keeps_freed=True)
    loaded = step(pages, LIVE, churn=7_000)
    assert step(pages, LIVE, idle_s=480) == loaded


def test_pages_stay_resident_after_an_allocation_burst() -> None:
    """Measured: 955 after four ranges of 100 at once, each twice its size."""
    after = step(heap(), 117, churn=800, burst=800)
    assert after.low < 955 * MIB < after.high


def test_forced_gc_releases_only_part_of_the_free_pages() -> None:
    pages = heap()
    step(pages, LIVE, churn=7_000)
    pages.collect()
    after = step(pages, 10)
    assert after.low == 10 * MIB
    assert after.likely == pytest.approx(0.5 * 2 * LIVE * MIB, rel=0.01)


def test_restart_resets_resident_pages() -> None:
    pages = heap()
    step(pages, LIVE, churn=7_000)
    pages.restart()
    assert step(pages, 10).likely == 10 * MIB


def test_lower_bound_of_resident_heap_assumes_that_an_unobserved_gc_ran() -> None:
    """Measured: 1,262 to 1,394 right after a defragmentation."""
    pages = heap()
    step(pages, LIVE, churn=7_000)
    after = step(pages, LIVE, churn=10)
    assert after.low < 1_262 * MIB
    assert after.likely > 1_900 * MIB


def test_stack_pages_stay_resident_after_clients_disconnect() -> None:
    """Measured: 50 MiB more than before, moments after 1,000 streams were closed."""
    pages = heap()
    pages.step(
        band(20), dropped=NOTHING, burst=NOTHING, churn=band(20), stacks=band(30)
    )
    assert step(pages, 5).likely == 70 * MIB


def test_gomemlimit_caps_the_garbage_but_not_the_live_heap() -> None:
    pages = HeapPages(100, keeps_freed=False, kept_share=0.5, limit_bytes=1_200 * MIB)
    assert step(pages, LIVE, churn=7_000).likely == 1_200 * MIB
    assert step(pages, 1_300, churn=7_000).likely == 1_300 * MIB


def test_frequent_gc_releases_freed_pages() -> None:
    """Measured: 84 MiB resident 94,000 small puts after 1,000 MiB had left the log."""
    pages = heap()
    step(pages, LIVE, churn=7_000)
    assert step(pages, 7, churn=1_000).likely < 100 * MIB
