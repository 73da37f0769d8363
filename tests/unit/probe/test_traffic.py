"""The size of a raft log whose WAL cannot be read."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from miniet.common.units import MIB
from miniet.memory.counts import Counts
from miniet.probe.metrics import MetricSample
from miniet.probe.traffic import Traffic, estimate_payload
from miniet.releases import release_of


def traffic(*, puts, put_bytes, revision, entries, last):
    counts = Counts(
        put_total=puts,
        put_bytes_total=put_bytes,
        current_revision=revision,
        raft_entry_count=entries,
        raft_last_index=last,
    )
    return Traffic(MetricSample(series={}), counts, release_of("3.6"))


WHOLE = traffic(puts=1000, put_bytes=34 * MIB, revision=1001, entries=1004, last=1004)
TRUNCATED = traffic(
    puts=100_000, put_bytes=200 * MIB, revision=100_001, entries=5000, last=100_000
)
RESTARTED = traffic(puts=1, put_bytes=2, revision=3002, entries=3005, last=3005)


@pytest.mark.parametrize("profiled", [None, 3 * MIB])
def test_size_of_an_uncompacted_raft_log_is_the_total_size_of_all_writes(profiled):
    assert estimate_payload(WHOLE, profiled) == (
        34 * MIB,
        "the total size of all writes",
    )


def test_size_of_a_compacted_raft_log_is_estimated_from_the_mean_write_size():
    assert estimate_payload(TRUNCATED, None) == (10 * MIB, "the mean size of writes")


@pytest.mark.parametrize("member", [TRUNCATED, RESTARTED])
def test_raft_log_size_estimate_prefers_the_heap_profile_to_the_mean_write_size(member):
    payload, basis = estimate_payload(member, 86 * MIB)
    assert (payload // MIB, basis) == (80, "the heap profile")


def test_raft_log_size_is_unknown_if_entries_predate_a_restart():
    assert estimate_payload(RESTARTED, None) is None


@given(st.integers(0, 1 << 36), st.integers(1, 10**6))
def test_raft_payload_size_can_be_recovered_from_its_estimated_heap_size(
    payload, count
):
    heap = WHOLE.log_heap_bytes(payload, count)
    assert abs(WHOLE.payload_of_heap(heap, count) - payload) <= 1
