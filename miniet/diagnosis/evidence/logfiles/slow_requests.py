"""Groups the slow requests in a log by method, client and key prefix."""

import re
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Any

from miniet.diagnosis.evidence.key_sizes import key_text, prefix_of
from miniet.diagnosis.evidence.model import RequestGroup
from miniet.server.settings.durations import NS_PER_S, parse_duration_ns

GROUPS_MAX = 200
_TRACKED_MAX = 20_000
_OVERLAPS_MAX = 2000
"""The most request groups for which recent large responses are remembered, in order to
find the responses that were in flight at the same time."""
_LARGE_BYTES = 256 << 10
"""Only responses of at least this size are checked for overlap in time."""
_CONCURRENT_MAX = 128

REQUEST_FIELDS = (
    "key", "range_end", "limit", "revision", "sort_order", "m(in|ax)_[a-z]+_revision",
    "keys_only", "value_size", "compare", "success", "(request_)?(put|txn|range)",
    "(request_)?delete_range", "range_response_count", "size",
)  # fmt: skip
"""The request and response fields that are parsed. The collector script keeps no
others."""
_QUOTED = r'"([^"\\]*(?:\\.[^"\\]*)*)"'
_RANGE = re.compile(rf"key: ?{_QUOTED}(?: +range_end: ?{_QUOTED})?( +limit:)?")
_LIMIT = re.compile(r'" +limit: ?(\d{1,19})')
_SORTED = re.compile(r"(?: *\d+)?(?: +revision: ?\d+)? +(sort_order|m(in|ax)_\w+_rev)")
_ESCAPE = re.compile(rb"\\(?:([0-3][0-7]{2})|x([0-9a-f]{2})|(.))")
_METHOD = re.compile(r"\b(put|txn|delete_range):")
_METHODS = {"put": "Put", "txn": "Txn", "delete_range": "DeleteRange", "range": "Range"}
_RPCS = {f"/etcdserverpb.KV/{method}": method for method in _METHODS.values()}
_RESPONSE = re.compile(r"(?:range_response_count:(\d+) )?size:(\d+)")
_VALUE_SIZE = re.compile(r"value_size: ?(\d+)")
_MICROSECONDS = re.compile(r"(?<=\d)[^\d.hmns][^.]*s$")
_TEXT_SLOW = re.compile(
    rf"(read-only range )?request {_QUOTED}(?: with result {_QUOTED})? "
    r"took too long \(([^)]*)\)"
)

_Key = tuple[str, str, str, str, bool, bool, bool, bool]
"""The identifying fields of a `RequestGroup`."""


