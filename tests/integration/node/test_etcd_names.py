"""The structures have the fields that a reader of etcd's source looks for."""

from miniet import ToyNode


def test_key_index_modified_field_is_the_revision_of_the_last_put_or_tombstone():
    with ToyNode() as node:
        node.put("key")
        index = node.key_index["key"]
        for _ in range(2):
            revision = node.txn(success={"first": "", "key": ""}).header.revision
            assert index.modified == (revision, 1)
            node.delete("key")
            assert index.modified == (revision + 1, 0)
        node.compact(node.revision())
        assert index.modified == (revision + 1, 0)
        node.compact(node.put("other"))
        assert index.modified is None


def test_watcher_moves_between_synced_victims_and_unsynced():
    with ToyNode() as node, node.watch("key") as events:
        store = node.watchers
        (watcher,) = store

        def groups():
            victims = [each for batches in store.victims.values() for each in batches]
            return list(store.synced), list(store.unsynced), victims

        assert groups() == ([watcher], [], [])
        for _ in range(140):
            node.put("key")
        assert groups() == ([], [], [watcher])
        assert len(list(events)) == 140
        assert groups() == ([watcher], [], [])
        store.reset()
        assert groups() == ([], [watcher], [])
