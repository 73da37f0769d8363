"""`Mirror`: a second etcd that repeats an experiment's writes.

Measuring Go's live heap forces a garbage collection, which changes the RSS of later
stages. So the experiment runs on a first etcd, which is never collected by force, and
the heap is measured on a second one. The second gets every request that leaves
something in a structure, but no ranges.
"""

import queue
import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from threading import Thread
from time import monotonic
from typing import Any

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message

from miniet.client import ClientError
from miniet.client.calls import REQUEST_NAMES
from miniet.common.units import MIB
from miniet.memory.process import connection_count
from miniet.pb import rpc_pb2 as pb
from miniet.server.errors import StartError
from miniet.tools.comparison.etcd_calls import EtcdCalls

_READS = {"Range", "LeaseTimeToLive", "LeaseLeases", "Status", "Hash", "HashKV"}
_TIMED_CODES = {"OK", "NOT_FOUND", "OUT_OF_RANGE"}
"""The two etcds may return different codes from this set, because each has its own
timers for lease expiry and automatic compaction. The slower one soon catches up."""
_STOP_S_MAX = 10
_BACKLOG_MAX = 8
"""Writes by which the second etcd may lag. With more, its leases would lag too."""
_FREE_BYTES_MIN = 160 * MIB
"""Disk space for both etcds to allocate a WAL file and extend their backend."""
_OWN_ENTRIES_MAX = 10
"""Raft entries without a revision, such as for automatic compactions, by which the
first etcd may be ahead."""


