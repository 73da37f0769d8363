"""After any history, `inspect` agrees with the model and changes nothing."""

from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import miniet
from miniet.client import ClientError
from miniet.common.keys import key_text
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.selection import Selection
from miniet.releases import release_of
from miniet.testing.api import DeleteRange, Put, Refused, Txn
from miniet.testing.model import Model, in_range
from tests.support.retained import retained_by_key
from tests.support.small_steps import small_steps

KEY = st.sampled_from([b"a", b"a/1", b"a/2", b"b", b"\xff\x00", b"k" * 300])
VALUE = st.sampled_from([0, 1, 200, 5_000]).map(bytes)
LEASE = st.sampled_from([1, 2, -3])
COMMAND = st.one_of(
    st.builds(Put, KEY, VALUE),
    st.builds(Put, KEY, VALUE, LEASE),
    st.builds(DeleteRange, KEY, st.sampled_from([b"", b"b", b"\0"])),
    st.dictionaries(KEY, st.none() | VALUE, min_size=1, max_size=3),
    st.tuples(st.just("grant"), LEASE, st.sampled_from([10, 20, 30])),
    st.tuples(st.just("revoke"), LEASE),
    st.tuples(st.just("compact"), st.integers(0, 3)),
)
SELECTION = st.builds(
    lambda selected, limit: Selection(*selected, limit),
    st.just((None, False)) | st.tuples(KEY, st.booleans()) | st.just((b"", True)),
    st.sampled_from([1, 3, 100]),
)


@pytest.fixture(scope="module", params=["3.4", "3.6"])
def etcd(request):
    with miniet.Server(clock="frozen", emulate=request.param) as server:
        yield server


class History:
    """Runs commands on a server and on the model."""

    def __init__(self, etcd):
        etcd.reset()
        self.client = etcd.client()
        self.model = Model(is_primary=True)
        self.keeps_deletes = release_of(etcd.config.emulate).keeps_deletes_at_compaction
        self.log = []
        """For each raft entry: its writes as (key, range end), and its revision."""

    def run(self, command):
        client, model, before = self.client, self.model, self.model.revision
        writes = []
        match command:
            case Put(key=key, value=value, lease=lease):
                writes = [(key, b"")]
                both(lambda: client.put(key, value, lease=lease), model.put, command)
            case DeleteRange(key=key, range_end=end):
                writes = [(key, end)]
                both(lambda: client.delete(key, end), model.delete_range, command)
            case dict():
                writes = [(key, b"") for key in command]
                steps = tuple(
                    DeleteRange(key) if value is None else Put(key, value)
                    for key, value in command.items()
                )
                both(lambda: client.txn(success=command), model.txn, Txn(success=steps))
            case "grant", lease, ttl_s:
                both(
                    lambda: client.grant(ttl_s, lease=lease), model.grant, lease, ttl_s
                )
            case "revoke", lease:
                both(lambda: client.revoke(lease), model.revoke, lease)
            case "compact", back:
                at = max(1, before - back)
                both(lambda: client.compact(at), model.compact, at)
        self.log.append((writes, model.revision if model.revision > before else None))

    def selected(self, selection):
        """Return the retained changes of each selected key."""
        model = self.model
        left = retained_by_key(model, model.compact_revision, self.keeps_deletes)
        return {key: left[key] for key in sorted(left) if is_selected(key, selection)}


def both(request, modelled, *arguments):
    with suppress(ClientError):
        request()
    with suppress(Refused):
        modelled(*arguments)


def is_selected(key, selection):
    wanted = selection.key
    return wanted in (None, key) or (selection.is_prefix and key.startswith(wanted))


def check_log(log, history, selection):
    def is_written(key, end):
        if selection.key is None or not end:
            return is_selected(key, selection)
        # A range overlaps a prefix only if the range's start has the prefix, or the
        # range contains the prefix itself.
        firsts = [each for each in (key, selection.key) if is_selected(each, selection)]
        return any(in_range(each, key, end) for each in firsts)

    expected = []
    for index, (writes, revision) in enumerate(history.log, log.first_index):
        keys = [key_text(key) for key, end in writes if is_written(key, end)]
        if keys or selection.key is None:
            expected.append((index, keys, revision))
    shown = [(e.index, [w.key for w in e.writes], e.revision) for e in log.entries]
    assert shown == expected[-selection.limit :]
    assert log.omitted_count == len(expected) - len(shown)


