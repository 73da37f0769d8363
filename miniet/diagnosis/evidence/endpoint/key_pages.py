"""Counts the keys of a running server by prefix, without their values.

    KeyWalk ──► pages of keys, at one revision ──► PrefixTally
                └─► one key in 32 is read with its value, for the sizes of values,
                    and so is each key that is rewritten far more than its neighbours

Value sizes are estimated from the samples, and old revisions from the keys' versions.
`estimated` names these counts. The raft log, and keys deleted since the last
compaction, are not visible through the API.

To keep the server usable, the reader waits after each request for as long as the
request took. If the server had to count many keys, it waits a hundred times as long.
"""

import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby, islice
from statistics import median_low
from typing import Any

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.diagnosis.evidence.endpoint.key_walk import KeyWalk
from miniet.memory.go_numbers import go_integer
from miniet.memory.prefixes import PrefixTally
from miniet.pb import kv_pb2, rpc_pb2
from miniet.releases import MAX_REQUEST_BYTES, Release

PAGE_KEYS_MAX = 1000
SAMPLE_KEYS = 32
"""One key in each run of this many adjacent keys is read with its value."""
HOT_FACTOR = 8
"""A key whose version is at least this many times the median of its neighbours is
always read with its value."""
LOADED_VALUES_MAX = 32
"""Maximum number of values that one request may make etcd load. Before 3.7, etcd loads
the values even for a keys-only page, plus that of the next key."""
PAGE_KEYS_MIN = LOADED_VALUES_MAX - 1
SAMPLES_TOGETHER = LOADED_VALUES_MAX // 2
"""Number of sampled values per request. etcd holds each twice: decoded, and in the
response."""
QUICK_S = 0.005
"""The page size doubles after a request that takes at most this many seconds, and
halves after a slower one."""
COUNTED_KEYS = 10_000
"""Number of keys that etcd counts in 5 ms. Counting blocks writes, and 5 ms is about as
long as a write takes."""
REST = 100
"""After a request that made etcd count more than `COUNTED_KEYS` keys, wait this many
times as long as the request took. The scan then delays less than 1 % of other requests,
so their p99 latency does not change."""
REST_S_MAX = 60.0
"""Longest wait between two requests, for servers that are slow for other reasons."""
RETRIES_MAX = 30
RETRY_S = 1.0
"""Seconds between two attempts. `RETRIES_MAX` such waits are long enough for a server
restart."""
_LOST = ("UNAVAILABLE", "DEADLINE_EXCEEDED")


_UNSEEN = ("deleted_key_count", "deleted_key_bytes", "log_entry_count", "log_bytes")
"""Fields of `PrefixCounts` that cannot be derived from the live keys."""
_HISTORY = ("old_revision_count", "old_revision_bytes")
_SAMPLED = f"a sample of 1 in {SAMPLE_KEYS} values"
_VERSIONS = "the version counts of live keys"


@dataclass(slots=True)
class KeyReading:
    """Metadata of one key scan. The counts themselves go to the tally."""

    unseen: Sequence[str]
    estimated: Mapping[str, str]
    """Names of the estimated counts, each with its basis, as in `PrefixTable`."""
    revision: int = 0
    """Revision at which the keys were read; the latest one if a compaction interrupted
    the scan."""
    key_count: int = 0
    request_count: int = 0
    compacted_count: int = 0
    """Number of times that a compaction forced the scan to continue at a later
    revision."""


def pair_bytes_max(flags: Mapping[str, str]) -> int:
    """Return the size in bytes of the largest key-value pair to expect.

    It is at least the default request limit, because the data may predate a lowered
    --max-request-bytes.
    """
    return max(go_integer(flags.get("max-request-bytes", "")) or 0, MAX_REQUEST_BYTES)


def page_keys_max(release: Release, is_small: bool) -> int:
    """Return the most keys to request per page; arguments as for `KeyReader`."""
    is_limited = release.reads_values_for_keys and not is_small
    return PAGE_KEYS_MIN if is_limited else PAGE_KEYS_MAX


