"""A trace estimates bulk work that the model has, and names the work that it lacks.

The sizes on etcd are the growth of 3.6.14's peak RSS during the same requests.
"""

import re

import pytest

import miniet
from miniet.pb.rpc_pb2 import TxnRequest

pytestmark = [pytest.mark.traced, pytest.mark.extended]


def summary_of(work, key_count, value_bytes=0):
    """Trace `work` on keys that are older than the trace, and have the lease 7."""
    with miniet.Server(clock="frozen") as etcd:
        client, step = etcd.client(), min(100, 10**6 // (value_bytes + 1))
        client.grant(60, lease=7)
        for first in range(0, key_count, step):
            keys = (b"/r/%05d" % n for n in range(first, first + step))
            client.put_together(((key, bytes(value_bytes)) for key in keys), lease=7)
        with etcd.trace_memory() as trace:
            work(etcd, client)
    return " ".join(str(trace).rpartition("\n\n")[2].split())


def estimate_mib(summary):
    return int(re.search(r"would grow by about (\d+) MiB", summary)[1])


def defragment(etcd, client):
    client.defragment()


@pytest.mark.parametrize(
    ("key_count", "value_bytes", "etcd_mib"), [(13_000, 2000, 125), (500, 100_000, 180)]
)
def test_estimate_includes_the_copies_made_by_defragmentation(
    key_count, value_bytes, etcd_mib
):
    summary = summary_of(defragment, key_count, value_bytes)
    assert 0.6 < estimate_mib(summary) / etcd_mib < 1.8
    assert "mostly for defragmentation" in summary


def test_defragmentation_does_not_copy_compacted_values():
    def work(etcd, client):
        client.delete("/r/", prefix=True)
        etcd.compact()
        client.defragment()

    summary = summary_of(work, 200, 100_000)
    assert estimate_mib(summary) < 30  # the compaction maps the old file
    assert "mostly for" not in summary


def test_estimate_includes_values_that_a_txn_loads_to_compare_a_key_range():
    def work(etcd, client):
        client.txn(TxnRequest(compare=[{"key": b"/r/", "range_end": b"/r0"}]))

    summary = summary_of(work, 500, 100_000)
    assert 0.6 < estimate_mib(summary) / 65 < 1.8
    assert "A range comparison of /r/*" in summary


@pytest.mark.parametrize(
    "work",
    [
        pytest.param(lambda etcd, client: client.revoke(7), id="revoke"),
        pytest.param(lambda etcd, client: etcd.advance(61), id="expire"),
        pytest.param(
            lambda etcd, client: client.delete("/r/", prefix=True), id="delete"
        ),
    ],
)
def test_summary_presents_its_estimate_for_a_bulk_delete_as_a_lower_bound(work):
    ending = r"at least \S+ MiB\. This estimate leaves out the deletion of 11,000 keys"
    assert re.search(ending, summary_of(work, 11_000))


def test_estimate_is_not_called_a_lower_bound_for_deletes_in_small_batches():
    def work(etcd, client):
        for n in range(11):
            client.delete(f"/r/{n:02}", prefix=True)

    assert "at least" not in summary_of(work, 11_000)


def test_estimate_is_not_called_a_lower_bound_if_writes_dwarf_a_bulk_delete():
    def work(etcd, client):
        client.revoke(7)
        for _ in range(20):
            client.put("/blob", bytes(10**6))

    assert "at least" not in summary_of(work, 11_000)
