"""Reads the keys of a small store through the API, at a cost that is known beforehand.

Any value may be as large as a request, and before 3.7 etcd loads the values even for a
keys-only range. So this scan requests the values too, to see how many bytes each page
made etcd load. It limits the next page so that even the largest values would fit the
remaining byte budget.
"""

from miniet.common.units import MIB
from miniet.diagnosis.evidence.endpoint.key_pages import KeyCounter, pair_bytes_max
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import KeyFacts
from miniet.memory.capture import Capture
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.traffic import heap_items_max

COST_BYTES = 32 * MIB
"""Upper bound on the bytes that a scan adds to etcd's RSS."""
_READ_BYTES = COST_BYTES // 4
"""Budget for the bytes that a scan reads. It is a quarter of the RSS cost, because etcd
maps, decodes and encodes each value, and loads one more value than it returns."""
_KEYS_MAX = 10_000
_REQUESTS_MAX = 50
_VISITS_MAX = 200_000
"""Maximum number of index entries that a scan may make etcd visit. Each request visits
all remaining entries, including those of deleted keys."""


def scan_keys(server: EtcdServer, capture: Capture) -> KeyFacts | None:
    """Read keys with their values, until all are read or the budget is spent.

    Return None without reading if the budget clearly cannot cover all keys.

    Raises:
        ClientError: the server rejects a request, or does not respond.
    """
    counts = capture.counts
    if "key_count" in capture.unseen:
        return None
    is_small = 0 < counts.backend_in_use_bytes <= _READ_BYTES
    each_bytes = pair_bytes_max(server.settings.values)
    limit = _KEYS_MAX if is_small else _READ_BYTES // each_bytes
    requests = 1 if is_small else _requests_max(server, capture)
    if not limit or not requests or counts.key_count > min(_KEYS_MAX, limit * requests):
        return None
    is_known = "compact_revision" not in capture.unseen
    tally = KeyTally()
    counter = KeyCounter(tally, counts.compact_revision if is_known else None)
    start, left_bytes = b"\0", _READ_BYTES
    for _ in range(requests):
        page = server.client.range(start, b"\0", limit=limit, serializable=True)
        for pair in page.kvs:
            counter.add([pair], pair)
        left_bytes -= page.ByteSize()
        limit = left_bytes // each_bytes
        if not page.more or limit < 1:
            break
        start = page.kvs[-1].key + b"\0"
    return tally.facts(
        is_complete=not page.more, unseen=counter.unseen, estimated=counter.estimated
    )


def _requests_max(server: EtcdServer, capture: Capture) -> int:
    counts = capture.counts
    entries = heap_items_max(server.metrics.sample)
    if "index_key_count" not in capture.estimated:
        entries = counts.index_key_count
    # If the put counter is at least the number of revisions, it covers the store's
    # whole history. The index then has at most one key per put.
    elif counts.put_total >= counts.current_revision - 1:
        entries = min(entries, counts.put_total)
    return min(_REQUESTS_MAX, int(_VISITS_MAX / max(1, entries)))