class KeyCounter:
    """Adds keys from range responses to a tally, and estimates their history.

    Args:
        compact_revision: see `KeyReader`.
        has_leases: whether the responses show the lease of every key.
    """

    def __init__(
        self, tally: PrefixTally, compact_revision: int | None, has_leases: bool = True
    ) -> None:
        self._tally = tally
        self._compact_revision = compact_revision
        self._has_leases = has_leases
        is_known = compact_revision is not None
        self.unseen = _UNSEEN if is_known else (*_UNSEEN, *_HISTORY)
        self.estimated = dict.fromkeys(_HISTORY if is_known else (), _VERSIONS)

    def add(self, run: Sequence[Any], sample: Any) -> None:
        """Count adjacent keys, assuming each has the value size of `sample`.

        If the responses do not show leases, the sample's lease is assumed too.
        """
        size = len(sample.value)
        self._tally.note_value(sample.key, size, sample.version)
        if old := self._old_revisions(sample):
            self._tally.note_history(sample.key, size, old)
        for pair in run:
            row = self._tally.row(pair.key)
            old = self._old_revisions(pair)
            row.key_count += 1
            row.key_bytes += len(pair.key)
            row.value_bytes += size
            row.leased_key_count += bool((pair if self._has_leases else sample).lease)
            row.old_revision_count += old
            row.old_revision_bytes += old * (len(pair.key) + size)

    def _old_revisions(self, pair: kv_pb2.KeyValue) -> int:
        """Estimate how many earlier versions of a key still exist.

        A compaction keeps the version that was current at the compaction revision, and
        deletes older ones. If the key was written both before and after that revision,
        assume that it was written at equal intervals.
        """
        earlier = pair.version - 1
        compacted = self._compact_revision
        if not earlier or compacted is None or pair.mod_revision <= compacted:
            return 0
        if pair.create_revision >= compacted:
            return earlier
        since = pair.mod_revision - compacted
        span = pair.mod_revision - pair.create_revision
        return 1 + round((earlier - 1) * since / span)


