"""Keeps the interpreter's own memory out of the measurements."""

import sys

import pytest


@pytest.fixture(autouse=True)
def no_interning(monkeypatch: pytest.MonkeyPatch) -> None:
    """pathlib interns each name, and now and then Python replaces that table: 2 MB."""
    monkeypatch.setattr(sys, "intern", lambda text: text)
