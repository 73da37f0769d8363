"""A small form of `benchmarks/memory_beside_etcd.py`, on etcd 3.6."""

import pytest
from memory_beside_etcd import compare

from tests.support.binaries import find_binary

ETCD = find_binary("etcd", "3.6")
pytestmark = [pytest.mark.etcd, pytest.mark.skipif(ETCD is None, reason="no etcd 3.6")]


# Directly after writes, etcd's buffers hold the last 100 ms of values, so those rows
# depend on the machine's speed. These rows do not. Each has at least 1.5 MiB, whereas
# an idle etcd's heap varies by about 0.2 MiB.
@pytest.mark.parametrize(
    ("name", "count", "rows"),
    [
        ("article", 40, [-1]),
        ("long_keys", 4000, [-1]),
        ("versions", 900, [1, 2]),
        ("leases", 4000, [0]),
        ("watch_streams", 300, [0]),
        ("ranges", 30, range(5)),
    ],
)
def test_sizes_reported_by_the_toy_node_are_within_a_factor_of_2_of_real_etcd(
    name, count, rows
):
    readings = compare(ETCD, name, count=count)
    for node, etcd in (readings[row] for row in rows):
        shown_bytes = node.estimate_bytes or node.size_bytes
        assert 0.5 < shown_bytes / etcd.size_bytes < 2, (node, etcd)
