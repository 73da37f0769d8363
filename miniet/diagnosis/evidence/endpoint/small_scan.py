"""Reads the keys of a small store through the API, at a cost that is known beforehand.

Any value may be as large as a request, and before 3.7 etcd loads the values even for a
keys-only range. So this scan requests the values too, to see how many bytes each page
made etcd load. It limits the next page so that even the largest values would fit the
remaining byte budget.
"""

from miniet.common.units import MIB
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import KeyFacts
from miniet.diagnosis.evidence.node.host import has_room
from miniet.memory.capture import Capture
from miniet.memory.go_numbers import go_integer
from miniet.pb import kv_pb2
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.traffic import heap_items_max
from miniet.releases import MAX_REQUEST_BYTES

_COST_BYTES = 32 * MIB
"""Upper bound on the bytes that a scan adds to etcd's RSS."""
_READ_BYTES = _COST_BYTES // 4
"""Budget for the bytes that a scan reads. It is a quarter of the RSS cost, because etcd
maps, decodes and encodes each value, and loads one more value than it returns."""
_KEYS_MAX = 10_000
_REQUESTS_MAX = 50
_VISITS_MAX = 200_000
"""Maximum number of index entries that a scan may make etcd visit. Each request visits
all remaining entries, including those of deleted keys."""
_UNSEEN = ("deleted_key_count", "deleted_key_bytes", "log_entry_count", "log_bytes")
"""Fields of `PrefixCounts` that cannot be derived from the live keys."""
_HISTORY = ("old_revision_count", "old_revision_bytes")
_VERSIONS = "the version counts of live keys"


def scan_keys(
    server: EtcdServer, capture: Capture, tally: KeyTally, *, has_history: bool = True
) -> KeyFacts | None:
    """Read keys with their values, until all are read or the budget is spent.

    Return None without reading if the budget clearly cannot cover all keys, or if the
    member is close to its memory limit.

    Args:
        has_history: also estimate the old revisions, from the keys' versions.
    Raises:
        ClientError: the server rejects a request, or does not respond.
    """
    counts = capture.counts
    if "key_count" in capture.unseen or not has_room(server.process, _COST_BYTES):
        return None
    is_small = 0 < counts.backend_in_use_bytes <= _READ_BYTES
    # The data may predate a lowered --max-request-bytes, so allow at least the default.
    flag = go_integer(server.settings.values.get("max-request-bytes", ""))
    each_bytes = max(flag or 0, MAX_REQUEST_BYTES)
    limit = _KEYS_MAX if is_small else _READ_BYTES // each_bytes
    requests = 1 if is_small else _requests_max(server, capture)
    if not limit or not requests or counts.key_count > min(_KEYS_MAX, limit * requests):
        return None
    is_known = has_history and "compact_revision" not in capture.unseen
    start, left_bytes = b"\0", _READ_BYTES
    for _ in range(requests):
        page = server.client.range(start, b"\0", limit=limit, serializable=True)
        for pair in page.kvs:
            old = _old_revisions(pair, counts.compact_revision) if is_known else 0
            _count(tally, pair, old)
        left_bytes -= page.ByteSize()
        limit = left_bytes // each_bytes
        if not page.more or limit < 1:
            break
        start = page.kvs[-1].key + b"\0"
    return tally.facts(
        is_complete=not page.more,
        unseen=_UNSEEN if is_known else (*_UNSEEN, *_HISTORY),
        estimated=dict.fromkeys(_HISTORY if is_known else (), _VERSIONS),
    )


def _requests_max(server: EtcdServer, capture: Capture) -> int:
    counts = capture.counts
    entries = heap_items_max(server.metrics)
    if "index_key_count" not in capture.estimated:
        entries = counts.index_key_count
    # If the put counter is at least the number of revisions, it covers the store's
    # whole history. The index then has at most one key per put.
    elif counts.put_total >= counts.current_revision - 1:
        entries = min(entries, counts.put_total)
    return min(_REQUESTS_MAX, int(_VISITS_MAX / max(1, entries)))


def _count(tally: KeyTally, pair: kv_pb2.KeyValue, old: int) -> None:
    """Count one key, and assume that its `old` earlier values have its current size."""
    key, size = pair.key, len(pair.value)
    tally.note_value(key, size, pair.version)
    if old:
        tally.note_history(key, size, old)
    row = tally.row(key)
    row.key_count += 1
    row.key_bytes += len(key)
    row.value_bytes += size
    row.leased_key_count += bool(pair.lease)
    row.old_revision_count += old
    row.old_revision_bytes += old * (len(key) + size)


def _old_revisions(pair: kv_pb2.KeyValue, compacted: int) -> int:
    """Estimate how many earlier versions of a key still exist.

    A compaction keeps the version that was current at the revision `compacted`, and
    deletes older ones. If the key was written both before and after that revision,
    assume that it was written at equal intervals.
    """
    earlier = pair.version - 1
    if not earlier or pair.mod_revision <= compacted:
        return 0
    if pair.create_revision >= compacted:
        return earlier
    since = pair.mod_revision - compacted
    span = pair.mod_revision - pair.create_revision
    return 1 + round((earlier - 1) * since / span)
