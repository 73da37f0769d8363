"""Each sentence and figure of a summary agrees with what the generator did."""

import pytest

from tests.memory.hidden_causes import CAUSES, errors_of

pytestmark = [pytest.mark.traced, pytest.mark.extended]


@pytest.mark.parametrize("seed", range(len(CAUSES)), ids=CAUSES)
def test_summary_has_the_hidden_cause_and_no_other(seed):
    summary, errors = errors_of(seed)
    assert errors == [], summary
