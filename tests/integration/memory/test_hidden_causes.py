"""Each sentence and figure of a summary agrees with what the generator did."""

from contextlib import nullcontext

import pytest

from tests.integration.memory.hidden_causes import CAUSES, errors_of
from tests.integration.memory.trace_clock import measured_peaks

pytestmark = [pytest.mark.traced, pytest.mark.extended]


@pytest.mark.parametrize("seed", range(len(CAUSES)), ids=CAUSES)
def test_summary_names_only_the_planted_cause(seed):
    needs_walk = CAUSES[seed] == "uncounted"
    with measured_peaks() if needs_walk else nullcontext():
        summary, errors = errors_of(seed)
    assert errors == [], summary
