"""`Mirror`: a second etcd that repeats an experiment's writes.

Measuring Go's live heap forces a garbage collection, which changes the RSS of later
stages. So the experiment runs on a first etcd, which is never collected by force, and
the heap is measured on a second one. The second gets every request that leaves
something in a structure, but no ranges.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message

from miniet.client import ClientError
from miniet.errors import MinietError
from miniet.memory.process import connection_count
from miniet.pb import rpc_pb2 as pb
from miniet.tools.comparison.etcd_calls import EtcdCalls

Result = TypeVar("Result")

_READS = {"Range", "LeaseTimeToLive", "LeaseLeases", "Status", "Hash", "HashKV"}
_TIMED_CODES = {"OK", "NOT_FOUND", "OUT_OF_RANGE"}
"""The two etcds may return different codes from this set, because each has its own
timers for lease expiry and automatic compaction. The slower one soon catches up."""
_OWN_ENTRIES_MAX = 10
"""Raft entries without a revision, such as for automatic compactions, by which the
first etcd may be ahead."""


class Mirror:
    """Keeps the second etcd in the state of the first, or records why it cannot.

    failure: why the second etcd no longer matches the first; empty while it does.
    longest_key_bytes: the length of the longest key that was put.

    Args:
        quota_bytes: the backend quota of the first etcd. The second must have none.
    """

    def __init__(self, first: EtcdCalls, second: EtcdCalls, quota_bytes: int) -> None:
        self._first, self._second = first, second
        self._quota_bytes = quota_bytes
        self._extra_entries_max = 0  # raft entries that only the first may have
        self._in_flight: list[int] = []  # a list, because threads update it
        self.failure = ""
        self.longest_key_bytes = 0

    def run(self, action: Callable[[EtcdCalls], Result]) -> Result | None:
        """Run an action on the second etcd; return None if that etcd has failed."""
        if self.failure:
            return None
        try:
            return action(self._second)
        except (MinietError, OSError) as error:
            member = self._second.member
            self._give_up(f"failed ({error if member.is_running else member.state})")
            return None

    @contextmanager
    def sending(self, request_count: int) -> Iterator[None]:
        """Wrap calls to the first etcd and their `repeat`, during which it is ahead."""
        self._in_flight.append(request_count)
        try:
            yield
        finally:
            self._in_flight.remove(request_count)

    def repeat(self, method: str, request: Message, outcome: Any) -> None:
        """Repeat a request if it is a write, given the first's response or error."""
        name = method.rpartition("/")[2]
        if self.failure or name in _READS or (name == "Txn" and _only_reads(request)):
            return
        if name in ("Put", "Txn"):
            self.longest_key_bytes = max(self.longest_key_bytes, _longest_key(request))
        expected = outcome.code if isinstance(outcome, ClientError) else "OK"
        if expected != "OK" and "database space exceeded" in str(outcome):
            self._extra_entries_max += 2  # an alarm, and perhaps the request
            if self._first.status().dbSize + request.ByteSize() >= self._quota_bytes:
                return  # etcd rejected it before proposing it
            expected = "OK"  # the alarm rejected it, but the raft log has it
        elif name == "LeaseGrant":
            self._extra_entries_max += 1  # the first may revoke it sooner
        code = self.run(lambda second: _send(second, method, request, outcome))
        if code and code != expected and not {code, expected} <= _TIMED_CODES:
            self._give_up(f"responded to a {name} with {code} instead of {expected}")

    def check(self) -> None:
        """Give up if the first etcd has had another client, which is not mirrored."""
        # Keep this order: a write that the first has applied is then either still in
        # flight, or included in the second's status.
        first = self._first.status()
        ahead_max = sum(self._in_flight.copy()) + self._extra_entries_max
        second = self.run(EtcdCalls.status)
        if second is None:
            return
        missed = first.raftIndex - second.raftIndex - ahead_max
        if first.header.revision <= second.header.revision:
            missed -= _OWN_ENTRIES_MAX
        to_first, to_second = (
            connection_count([each.member.port]) or 0
            for each in (self._first, self._second)
        )
        if missed > 0 or to_first > to_second:
            self._give_up("gets only the requests of the experiment's own client")

    def _give_up(self, reason: str) -> None:
        self.failure = self.failure or reason
        self._second.member.kill()


def _only_reads(txn: Any) -> bool:
    return all(each.HasField("request_range") for each in (*txn.success, *txn.failure))


def _longest_key(put_or_txn: Any) -> int:
    if hasattr(put_or_txn, "key"):
        return len(put_or_txn.key)
    operations = (*put_or_txn.success, *put_or_txn.failure)
    inner = (
        op.request_txn if op.HasField("request_txn") else op.request_put
        for op in operations
    )
    return max(map(_longest_key, inner), default=0)


def _send(second: EtcdCalls, method: str, request: Message, outcome: Any) -> str:
    """Send a write to the second etcd, and return its status code."""
    response_type: Any = Empty
    if not isinstance(outcome, ClientError):
        request = _with_same_effect(second, method, request, outcome)
        response_type = type(outcome)
    try:
        response = second.call(method, request, response_type)
    except ClientError as error:
        if error.code == "UNAVAILABLE":
            raise
        return error.code
    if response_type is pb.LeaseKeepAliveResponse and outcome.TTL and not response.TTL:
        return "an expired lease"
    return "OK"


def _with_same_effect(
    second: EtcdCalls, method: str, request: Any, response: Any
) -> Any:
    """Return a request that does on the second etcd what it did on the first.

    The two expire leases at slightly different times, so their keys and revisions can
    differ.
    """
    if method.endswith("/LeaseGrant"):
        return pb.LeaseGrantRequest(ID=response.ID, TTL=request.TTL)
    if method.endswith("/Compact"):
        revision = min(request.revision, second.revision())
        return pb.CompactionRequest(revision=revision, physical=request.physical)
    if method.endswith("/Txn") and request.compare:
        # Use one comparison with a fixed result: no key has the version -1. Its key is
        # as long as the real comparisons, because the raft log keeps those too.
        key = bytes(max(1, sum(each.ByteSize() for each in request.compare)))
        result = "NOT_EQUAL" if response.succeeded else "EQUAL"
        request = pb.TxnRequest.FromString(request.SerializeToString())
        del request.compare[:]
        request.compare.add(key=key, target="VERSION", result=result, version=-1)
    return request
