"""Peaks between captures, and growth above the idle server."""

from hypothesis import given
from hypothesis import strategies as st

from miniet.diagnosis.pages.ledger import split_capture
from miniet.memory.parts import Method, Part
from miniet.report.palette import PARTS
from miniet.report.series import Share, Stack
from miniet.tools.lab.output.moments import growth_above, points_of
from tests.unit.tools.lab.records import MIB, capture, process, variant


def drawn_mib(*readings):
    """Return the RSS of each moment, given RSS and peak RSS of each capture."""
    stages = {
        f"{number}": capture(time_s=float(number), process=process(*reading))
        for number, reading in enumerate(readings)
    }
    return [
        each.stack.total_bytes / MIB
        for each in points_of(variant("v", stages), split_capture)
    ]


def test_peak_between_two_captures_is_drawn():
    assert drawn_mib((50, 50), (85, 319)) == [50, 319, 85]


def test_chart_shows_an_rss_peak_once_even_if_later_captures_report_it_again():
    assert drawn_mib((50, 50), (60, 300), (70, 300)) == [50, 300, 60, 70]


def test_chart_shows_a_second_lower_rss_peak_after_the_peak_counter_is_reset():
    assert drawn_mib((50, 50), (60, 300), (70, 200)) == [50, 300, 60, 200, 70]


def test_chart_omits_an_rss_peak_from_before_the_experiment():
    assert drawn_mib((50, 900), (60, 900)) == [50, 60]


def test_steady_growth_draws_no_extra_peak_points():
    assert drawn_mib((50, 50), (60, 60), (70, 70)) == [50, 60, 70]


def stack(sizes):
    return Stack({PARTS[p]: Share(n, Method.MEASURED, "") for p, n in sizes.items()})


def test_unexplained_growth_is_reduced_by_the_freed_heap_that_was_reused():
    idle = stack({Part.RUNTIME: 50, Part.FREED_HEAP: 10})
    loaded = stack({Part.RUNTIME: 50, Part.RAFT_LOG: 30, Part.UNEXPLAINED: 12})
    assert growth_above(idle, loaded) == stack({Part.RAFT_LOG: 30, Part.UNEXPLAINED: 2})


STACKS = st.dictionaries(st.sampled_from(Part), st.integers(0, 1000)).map(stack)


@given(STACKS, STACKS)
def test_growth_by_category_sums_to_the_total_growth(idle, later):
    grown = growth_above(idle, later)
    assert grown.total_bytes == max(later.total_bytes - idle.total_bytes, 0)
    assert all(grown.size(layer) > 0 for layer in grown.shares)
