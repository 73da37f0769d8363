"""Describes raft log entries, from a live member or from its WAL."""

import re
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from miniet.common.keys import key_text
from miniet.common.protowire import fields
from miniet.common.steps import Steps, cost
from miniet.engine import requests
from miniet.engine.auth_calls import AuthRequest
from miniet.engine.request_codec import decode
from miniet.errors import RequestError
from miniet.memory.inspection.keyspace import lease_text
from miniet.memory.inspection.model import LogEntry, Stage, Write
from miniet.memory.inspection.selection import Selection
from miniet.raft import Entry, EntryType

PUT_TAG: Final = bytes([requests.RequestKind.PUT << 3 | 2])
TXN_TAG: Final = bytes([requests.RequestKind.TXN << 3 | 2])
_KEY_FIELD, _VALUE_FIELD, _LEASE_FIELD = 1, 2, 3

_KINDS: Final[dict[type, str]] = {
    requests.DeleteRangeRequest: "delete",
    requests.CompactionRequest: "compact",
    requests.ClusterVersionSetRequest: "cluster version",
    requests.MemberAttributesSetRequest: "publish member",
    requests.DowngradeInfoSetRequest: "downgrade",
    requests.V2Request: "v2 request",
    AuthRequest: "auth",
}
"""Display names of request types. Other requests are named after their class."""

_Write = tuple[bytes, bytes, int | None]
"""A put or delete: (key, range end, value size in bytes or None for a delete)."""


@dataclass(slots=True)
class _Summary:
    """A raft entry with the sizes of its values in place of the values."""

    index: int
    term: int
    size_bytes: int
    kind: str
    detail: str
    writes: list[_Write]
    write_count: int
    described: tuple[Write, ...] = ()


class LogScan:
    """Counts the raft entries that write a selected key; keeps the newest to list."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._newest: deque[_Summary] = deque(maxlen=selection.limit)
        self.entry_count = 0
        self.put_count = 0
        self.delete_count = 0
        self.size_bytes = 0
        """Total size of the selected keys and their values in the scanned entries."""

    @property
    def last_index(self) -> int:
        """Index of the newest selected entry; 0 if there is none."""
        return self._newest[-1].index if self._newest else 0

    def add(self, entry: Entry) -> int:
        """Scan the next entry; return the work done, in `step_items()` units."""
        selection, data = self._selection, entry.data
        # Skip a txn whose bytes do not contain the selected key, because searching is
        # far faster than decoding. This misses txns that delete the key only as part of
        # a range.
        if selection.key and data.startswith(TXN_TAG) and selection.key not in data:
            return cost(1, len(data))
        kind, detail, writes = _read(entry)
        selected = [each for each in writes if selection.overlaps(each[0], each[1])]
        if selected or selection.key is None:
            sizes = [size for _, _, size in selected if size is not None]
            self.entry_count += 1
            self.put_count += len(sizes)
            self.delete_count += len(selected) - len(sizes)
            self.size_bytes += sum(sizes) + sum([len(each[0]) for each in selected])
            shown = selected[: selection.nested_limit]
            self._newest.append(
                _Summary(
                    entry.index, entry.term, len(data), kind, detail, shown, len(writes)
                )
            )
        return cost(1 + len(writes), 0 if kind == "put" else len(data))

    def describe_steps(self) -> Steps[None]:
        """Format the writes of the entries to list.

        Run this after the last call of `add`, and before calling `entries`.
        """
        for each in self._newest:
            each.described = tuple(
                Write(key=key_text(key), range_end=key_text(end), value_bytes=size)
                for key, end, size in each.writes
            )
            yield len(each.writes)

    def entries(
        self, stage_of: Callable[[int], Stage], revision_of: Callable[[int], int | None]
    ) -> tuple[LogEntry, ...]:
        """Return the newest selected entries, oldest first."""
        return tuple(
            LogEntry(
                index=each.index,
                term=each.term,
                stage=stage_of(each.index),
                kind=each.kind,
                detail=each.detail,
                writes=each.described,
                omitted_write_count=each.write_count - len(each.writes),
                size_bytes=each.size_bytes,
                revision=revision_of(each.index),
            )
            for each in self._newest
        )


def stage_of(stable: int, committed: int, applied: int, index: int) -> Stage:
    """Return the stage of entry `index`, given the last index at each stage."""
    if index > stable:
        return Stage.UNSTABLE
    if index <= applied:
        return Stage.APPLIED
    return Stage.COMMITTED if index <= committed else Stage.STABLE


def _read(entry: Entry) -> tuple[str, str, list[_Write]]:
    """Return the kind, detail and writes of an entry."""
    if entry.type != EntryType.NORMAL:
        return "membership change", "", []
    if not entry.data:
        return "new leader", "", []
    try:
        if entry.data.startswith(PUT_TAG):  # read without copying the value
            return _read_put(entry.data)
        request = decode(entry.data)[1]
    except ValueError, RequestError:
        return "unknown request", "", []
    words = re.findall("[A-Z][a-z]+", type(request).__name__)[:-1]
    kind = _KINDS.get(type(request)) or " ".join(words).lower()
    return kind, _detail(request), _writes([request])


def _read_put(data: bytes) -> tuple[str, str, list[_Write]]:
    body = next(fields(data))[1]
    assert isinstance(body, memoryview)
    put = dict(fields(body))
    key, value = put.get(_KEY_FIELD, b""), put.get(_VALUE_FIELD, b"")
    lease = put.get(_LEASE_FIELD, 0)
    if isinstance(key, int) or isinstance(value, int) or not isinstance(lease, int):
        raise ValueError("a field of the put has the wrong type")
    detail = f"lease {lease_text(lease)}" if lease else ""
    return "put", detail, [(bytes(key), b"", len(value))]


def _detail(request: requests.Request) -> str:
    if isinstance(request, requests.CompactionRequest):
        return f"revision {request.revision}"
    if isinstance(request, requests.LeaseGrantRequest | requests.LeaseRevokeRequest):
        return lease_text(request.lease_id)
    if isinstance(request, requests.ClusterVersionSetRequest):
        return key_text(request.version.encode())
    return ""


def _writes(operations: Iterable[object]) -> list[_Write]:
    writes: list[_Write] = []
    for each in operations:
        if isinstance(each, requests.PutRequest):
            writes.append((each.key, b"", len(each.value)))
        elif isinstance(each, requests.DeleteRangeRequest):
            writes.append((each.key, each.range_end, None))
        elif isinstance(each, requests.TxnRequest):
            writes += _writes(each.success + each.failure)
    return writes
