"""A change of a trace's output must show in the diff of `outputs/`."""

import pytest

from tests.integration.memory.outputs import LOADS, output_of, path_of

pytestmark = pytest.mark.traced


@pytest.mark.parametrize("name", LOADS)
def test_trace_output_matches_the_golden_file(name):
    hint = (
        f"to accept the change, run: python -m tests.integration.memory.outputs {name}"
    )
    assert output_of(name) == path_of(name).read_text("utf-8"), hint
