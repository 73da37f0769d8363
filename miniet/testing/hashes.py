"""The HashKV that etcd reports for a model's history."""

from miniet.common.checksum import crc32c
from miniet.pb import kv_pb2
from miniet.testing.api import Change, HashAnswer, Outcome, Reason
from miniet.testing.model import Model


def expected_hash(model: Model, revision: int, actual: Outcome) -> Outcome:
    """Return the expected HashKV response. Where releases differ, accept `actual`.

    Releases differ for a request at exactly the revision of a compaction. Old patch
    releases reject it. From 3.5.5 on, etcd may return the hash that it cached during
    that compaction, which covers the revisions since the preceding compaction.

    These releases look in the cache before they interpret revision 0 as the current
    revision. So after `Compact(0)`, a request for revision 0 gets the cached hash,
    which covers no records.
    """
    if revision > model.revision:
        return Reason.FUTURE_REVISION
    if 0 < revision <= model.compact_revision and actual is Reason.COMPACTED:
        return actual
    start = model.compact_revision
    if isinstance(actual, HashAnswer) and revision in model.compactions:
        before = [-1, *model.compactions][model.compactions.index(revision)]
        if actual.compact_revision == before:
            return HashAnswer(_hash(model, before, revision, actual), before)
    if 0 < revision < start:
        return Reason.COMPACTED
    return HashAnswer(_hash(model, start, revision or model.revision, actual), start)


def _hash(model: Model, start: int, revision: int, actual: Outcome) -> int:
    """Return the hash at `revision`, given the compact revision `start`."""
    live = set(model.pairs(revision))
    if not live and start > 0 and isinstance(actual, HashAnswer):
        # With no live keys, etcd hashes whatever the compaction has not deleted yet.
        # That depends on timing, so accept any hash.
        return actual.hash
    crc = crc32c(b"key")
    for change in model.changes():
        if start < change.revision <= revision or change in live:
            crc = crc32c(_record(change), crc)
    return crc


def _record(change: Change) -> bytes:
    """Return the key and value under which etcd's backend stores a change."""
    key = change.revision.to_bytes(8) + b"_" + change.sub.to_bytes(8)
    if change.value is None:
        return key + b"t" + bytes(kv_pb2.KeyValue(key=change.key).SerializeToString())
    pair = kv_pb2.KeyValue(
        key=change.key,
        create_revision=change.create_revision,
        mod_revision=change.revision,
        version=change.version,
        value=change.value,
        lease=change.lease,
    )
    return key + bytes(pair.SerializeToString())
