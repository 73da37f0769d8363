"""Each printed figure of a trace agrees with the reference, or is marked with `~`."""

import pytest

from tests.integration.memory.histories import compare

pytestmark = pytest.mark.traced


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("seed", "load_count", "is_exhausted"),
    [
        pytest.param(9, 2, False, marks=pytest.mark.extended),
        pytest.param(11, 3, True, marks=pytest.mark.extended),
        pytest.param(20, 2, False, marks=pytest.mark.extended),
        pytest.param(5, 8, False, marks=pytest.mark.extended),
        *(pytest.param(n, 8, n > 17, marks=pytest.mark.slow) for n in range(11, 21)),
    ],
)
def test_each_printed_value_matches_the_reference_or_is_labelled_as_estimated(
    seed, load_count, is_exhausted
):
    trace, figures = compare(seed, is_exhausted=is_exhausted, load_count=load_count)
    assert [each for each in figures if each.is_wrong] == [], trace
    allowed = 0.5 if is_exhausted else 0.1
    assert sum(each.is_estimate for each in figures) < allowed * len(figures), trace
