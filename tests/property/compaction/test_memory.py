"""What compaction and defragmentation free, and what they do not."""

import mmap
from dataclasses import replace
from itertools import chain

import pytest
from hypothesis import example, given

from miniet.testing.api import Put, Txn
from miniet.testing.model import Model
from tests.property.compaction.cases import HISTORIES
from tests.property.machines import effort
from tests.property.reports import TRACE
from tests.support.retained import retained_counts
from tests.support.strategies import BURSTS


def serve(etcd, history):
    """Write a history to an empty server; return its client and the model."""
    etcd.reset()
    TRACE.begin("a server around it, and values padded to a page")
    client, model = etcd.client(), Model()
    for change in chain(*history):
        TRACE.write([change], None)
        if isinstance(change, Put):
            change = replace(change, value=change.value.ljust(mmap.PAGESIZE))
            client.put(change.key, change.value)
        else:
            client.delete(change.key, change.range_end)
        model.txn(Txn(success=(change,)))
    return client, model


@pytest.mark.extended
@effort(15)
@given(history=HISTORIES, burst=BURSTS)
def test_compaction_shrinks_the_index_but_never_the_raft_log_or_the_file(
    etcd_server, history, burst
):
    client, model = serve(etcd_server, history + burst)
    client.compact(1)  # deletes nothing, but commits: the file now has every write
    before = etcd_server.capture().counts
    TRACE.compact(model.revision)
    client.compact(model.revision)
    after = etcd_server.capture().counts
    left = retained_counts(model, model.revision, keeps_deletes=True)
    assert before.index_revision_count > after.index_revision_count
    assert after.index_revision_count == left.index_revision_count
    assert after.raft_first_index == before.raft_first_index
    assert after.raft_payload_bytes > before.raft_payload_bytes
    assert after.backend_size_bytes >= before.backend_size_bytes


@pytest.mark.extended
@effort(15)
@given(history=HISTORIES, burst=BURSTS)
@example(history=[[Put(b"ab")]], burst=[[Put(b"a", b"%d" % n)] for n in range(3)])
def test_defragmentation_shrinks_only_the_file(etcd_server, history, burst):
    client, model = serve(etcd_server, history + burst)
    client.compact(1)  # it commits
    in_use_bytes = client.status().dbSizeInUse
    client.compact(model.revision)
    assert client.status().dbSizeInUse < in_use_bytes
    before, data = etcd_server.capture().counts, etcd_server.dump(b"")
    TRACE.compact(model.revision)
    TRACE.note("Defragment.")
    client.defragment()
    after = etcd_server.capture().counts
    assert after.backend_size_bytes < before.backend_size_bytes
    assert after.index_revision_count == before.index_revision_count
    assert after.index_key_bytes == before.index_key_bytes
    assert after.raft_entry_count == before.raft_entry_count
    assert after.raft_payload_bytes == before.raft_payload_bytes
    assert etcd_server.dump(b"") == data
