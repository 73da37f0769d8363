"""Whole reports stay as they were saved, until someone has read their diff."""

import pytest

from tests.unit.diagnosis.doctor.reports import FOLDER, LOADS, reports_of


@pytest.mark.parametrize("name", LOADS)
def test_report_matches_the_golden_file(name):
    saved = (FOLDER / f"{name}.txt").read_text("utf-8")
    assert reports_of(name) == saved, (
        "run python -m tests.unit.diagnosis.doctor.reports"
    )
