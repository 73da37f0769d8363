"""The estimate of etcd's growth, against recorded measurements."""

from collections import Counter

import pytest

from miniet.common.units import MIB
from miniet.memory.counts import Counts
from miniet.trace.data.etcd_growth import Burst, Read, buffer_bytes, peak_growth
from miniet.trace.keys.key_tally import range_name

FAN_OUTS = [
    (178, 819_604, 10, 130),
    (174, 891_212, 1, 72),
    (128, 520_351, 3, 54),
    (124, 449_331, 10, 70),
]
"""Watchers, value size, puts, and the growth of etcd 3.6.14's peak RSS in MiB.

Each is the median of five runs of `benchmarks/trace_estimate.py ETCD SEED fan_out`, for
the seeds 0 to 3. The runs of one seed differ by up to a factor of 2.2.
"""


@pytest.mark.parametrize(("watchers", "size", "puts", "measured_mib"), FAN_OUTS)
def test_estimate_for_watch_fan_out_is_within_a_factor_of_two_of_real_etcd(
    watchers, size, puts, measured_mib
):
    event = Read(range_name(b"/config/", b"/config0"), 0, size, "watcher")
    counts = Counts(
        connection_count=watchers,
        watcher_count=watchers,
        raft_entry_count=puts,
        raft_payload_bytes=puts * size,
    )
    burst = Burst(counts, Counter({event: watchers}), watchers * event.heap_bytes)
    estimate, _ = peak_growth("3.6", Counts(), [], {"watch events": burst}, 0)
    estimate += buffer_bytes(puts * size, puts * size**2)
    assert measured_mib / 2 < estimate / MIB < measured_mib * 2


@pytest.mark.parametrize(
    ("release", "measured_mib"), [("3.4", 60), ("3.5", 39), ("3.6", 39), ("3.7", 52)]
)
def test_estimate_for_3000_keep_alive_streams_is_close_to_the_measurement(
    release, measured_mib
):
    moments = [Counts(connection_count=1, calls_in_flight=3000)]
    estimate, cause = peak_growth(release, Counts(), moments, {}, 0, stream_count=3000)
    assert 0.6 < (estimate + buffer_bytes(0, 0)) / MIB / measured_mib < 1.8
    assert cause == "open streams"


def test_closed_streams_add_nothing_to_the_estimated_peak():
    moments = [Counts(raft_entry_count=100, raft_payload_bytes=100 * MIB)]
    without = peak_growth("3.6", Counts(), moments, {}, 0)
    assert peak_growth("3.6", Counts(), moments, {}, 0, stream_count=3000) == without