class Requests:
    """Groups one log's slow requests.

    Beyond 20,000 groups, it drops the smaller half.
    """

    def __init__(self) -> None:
        self._groups: dict[_Key, RequestGroup] = {}
        self._ends: dict[_Key, deque[list[float]]] = {}
        """For each group's recent large responses: [end time in seconds, response bytes
        in flight at that time]."""

    def add_text(self, message: str, time_s: float | None) -> None:
        """Add a line in the text format of 3.4."""
        if found := _TEXT_SLOW.match(message):
            record = {
                "prefix": found[1],
                "request": found[2].replace('\\"', '"').replace("\\\\", "\\"),
                "response": found[3] or "",
                "took": found[4],
            }
            self.add_slow(record, time_s)
        elif message.startswith("start time = "):
            pairs = (pair.partition(" = ")[::2] for pair in message.split(", ", 8))
            self.add_stats(dict(pairs), time_s)

    def add_stats(self, record: Mapping[str, Any], time_s: float | None) -> None:
        """Add a `request stats` line."""
        get = record.get
        method = _RPCS.get(get("response type", ""), "other")
        client = _host(get("remote", ""))
        sent, size = int(get("request size", 0)), int(get("response size", 0))
        request, count = get("request content", ""), int(get("response count", 0))
        # etcd logs the count of the whole range, ignoring the limit.
        if limit := _LIMIT.search(request):
            count = min(count, int(limit[1]))
        self._add(
            ("request stats", _refined(method, request), client, *_scope(request)),
            time_s,
            _seconds(get("time spent", "")),
            request_bytes=sent if sent > 0 else 0,  # -1 means unknown
            size=size if size > 0 else 0,
            count=count,
        )

    def add_slow(self, record: Mapping[str, Any], time_s: float | None) -> None:
        """Add an `apply request took too long` line."""
        request, written = record.get("request", ""), 0
        if record.get("prefix"):
            is_txn = request.startswith(("compare", "success"))
            method = "Txn" if is_txn else "Range"
        else:
            found = _METHOD.search(request)
            method = _METHODS[found[1]] if found else "other"
            written = sum(map(int, _VALUE_SIZE.findall(request)))
        response = _RESPONSE.search(record.get("response", ""))
        self._add(
            ("took too long", _refined(method, request), "", *_scope(request)),
            time_s,
            _seconds(record.get("took", "")),
            request_bytes=written,
            size=int(response[2]) if response else 0,
            count=int(response[1] or 0) if response else 0,
        )

    def _add(
        self,
        key: _Key,
        time_s: float | None,
        duration_s: float,
        *,
        request_bytes: int,
        size: int,
        count: int,
    ) -> None:
        group = self._groups.get(key) or self._new(key, time_s)
        group.count += 1
        group.request_bytes += request_bytes
        group.response_bytes += size
        if size > group.response_bytes_max:  # several times faster than max()
            group.response_bytes_max = size
        if count > group.response_count_max:
            group.response_count_max = count
        group.duration_s += duration_s
        if duration_s > group.duration_s_max:
            group.duration_s_max = duration_s
        group.last_s = time_s
        if size > group.concurrent_bytes_max:
            group.concurrent_bytes_max, group.peak_s = size, time_s
        if size < _LARGE_BYTES or time_s is None:
            return
        # Find the peak size of the responses in flight at the same time. etcd logs a
        # request when it ends, so keep a total of the bytes in flight for each recent
        # end time. Add this response's size to the total of every end time that falls
        # within this request.
        ends = self._ends.get(key)
        if ends is None:
            if len(self._ends) >= _OVERLAPS_MAX:
                self._ends.clear()
            ends = self._ends[key] = deque(maxlen=_CONCURRENT_MAX)
        for end in ends:
            if abs(time_s - end[0]) >= duration_s:
                break
            end[1] += size
            if end[1] > group.concurrent_bytes_max:
                group.concurrent_bytes_max, group.peak_s = int(end[1]), end[0]
        ends.appendleft([time_s, size])

    def _new(self, key: _Key, time_s: float | None) -> RequestGroup:
        if len(self._groups) >= _TRACKED_MAX:
            for small in _ranked(self._groups.values())[_TRACKED_MAX // 2 :]:
                del self._groups[_key(small)]
                self._ends.pop(_key(small), None)
        message, method, client, prefix, has_range_end, has_limit = key[:6]
        self._groups[key] = RequestGroup(
            message=message,
            method=method,
            client=client,
            prefix=prefix,
            has_range_end=has_range_end,
            has_limit=has_limit,
            is_sorted=key[6],
            is_keys_only=key[7],
            first_s=time_s,
        )
        return self._groups[key]

    def groups(self) -> tuple[RequestGroup, ...]:
        """Return the largest groups."""
        return combined(self._groups.values())


def combined(groups: Iterable[RequestGroup]) -> tuple[RequestGroup, ...]:
    """Merge matching request groups from consecutive logs; keep the largest groups."""
    sums: dict[_Key, RequestGroup] = {}
    for new in groups:
        old = sums.setdefault(_key(new), new)
        if old is not new:
            sums[_key(new)] = replace(
                max(old, new, key=lambda group: group.concurrent_bytes_max),
                count=old.count + new.count,
                request_bytes=old.request_bytes + new.request_bytes,
                response_bytes=old.response_bytes + new.response_bytes,
                response_bytes_max=max(old.response_bytes_max, new.response_bytes_max),
                response_count_max=max(old.response_count_max, new.response_count_max),
                duration_s=old.duration_s + new.duration_s,
                duration_s_max=max(old.duration_s_max, new.duration_s_max),
                first_s=old.first_s,
                last_s=new.last_s,
            )
    kept = _ranked(sums.values())[:GROUPS_MAX]
    return tuple(sorted(kept, key=lambda group: -group.response_bytes))


def _ranked(groups: Iterable[RequestGroup]) -> list[RequestGroup]:
    return sorted(groups, key=lambda group: -group.response_bytes - group.request_bytes)


def _key(of: RequestGroup) -> _Key:
    scope = of.prefix, of.has_range_end, of.has_limit, of.is_sorted, of.is_keys_only
    return of.message, of.method, of.client, *scope


def _host(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")[:64]


def _refined(method: str, request: str) -> str:
    """Return `DeleteRange` for a Txn with a delete and no range; otherwise `method`.

    The response of such a transaction can contain only deleted values.
    """
    if method == "Txn" and "request_delete_range" in request:
        return method if "request_range" in request else "DeleteRange"
    return method


def _scope(request: str) -> tuple[str, bool, bool, bool, bool]:
    """Return a request's key prefix, and four flags for its `RequestGroup`.

    The flags are `has_range_end`, `has_limit`, `is_sorted` and `is_keys_only`.
    """
    found = _RANGE.search(request, 0, 2048)
    if found is None:
        return "", False, False, False, False
    key, end, limit = found.groups("")
    # For a single key, drop the last path segment, so that keys in one directory share
    # an entry in the cache of `_prefix`.
    if not end:
        key = key[: key.rfind("/", 1) + 1] or key
    is_sorted = bool(end and _SORTED.match(request, found.end()))
    is_keys_only = bool(end) and "keys_only:" in request[found.end() :]
    return _prefix(key, end), bool(end), bool(limit), is_sorted, is_keys_only


@lru_cache(maxsize=4096)
def _prefix(quoted_key: str, quoted_end: str) -> str:
    key, end = _unquoted(quoted_key), _unquoted(quoted_end)
    if not end:
        return key_text(prefix_of(key))
    # Derive the listed prefix from the range end, not from the key. In a paginated
    # list, each later page starts at a key inside the prefix, but has the same range
    # end.
    listed = end[:-1] + bytes([max(end[-1] - 1, 0)])
    if end != b"\0" and key.startswith(listed):
        return key_text(listed)
    shared = common_prefix(key, end)
    return key_text(shared[: shared.rfind(b"/") + 1])


def _unquoted(text: str) -> bytes:
    """Undo the escapes of protobuf's text format."""

    def byte(found: re.Match[bytes]) -> bytes:
        if found[3]:
            return {b"n": b"\n", b"r": b"\r", b"t": b"\t"}.get(found[3], found[3])
        return bytes([int(found[1], 8) if found[1] else int(found[2], 16)])

    return _ESCAPE.sub(byte, text.encode()) if "\\" in text else text.encode()


def _seconds(duration: str | float) -> float:
    """Convert a Go duration, such as `1m2.5s`, to seconds; 0 if it is invalid.

    An unknown unit is taken as microseconds, because the `µ` in `µs` is often garbled
    when a log is re-encoded.
    """
    if not isinstance(duration, str):
        return float(duration)
    try:
        return parse_duration_ns(_MICROSECONDS.sub("us", duration[:40])) / NS_PER_S
    except ValueError:
        return 0.0


def common_prefix(first: bytes, last: bytes) -> bytes:
    """Return the common prefix of two keys, which all keys between them share."""
    pairs = enumerate(zip(first, last, strict=False))
    return first[: next((n for n, (a, b) in pairs if a != b), len(first))]
