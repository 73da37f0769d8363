"""Counts the keys of a running server by prefix, without their values.

    KeyWalk ──► pages of keys, at one revision ──► PrefixTally
                └─► one key in 32 is read with its value, for the sizes of values,
                    and so is each key that is rewritten far more than its neighbours

Counts that need more than the keys are estimated and named in `estimated`: sizes of
values from the samples, history from the versions of the keys. Keys deleted since the
last compaction and the raft log cannot be seen.

The server stays usable: at most half of the time is spent on its answers. If an answer
made it count many keys, the next request waits a hundred times as long as that answer
took.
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
"""One of this many neighbouring keys is read with its value."""
HOT_FACTOR = 8
"""A key with this many times the median version of its neighbours is always read."""
LOADED_VALUES_MAX = 32
"""The values that one request may make etcd load. Before 3.7, it loads those of a
keys-only page and of the next key."""
PAGE_KEYS_MIN = LOADED_VALUES_MAX - 1
SAMPLES_TOGETHER = LOADED_VALUES_MAX // 2
"""Samples per request. etcd holds each twice: decoded, and in the response."""
QUICK_S = 0.005
"""Pages grow while answers take at most this time, and shrink if they take longer."""
COUNTED_KEYS = 10_000
"""Counting this many keys delays writes by 5 ms, about as long as a write takes."""
REST = 100
"""After an answer that counted more keys, the next request waits this many times as
long as the answer took. Then less than 1 % of other requests are delayed, so their p99
does not change."""
REST_S_MAX = 60.0
"""Longest wait between two requests, for servers that are slow for other reasons."""
RETRIES_MAX = 30
RETRY_S = 1.0
"""Seconds between two attempts: with `RETRIES_MAX`, long enough for a restart."""
_LOST = ("UNAVAILABLE", "DEADLINE_EXCEEDED")


_UNSEEN = ("deleted_key_count", "deleted_key_bytes", "log_entry_count", "log_bytes")
"""Fields of `PrefixCounts` that cannot be found out from the keys."""
_HISTORY = ("old_revision_count", "old_revision_bytes")
_SAMPLED = f"a sample of 1 in {SAMPLE_KEYS} values"
_VERSIONS = "the version counts of live keys"


@dataclass(slots=True)
class KeyReading:
    """Facts about a reading, besides the counts."""

    unseen: Sequence[str]
    estimated: Mapping[str, str]
    """As in `PrefixTable`."""
    revision: int = 0
    """Revision of the keys; of the last keys if a compaction came in between."""
    key_count: int = 0
    request_count: int = 0
    compacted_count: int = 0
    """Compactions after which the remaining keys were read at a later revision."""


def pair_bytes_max(flags: Mapping[str, str]) -> int:
    """Return the largest key-value pair to expect. Data may predate a lowered flag."""
    return max(go_integer(flags.get("max-request-bytes", "")) or 0, MAX_REQUEST_BYTES)


def page_keys_max(release: Release, is_small: bool) -> int:
    """Return the size of the largest safe page; arguments as for `KeyReader`."""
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
        """Count the keys of a run, each with the value size and lease of the sample."""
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

        A compaction keeps the newest version at its revision and deletes the older
        ones. If it came between the first and the last version, assume that the
        versions were written at equal intervals.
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
        """Prepare the reading.

        Args:
            release: release of the server.
            compact_revision: revision of the last compaction, to estimate how many old
                versions of a key still exist. 0 or less: no compaction; None: unknown.
            is_small: one request may load the whole backend, so the number of values
                needs no limit.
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
            ClientError: the server refused, or could not be reached for too long.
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
        """Call with the revision of the first answer; None if it was compacted."""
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
                counted = getattr(answer, "count", 0)  # a txn counts almost no keys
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
        """Split a page into runs of at most `SAMPLE_KEYS` keys with equal prefixes."""
        for _, found in groupby(pairs, lambda pair: pair.key.split(b"/", 3)[:3]):
            kind = list(found)
            hot = HOT_FACTOR * median_low(pair.version for pair in kind)
            yield from ([pair] for pair in kind if pair.version >= hot)
            kind = [pair for pair in kind if pair.version < hot]
            for at in range(0, len(kind), SAMPLE_KEYS):
                yield kind[at : at + SAMPLE_KEYS]

    def _samples(self, runs: Sequence[Sequence[Any]]) -> Iterator[Any]:
        """Read one key of each run with its value, in one request.

        Few requests are better: for each, etcd 3.4 copies its buffers, 50 KB or more.
        """
        chosen = [self._random.choice(run) for run in runs]
        answer = self._ask_whole(chosen) or self._ask_whole(chosen)
        answers = answer.responses if answer is not None else ()
        found = [kv for each in answers for kv in each.response_range.kvs]
        by_key = {pair.key: pair for pair in found}
        for pair in chosen:
            # A key may be gone after a compaction: then use another sample.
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