class KeyReader:
    """Reads all keys of a server once."""

    def __init__(
        self,
        client: EtcdClient,
        tally: PrefixTally,
        *,
        release: Release,
        compact_revision: int | None,
        is_small: bool = False,
        on_keys: Callable[[int], None] = lambda count: None,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        """Prepare the scan.

        Args:
            release: release of the server.
            compact_revision: revision of the last compaction, to estimate how many old
                versions of a key still exist. 0 or less: no compaction; None: unknown.
            is_small: the backend is small enough for one request to load, so the number
                of values per request needs no limit.
            on_keys: called after each page with the number of keys so far.
        """
        self._client = client
        self._on_keys = on_keys
        self._sleep = sleep
        self._walk = KeyWalk()
        self._random = random.Random(0)
        loads_values = release.reads_values_for_keys
        self._page_keys = PAGE_KEYS_MIN
        self._page_keys_max = page_keys_max(release, is_small)
        self._samples_together = SAMPLES_TOGETHER * (2 if is_small else 1)
        self._counter = counter = KeyCounter(tally, compact_revision, loads_values)
        estimated = {"value_bytes": _SAMPLED}
        if not loads_values:
            estimated["leased_key_count"] = _SAMPLED
        self._reading = KeyReading(counter.unseen, estimated | counter.estimated)

    def read(self) -> KeyReading:
        """Read all keys and add them to the tally.

        Raises:
            ClientError: the server rejected a request, or was unreachable for too long.
        """
        runs = (run for page in self._pages() for run in self._runs(page))
        while batch := list(islice(runs, self._samples_together)):
            for run, sample in zip(batch, self._samples(batch), strict=True):
                self._counter.add(run, sample)
        return self._reading

    def _pages(self) -> Iterator[Sequence[Any]]:
        walk, reading = self._walk, self._reading
        while not walk.is_done:
            limit = self._page_keys
            range_end = walk.range_end(limit)
            answer = self._keys(limit, range_end)
            if answer is None:
                continue
            reading.key_count += len(answer.kvs)
            self._on_keys(reading.key_count)
            walk.advance([pair.key for pair in answer.kvs], range_end, answer.count)
            yield answer.kvs

    def _keys(self, limit: int, range_end: bytes) -> Any:
        """Read a page of keys; None if the page must be requested again."""
        return self._ask(
            lambda revision: self._client.range(
                self._walk.key,
                range_end,
                revision=revision,
                limit=limit,
                keys_only=True,
                serializable=True,
            )
        )

    def _ask(self, call: Callable[[int], Any]) -> Any:
        """Send a request at the scan's revision; None if that was compacted.

        `call` takes the revision and sends the request. The scan's first response sets
        the revision.
        """
        reading = self._reading
        for attempt in range(RETRIES_MAX + 1):
            reading.request_count += 1
            started = time.perf_counter()
            try:
                answer = call(reading.revision)
            except ClientError as error:
                if error.code == "OUT_OF_RANGE":
                    reading.revision = 0
                    reading.compacted_count += 1
                    self._walk.forget_counts()
                    return None
                if error.code not in _LOST or attempt == RETRIES_MAX:
                    raise
                self._sleep(RETRY_S)
            else:
                reading.revision = reading.revision or answer.header.revision
                # A txn response has no `count`; its single-key reads make etcd count
                # almost no keys.
                counted = getattr(answer, "count", 0)
                self._rest(time.perf_counter() - started, counted)
                return answer
        raise AssertionError("the retry loop ended without a result or an error")

    def _rest(self, took_s: float, counted: int) -> None:
        """Wait before the next request, and choose the size of the next page."""
        is_quick = took_s <= QUICK_S
        size = 2 * self._page_keys if is_quick else self._page_keys // 2
        self._page_keys = max(PAGE_KEYS_MIN, min(self._page_keys_max, size))
        is_slow = counted > COUNTED_KEYS
        self._sleep(min(REST_S_MAX, REST * took_s) if is_slow else took_s)

    def _runs(self, pairs: Sequence[Any]) -> Iterator[list[Any]]:
        """Split a page into groups of keys that can share one sampled value.

        A group has at most `SAMPLE_KEYS` keys with the same prefix. A key that is
        rewritten far more often than its neighbours forms its own group.
        """
        for _, found in groupby(pairs, lambda pair: pair.key.split(b"/", 3)[:3]):
            kind = list(found)
            hot = HOT_FACTOR * median_low(pair.version for pair in kind)
            yield from ([pair] for pair in kind if pair.version >= hot)
            kind = [pair for pair in kind if pair.version < hot]
            for at in range(0, len(kind), SAMPLE_KEYS):
                yield kind[at : at + SAMPLE_KEYS]

    def _samples(self, runs: Sequence[Sequence[Any]]) -> Iterator[Any]:
        """Read one key of each run with its value, in one request.

        The reads are batched because etcd 3.4 copies its buffers, 50 KB or more, for
        each request.
        """
        chosen = [self._random.choice(run) for run in runs]
        answer = self._ask_whole(chosen) or self._ask_whole(chosen)
        answers = answer.responses if answer is not None else ()
        found = [kv for each in answers for kv in each.response_range.kvs]
        by_key = {pair.key: pair for pair in found}
        for pair in chosen:
            # If the scan moved to a later revision, the key may be gone. Use another
            # sampled key instead.
            yield by_key.get(pair.key) or (found or [pair])[0]

    def _ask_whole(self, pairs: Sequence[Any]) -> Any:
        """Read keys with their values in one txn; None if it must be repeated."""

        def call(revision: int) -> Any:
            request = rpc_pb2.TxnRequest()
            for pair in pairs:
                read = request.success.add().request_range
                read.key, read.revision, read.serializable = pair.key, revision, True
            return self._client.txn(request)

        return self._ask(call)
