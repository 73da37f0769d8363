"""Interrupts and repeats requests, log rotation, snapshot transfers and startups.

`law.py` describes the checks.
"""

import pytest

from tests.property.interrupted import works
from tests.property.interrupted.interruptions import (
    cancels,
    disconnects,
    disk_errors,
    kills,
    retries,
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


def test_first_snapshot_transfer_can_be_repeated_after_the_process_is_killed():
    require_repeatable(works.FIRST_TRANSFER, kills)


@pytest.mark.parametrize("name", ["DEFRAGMENTATION", "COMPACTION", "BACKUP", "HASHING"])
def test_canceled_call_can_be_repeated_later(name):
    require_repeatable(getattr(works, name), cancels)


def test_canceled_defragmentation_can_be_repeated_immediately():
    require_repeatable(works.DEFRAGMENTATION, retries)


@pytest.mark.parametrize("name", works.STARTUPS)
def test_member_can_start_again_after_being_killed_during_startup(name):
    require_repeatable(works.STARTUPS[name], kills)
