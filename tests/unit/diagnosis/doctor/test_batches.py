"""The limit follows the largest batch that a defragmentation copies."""

import random
from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.causes import _counted
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence import Evidence
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.merge import merge
from miniet.diagnosis.evidence.model import Kind
from miniet.memory.files import Damage, Files
from miniet.memory.predict.planned_member import pair_bytes
from tests.support.ablation.rules import DEMAND, WITHHELD
from tests.unit.diagnosis.doctor.members import on_host, page, scraped

KEY = b"/app/key"
SMALL, LARGE = [100] * 200_000, [MIB] * 300
SPREAD = random.Random(0).sample(SMALL + LARGE, len(SMALL + LARGE))


def scanned(live, old=(), heap_mib=40, **options):
    """Return a member with values of these sizes, in this order, under one prefix."""
    tally = KeyTally()
    for size in live:
        tally.note_value(KEY, size)
    for size in old:
        tally.note_history(KEY, size)
    row = tally.row(KEY)
    row.key_count, row.value_bytes = len(live), sum(live)
    row.old_revision_count, row.old_revision_bytes = len(old), sum(old)
    db = sum(pair_bytes(len(KEY) + size) for size in (*live, *old)) / MIB
    evidence = scraped(keys=len(live), puts=len(live) + len(old), live=heap_mib, db=db)
    return on_host(replace(evidence, keys=tally.facts(**options)))


def needed_bytes(evidence):
    return miniet.diagnose(evidence).observed_limit.largest.live_bytes


@pytest.mark.parametrize(("live", "old"), [(SMALL + LARGE, []), (SMALL, LARGE + SMALL)])
def test_advised_limit_covers_defragmenting_consecutive_large_values(live, old):
    assert 2 * sum(LARGE) < needed_bytes(scanned(live, old)) < 2.5 * sum(LARGE)


@pytest.mark.parametrize(("live", "old"), [(SPREAD, []), (SMALL, SPREAD)])
def test_evenly_spread_large_values_are_not_treated_as_consecutive(live, old):
    assert needed_bytes(scanned(live, old)) < sum(LARGE) / 2


def test_defragmentation_is_assumed_to_copy_at_most_10000_records_per_batch():
    batch = Facts(scanned([4000] * 30_000, [4000] * 30_000)).batch_bytes_max
    assert batch == pytest.approx(10_000 * pair_bytes(len(KEY) + 4000), rel=0.01)


def test_advised_limit_assumes_large_values_are_adjacent_if_scanned_via_the_api():
    evidence = scanned([100], SPREAD, estimated={"old_revision_bytes": "versions"})
    assert needed_bytes(evidence) > 2 * sum(LARGE)


@pytest.mark.extended
def test_advised_limit_allows_for_large_values_becoming_adjacent_after_deletes():
    report = page(scanned(SPREAD * 5, heap_mib=230))
    assert "Delete the keys" in report
    assert int(DEMAND.search(report)[1]) * MIB > 2 * 5 * sum(LARGE)


def without_record_sizes(evidence):
    document = evidence.to_json()
    for name in ("live_records", "old_records"):
        document["keys"].pop(name, None)
    return Evidence.from_json(document)


def test_no_memory_limit_is_advised_if_saved_evidence_lacks_value_sizes():
    assert WITHHELD in page(without_record_sizes(scanned(SMALL + LARGE)))


def test_snapshot_file_overrides_a_key_scan_that_is_partial_or_lacks_value_sizes():
    full = scanned(SMALL + LARGE)
    snapshot = replace(Evidence.part(Kind.DATA, "backup.db"), keys=full.keys)
    partial = replace(full, keys=KeyTally().facts(is_complete=False))
    for first in (partial, without_record_sizes(full)):
        assert merge([first, snapshot]).keys is full.keys


def test_report_does_not_ask_for_the_data_directory_if_it_is_damaged():
    evidence = scanned(SMALL + LARGE)
    damage = Damage(path="backup.db", offset=0, message="the file is truncated")
    files = Files(path="backup.db", store="bbolt", disk_bytes=MIB, damages=(damage,))
    capture = replace(evidence.capture, files=files)
    keys = KeyTally().facts(is_complete=False)
    report = page(replace(evidence, capture=capture, keys=keys))
    assert "which the damaged files do not show" in report
    assert "the member's data directory" not in report


@pytest.mark.parametrize(
    ("later", "is_in_use", "is_covered"),
    [([], None, True), ([MIB], True, True), ([MIB], None, False), (LARGE, True, False)],
)
def test_value_sizes_come_only_from_a_current_copy_or_the_members_own_file(
    later, is_in_use, is_covered
):
    old = scanned(SMALL)
    files = Files(path="db", store="bbolt", disk_bytes=MIB, is_in_use=is_in_use)
    capture = replace(old.capture, files=files)
    data = replace(Evidence.part(Kind.DATA, "db"), keys=old.keys, capture=capture)
    evidence = merge([replace(scanned(SMALL + later), keys=None), data])
    likely, most = Facts(evidence).batch_range
    assert (likely == most) == is_covered
    # Otherwise only the backend's size bounds the batch, which suffices if it is small.
    assert ("depends on the sizes of the values" in page(evidence)) == (later is LARGE)


def test_no_memory_limit_is_advised_if_old_revisions_may_contain_large_values():
    """One key has grown to 4 kB, and another has shrunk from 1 MiB."""
    guess = scanned([4000, 1], [4000] * 200_000, estimated={"old_revision_bytes": "-"})
    assert WITHHELD in page(replace(scanned([4000, 1], SMALL + LARGE), keys=guess.keys))


def test_reported_lease_growth_does_not_assume_zero_leases_after_a_restart():
    before = scraped(entries=120_000)
    after = scraped(entries=220_000, granted=100_000, live=120)
    cases = [Case(each) for each in (before, after)]
    assert _counted(*cases, MIB).evidence == "Leases rose by 100,000."
