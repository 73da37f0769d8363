"""Snapshots of real etcds, kept in `data`; its `make.py` says what is in them."""

import gzip
import json
from pathlib import Path

import pytest

from miniet.memory.datadir import read
from miniet.memory.prefixes import PrefixTally
from tests.unit.memory.datadir.data.make import DATA

# The range that was deleted just before the compaction, and one key after it. From 3.6
# on, the deletions at the revision of the compaction are still there.
DELETED_BEFORE, REVIVED = 12, 7


@pytest.fixture(params=["3.4", "3.6"])
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def snapshot(release: str, tmp_path: Path) -> Path:
    path = tmp_path / "snapshot.db"
    path.write_bytes(gzip.decompress((DATA / f"etcd-{release}.db.gz").read_bytes()))
    return path


def test_snapshot_counts_match_the_values_etcd_reported(
    snapshot: Path, release: str
) -> None:
    tally = PrefixTally()
    capture = read(snapshot, tally=tally)
    counts, total = capture.counts, tally.root.total()
    assert capture.product == f"etcd {release}"
    assert capture.files is not None
    assert not capture.files.damages
    assert counts.key_count == total.key_count
    assert counts.attached_key_count == total.leased_key_count
    assert json.loads((DATA / f"etcd-{release}.json").read_bytes()) == {
        "revision": counts.current_revision,
        "key_count": counts.key_count,
        "value_bytes": total.value_bytes,
        "leased_key_count": counts.attached_key_count,
    }
    assert (counts.lease_count, counts.keyed_lease_count) == (2, 1)


def test_tombstones_kept_by_a_compaction_are_counted_in_the_index(
    snapshot: Path, release: str
) -> None:
    kept = DELETED_BEFORE if release == "3.6" else 0
    gone = DELETED_BEFORE - REVIVED if release == "3.6" else 0
    counts = read(snapshot).counts
    assert counts.index_key_count == counts.key_count + 1 + gone
    assert counts.index_generation_count == counts.index_key_count + 1 + kept
    assert counts.index_revision_count == 70 + kept
