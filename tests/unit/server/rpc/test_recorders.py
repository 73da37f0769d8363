"""What the server counts as it happens."""

import pytest

from miniet.server.rpc.recorders import (
    CallCounters,
    CallMetrics,
    Durations,
    Histogram,
    doubling,
)
from miniet.server.rpc.rpc_errors import Code


@pytest.mark.parametrize(
    ("value", "counts"),
    [
        (0.0, [1, 0, 0]),
        (1.0, [1, 0, 0]),
        (1.001, [0, 1, 0]),
        (2.0, [0, 1, 0]),
        (2.5, [0, 0, 1]),
    ],
)
def test_histogram_counts_a_value_in_the_first_matching_bucket(
    value: float, counts: list[int]
) -> None:
    histogram = Histogram("name", "help", (1.0, 2.0))
    histogram.observe(value)
    assert (histogram.counts, histogram.sum) == (counts, value)


def test_each_exponential_bucket_bound_is_twice_the_previous_one() -> None:
    assert doubling(0.5, 4) == (0.5, 1.0, 2.0, 4.0)


def test_members_do_not_share_duration_histograms() -> None:
    one, other = Durations(), Durations()
    one.wal_fsync_s.observe(1.0)
    assert sum(other.wal_fsync_s.counts) == 0


def test_call_is_counted_by_its_code_when_it_ends() -> None:
    calls = CallCounters("etcdserverpb.KV", "Put", "unary")
    calls.started += 2
    calls.end(Code.RESOURCE_EXHAUSTED, 0.3)
    assert calls.handled[8] == sum(calls.handled) == 1
    assert [each.sum for each in calls.handling_s] == [0.3, 0.0]
    assert repr(calls) == "<CallCounters etcdserverpb.KV/Put started=2 handled=1>"


def test_client_version_labels_are_bounded_in_length_and_number() -> None:
    metrics = CallMetrics()
    metrics.count_request("unary", "x" * 1000)
    assert metrics.requests == {("unary", "unknown"): 1}
    for number in range(1000):
        metrics.count_request("stream", str(number))
    metrics.count_request("stream", "1")
    assert metrics.requests["stream", "1"] == 2
    assert len(metrics.requests) < 110
    assert metrics.requests.total() == 1002
