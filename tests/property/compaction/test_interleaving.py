"""State machines that interleave compactions with everything else."""

import pytest
from hypothesis.stateful import run_state_machine_as_test

from tests.property.machines import effort
from tests.property.store_machine import REACHED, LmdbMachine, MemoryMachine

SITUATIONS = {
    # Each representation of a key's history that a compaction must shorten.
    "newest generation in bytes",
    "newest generation in bytearray",
    "no closed generation",
    "one closed generation",
    "several closed generations",
    "only a tombstone left",
    "key removed",
    "several generations removed",
    "several closed generations left",
    # Both sides of the index's thresholds.
    "index compacted in several steps",
    "count from the key logs",
    "count by scan",
    # Operations that overlap with a compaction.
    "repeated compaction",
    "overlapping compactions",
    "write during a compaction",
    "restart during a compaction",
    "compaction waits for an open read",
    "open reads from before and after a compaction",
    "compaction runs beside a newer open read",
    "watcher behind a compaction",
}


@pytest.mark.extended
@pytest.mark.parametrize(
    ("machine", "examples", "further_situations"),
    [
        (MemoryMachine, 80, set()),
        (LmdbMachine, 60, {"defragmentation during a compaction"}),
    ],
    ids=["memory", "lmdb"],
)
def test_any_interleaving_matches_the_model(machine, examples, further_situations):
    REACHED.clear()
    run_state_machine_as_test(machine, settings=effort(examples, steps=20))
    assert set(REACHED) == SITUATIONS | further_situations
