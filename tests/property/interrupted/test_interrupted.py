"""The law of `law.py`, for the log, a leader's snapshot and each kind of startup."""

import pytest

from tests.property.interrupted import works
from tests.property.interrupted.interruptions import (
    disconnects,
    disk_errors,
    kills,
    stops,
)
from tests.property.interrupted.law import require_repeatable

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("interruptions", [kills, stops])
def test_interrupted_writes_are_applied_once_or_not_at_all(interruptions):
    require_repeatable(works.WRITES, interruptions)


@pytest.mark.parametrize("interruptions", [kills, disk_errors])
def test_interrupted_log_rotation_can_be_repeated(interruptions):
    require_repeatable(works.LOG_ROTATION, interruptions)


@pytest.mark.parametrize("interruptions", [kills, disk_errors, stops, disconnects])
def test_interrupted_snapshot_transfer_can_be_repeated(interruptions):
    require_repeatable(works.SNAPSHOT_TRANSFER, interruptions)


@pytest.mark.parametrize("name", works.STARTUPS)
def test_killed_startup_can_be_repeated(name):
    require_repeatable(works.STARTUPS[name], kills)
