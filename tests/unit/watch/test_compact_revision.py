"""A watcher that starts at the compact revision."""

from miniet.releases import release_of
from miniet.testing.api import DeleteRange, Put, Txn
from tests.support.watch_rig import Change, Rig


def test_watch_at_the_compact_revision_sees_only_a_keys_last_change():
    rig = Rig(release=release_of("3.6"))
    rig.put(b"c")
    with rig.store.write() as txn:
        txn.delete_range(b"c")
        txn.put(b"c", b"1")
        txn.delete_range(b"c")
    rig.model.txn(Txn((), (DeleteRange(b"c"), Put(b"c", b"1"), DeleteRange(b"c"))))
    rig.compact(3)
    client = rig.client()
    client.create(b"c", start_revision=3)
    client.drain()
    assert client.changes(0) == [Change(3, b"c", None)]
    client.check_complete()