def check_store(found, history, selection):
    left, limit = history.selected(selection), selection.limit
    changes = sorted(
        (change for each in left.values() for change in each),
        key=lambda change: (change.revision, change.sub),
    )
    assert [
        (r.revision, r.sub, r.key, r.value_bytes, r.lease, r.is_live)
        for r in found.backend.records
    ] == [
        (
            c.revision,
            c.sub,
            key_text(c.key),
            None if c.is_deletion else len(c.value),
            f"{c.lease % 2**64:016x}" if c.lease else "",
            c is left[c.key][-1] and not c.is_deletion,
        )
        for c in changes[-limit:]
    ]
    assert found.backend.omitted_count == max(0, len(changes) - limit)

    keys = sorted([*dict.fromkeys([*(c.key for c in changes[-limit:]), *left])][:limit])
    assert [each.key for each in found.index.keys] == list(map(key_text, keys))
    assert found.index.omitted_count == len(left) - len(keys)
    for shown, key in zip(found.index.keys, keys, strict=True):
        generations = [[]]
        for change in left[key][-selection.nested_limit :]:
            generations[-1].append((change.revision, change.sub, change.is_deletion))
            generations += [[]] * change.is_deletion
        assert generations == [
            [(r.revision, r.sub, r.is_tombstone) for r in generation.revisions]
            for generation in shown.generations
        ]
        assert shown.revision_count == len(left[key])
    if selection.key is not None:
        records = [each for each in found.holders if each.structure == "backend"]
        assert sum(each.count for each in records) == len(changes)


def check_leases(leases, model, selection):
    expected = {
        f"{lease_id % 2**64:016x}": (lease.ttl_s, len(model.keys_of(lease_id)))
        for lease_id, lease in model.leases.items()
        if selection.key is None
        or any(is_selected(key, selection) for key in model.keys_of(lease_id))
    }
    shown = {e.id: (e.ttl_s, e.key_count) for e in leases.leases if not e.is_revoked}
    assert shown.items() <= expected.items()
    assert leases.omitted_count or shown == expected
    order = [each.expires_in_s or each.ttl_s for each in leases.leases]
    assert order == sorted(order)
    assert all(
        ttl_s >= order[-1] for id, (ttl_s, _) in expected.items() if id not in shown
    )


def check_counts(found, counts):
    log, index, backend = found.raft_log, found.index, found.backend
    assert log.entry_count == counts.raft.storage.entry_count
    assert log.payload_bytes == counts.raft.storage.entry_payload_bytes
    assert log.applied_index == log.commit_index == counts.raft.applied
    assert index.key_count == counts.store.index_key_count
    assert index.live_key_count == counts.store.key_count
    assert index.revision_count == counts.store.index_revision_count
    assert backend.record_count == counts.store.index_revision_count
    assert backend.in_use_bytes == counts.backend.size_in_use_bytes
    assert backend.uncommitted_count == counts.backend.uncommitted_operation_count
    assert found.leases.heap_count == counts.lease.heap_element_count


@pytest.mark.extended
@settings(max_examples=30, deadline=None, derandomize=True)
@given(
    committed=st.lists(COMMAND, min_size=5, max_size=20),
    uncommitted=st.lists(COMMAND, max_size=5),
    selections=st.lists(SELECTION, min_size=2, max_size=3),
)
def test_inspection_agrees_with_the_model(
    etcd, tmp_path_factory, committed, uncommitted, selections
):
    history = History(etcd)
    for command in committed:
        history.run(command)
    with etcd.hold("commit"):
        for command in uncommitted:
            history.run(command)
        etcd.advance(0)  # drops revoked leases from the top of the heap
        before = etcd.statistics()
        for each in selections:
            with small_steps(2):
                found = etcd.inspect(each.key, each.is_prefix, limit=each.limit)
            assert found.revision == history.model.revision
            check_log(found.raft_log, history, each)
            check_store(found, history, each)
            check_leases(found.leases, history.model, each)
            check_counts(found, before)
            assert all(len(line) <= 80 for line in str(found).splitlines())
        after = etcd.statistics()
        for part in ("raft", "store", "backend", "lease", "watch", "wal"):
            assert getattr(after, part) == getattr(before, part)

    etcd.save(path := tmp_path_factory.getbasetemp() / "inspected.db")
    for each in selections:
        found = inspect_files(path, each)
        check_store(found, history, each)
        check_leases(found.leases, history.model, each)