class Mirror:
    """Keeps the second etcd in the state of the first, or records why it cannot.

    A thread sends the writes in order, while the experiment continues.

    failure: why the second etcd no longer matches the first; empty while it does.
    key_lengths: how many distinct keys of each length were put since etcd started.

    Args:
        second: the second etcd's client, or the error that kept it from starting.
        quota_bytes: the backend quota of the first etcd. The second must have none.
    """

    def __init__(
        self, first: EtcdCalls, second: EtcdCalls | StartError, quota_bytes: int
    ) -> None:
        self._first = first
        self._second = None if isinstance(second, StartError) else second
        self._quota_bytes = quota_bytes
        # Ctrl-C can leave the locks of a thread pool or a semaphore held, but not those
        # of a SimpleQueue.
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._sender = Thread(target=self._run_jobs, name="miniet-mirror", daemon=True)
        self._in_flight: list[None] = []  # a counter that threads can update
        self._extra_entries_max = 0  # raft entries that only the first may have
        self._lease_deadlines: list[float] = []  # the earliest expiry of each grant
        self._key_hashes: set[int] = set()
        self.key_lengths: Counter[int] = Counter()
        self.failure = "" if self._second else f"did not start ({second})"
        self._sender.start()

    def _run_jobs(self) -> None:
        while job := self._jobs.get():
            job()

    def close(self) -> None:
        """Stop the second etcd and the thread."""
        self._give_up("was stopped")
        self._jobs.put(None)
        self._sender.join(_STOP_S_MAX)

    def wait(self) -> None:
        """Wait until the second etcd has applied all writes so far."""
        done: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._jobs.put(partial(done.put, None))
        while not self.failure:
            with suppress(queue.Empty):
                return done.get(timeout=1)

    def run[Result](self, action: Callable[[EtcdCalls], Result]) -> Result | None:
        """Wait, and then run an action on the second etcd; None if it has failed."""
        self.wait()
        return self._try(action)

    def _try[Result](self, action: Callable[[EtcdCalls], Result]) -> Result | None:
        if self.failure or self._second is None:
            return None
        try:
            return action(self._second)
        except Exception as error:  # nothing on the second may end the experiment
            member = self._second.member
            # The last line of an exited etcd's log may be unrelated, so leave it out.
            ending = member.state.partition(": ")[0]
            self._give_up(f"failed ({error if member.is_running else ending})")
            return None

    def leave_disk_space(self, method: str) -> None:
        """Give up if the first etcd may need the second's disk space for a request."""
        directory, needed_bytes = self._first.member.data_dir, _FREE_BYTES_MIN
        with suppress(OSError):
            if method.endswith("/Defragment"):
                needed_bytes += self._first.backend_path.stat().st_size
            if not self.failure and shutil.disk_usage(directory).free < needed_bytes:
                self._give_up("was stopped because the disk was nearly full")

    @contextmanager
    def sending(self) -> Iterator[float]:
        """Count a call as in flight, and yield the monotonic time at which it starts.

        Send the call to the first etcd and pass it to `repeat` inside this block.
        """
        self._in_flight.append(None)
        try:
            yield monotonic()
        except KeyboardInterrupt:  # the experiment may catch it, and continue
            self._extra_entries_max += 1
            raise
        finally:
            self._in_flight.pop()

    def repeat(
        self, method: str, request: Message, outcome: Any, sent_s: float
    ) -> None:
        """Repeat a request on the second etcd, if it is a write.

        Args:
            outcome: the first etcd's response or error.
            sent_s: the time that `sending` yielded for this request.
        """
        name = method.rpartition("/")[2]
        if self.failure or name in _READS:
            return
        type_name = REQUEST_NAMES.get(method.removeprefix("/etcdserverpb."))
        if type_name is None:  # such as a lock, which could block the thread
            self._give_up(f"cannot repeat {name}")
            return
        # Copy the request: the experiment may change it, or use another client's class.
        request = getattr(pb, type_name).FromString(request.SerializeToString())
        if name == "Txn" and _only_reads(request):
            return
        if isinstance(outcome, ClientError) and "space exceeded" in str(outcome):
            self._extra_entries_max += 2  # an alarm, and perhaps the request
            if self._first.status().dbSize + request.ByteSize() >= self._quota_bytes:
                return  # etcd rejected it before proposing it
            # The alarm rejected it later, so only the raft log has its bytes.
            request = pb.TxnRequest(
                compare=[_fixed_comparison(False, request.ByteSize())],
                success=[{"request_delete_range": {"key": b"never deleted"}}],
            )
            method, outcome = "KV/Txn", pb.TxnResponse()
        elif name == "LeaseGrant" and not isinstance(outcome, ClientError):
            self._lease_deadlines.append(sent_s + outcome.TTL)
        self._jobs.put(partial(self._repeat_now, method, request, outcome))
        if self._jobs.qsize() > _BACKLOG_MAX:
            self.wait()

    def _repeat_now(self, method: str, request: Message, outcome: Any) -> None:
        name = method.rpartition("/")[2]
        expected = outcome.code if isinstance(outcome, ClientError) else "OK"
        code = self._try(lambda second: _send(second, method, request, outcome))
        if code and code != expected and not {code, expected} <= _TIMED_CODES:
            self._give_up(f"responded to a {name} with {code} instead of {expected}")
        for key in _keys(request) if name in ("Put", "Txn") else ():
            if hash(key) not in self._key_hashes:
                self._key_hashes.add(hash(key))
                self.key_lengths[len(key)] += 1

    def forget_keys(self) -> None:
        """Clear `key_lengths` before a restart.

        A restarted etcd loads its keys from the backend. Its heap profile then shows
        them as keyIndex, so they no longer need to be separated from values.
        """
        self.wait()
        self._key_hashes.clear()
        self.key_lengths.clear()

    def check(self) -> None:
        """Give up if the first etcd has had another client, which is not mirrored."""
        # A write by one of the experiment's threads reaches the first etcd, stays in
        # flight, and then reaches the second etcd. Read the three in that order, so
        # that such a write is never mistaken for another client's.
        first = self._first.status()
        ahead_max = len(self._in_flight) + self._extra_entries_max
        second = self.run(EtcdCalls.status)
        if second is None or self._second is None:
            return
        # Each etcd expires leases on its own timer, and logs an entry for each expiry.
        # So the first etcd can have one extra entry per lease whose TTL has passed.
        now = monotonic()
        ahead_max += sum(each <= now for each in self._lease_deadlines)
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
        if self._second:
            self._second.member.kill()
            shutil.rmtree(self._second.member.data_dir, ignore_errors=True)


def _only_reads(txn: Any) -> bool:
    return all(each.HasField("request_range") for each in (*txn.success, *txn.failure))


def _keys(put_or_txn: Any) -> Iterator[bytes]:
    """Yield the keys that a request may put."""
    if hasattr(put_or_txn, "key"):
        yield put_or_txn.key
        return
    for each in (*put_or_txn.success, *put_or_txn.failure):
        is_nested = each.HasField("request_txn")
        yield from _keys(each.request_txn if is_nested else each.request_put)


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
        size_bytes = sum(each.ByteSize() for each in request.compare)
        del request.compare[:]
        request.compare.append(_fixed_comparison(response.succeeded, size_bytes))
    return request


def _fixed_comparison(result: bool, size_bytes: int) -> pb.Compare:
    """Return a comparison that always has this result, and takes about these bytes."""
    return pb.Compare(
        key=bytes(max(1, size_bytes - 50)),  # leave room for the other fields
        target="VERSION",
        result="NOT_EQUAL" if result else "EQUAL",
        version=-1,  # no key has this version
    )
