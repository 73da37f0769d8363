"""Fixtures for the doctor's tests."""

import pytest


@pytest.fixture
def short_timeline(monkeypatch):
    """Spare tests that read no timeline the ledger for each of its 400 points."""
    monkeypatch.setattr("miniet.diagnosis.doctor.period.POINTS", 8)
