"""Runs one load on an empty server, and records what its clients receive."""

import multiprocessing
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import grpc

from miniet.pb import rpc_pb2
from miniet.watch.messages import STREAM_WATCH_ID
from tests.conformance.watch_load.bystander import Bystander
from tests.conformance.watch_load.loads import DELETED, DELETED_END, PREFIX, PREFIX_END

_TIMEOUT_S = 120
_PROGRESS_PERIOD_S = 0.1
_RECONNECTING_S = 2
_TXN_OPS_MAX = 128


@dataclass
class Delivery:
    """What the clients of some runs saw.

    lost_count: streams that a response above the client's limit ended.
    stuck_count: streams that timed out before they had all events and then progress.
    response_bytes_max: the largest response that a client accepted.
    lag_max: most acknowledged writes by which a response was behind.
    progress_count: progress responses that arrived before the last write was done.
    failed_count, wait_s_max: of the bystander's requests.
    shares: for each run, the bystander's rate of puts, relative to its rate alone.
    """

    lost_count: int = 0
    stuck_count: int = 0
    response_bytes_max: int = 0
    lag_max: int = 0
    progress_count: int = 0
    failed_count: int = 0
    wait_s_max: float = 0.0
    shares: tuple[float, ...] = ()

    def __add__(self, other):
        return Delivery(
            self.lost_count + other.lost_count,
            self.stuck_count + other.stuck_count,
            max(self.response_bytes_max, other.response_bytes_max),
            max(self.lag_max, other.lag_max),
            self.progress_count + other.progress_count,
            self.failed_count + other.failed_count,
            max(self.wait_s_max, other.wait_s_max),
            self.shares + other.shares,
        )


def deliver(endpoint, load):
    """Run a load; raises AssertionError if an event is missing, late or repeated."""
    with Bystander(endpoint) as bystander:
        alone_per_s = bystander.puts_per_s_alone()
        start_revision = _write_history(endpoint, load)
        run = _reconnect if load.reconnects else _write_and_read
        seen = run(endpoint, load, start_revision, bystander)
    service = bystander.service
    return seen + Delivery(
        failed_count=service.failed_count,
        wait_s_max=service.wait_s_max,
        shares=(service.puts_per_s / alone_per_s,),
    )


def _write_and_read(endpoint, load, start_revision, bystander):
    # The writer has a process of its own, so that it does not hold the readers' GIL.
    context = multiprocessing.get_context("spawn")
    written = context.RawValue("q", load.history_count)
    barrier = context.Barrier(2, timeout=_TIMEOUT_S)
    writer = context.Process(target=_write, args=(endpoint, load, written, barrier))
    writer.start()
    try:
        barrier.wait()
        readers = [
            _Reader(endpoint, load, start_revision, written)
            for _ in range(load.stream_count)
        ]
        with ThreadPoolExecutor(len(readers)) as pool:
            readings = [pool.submit(reader.read) for reader in readers]
            for reader in readers:
                reader.is_watching.wait(_TIMEOUT_S)
            with bystander.working():
                barrier.wait()
                while not all(reading.done() for reading in readings):
                    for reader in readers:
                        reader.requests.put(rpc_pb2.WatchRequest(progress_request={}))
                    time.sleep(_PROGRESS_PERIOD_S)
        return sum((reading.result() for reading in readings), Delivery())
    finally:
        writer.kill()
        writer.join()


def _reconnect(endpoint, load, start_revision, bystander):
    """Losses are not counted here: a faster server would have more of them."""
    written = multiprocessing.RawValue("q", load.history_count)
    with bystander.working():
        until_s = time.monotonic() + _RECONNECTING_S
        seen = Delivery()
        while time.monotonic() < until_s:
            seen += _Reader(endpoint, load, start_revision, written).read()
    seen.lost_count = 0
    return seen


def _connect(endpoint):
    return grpc.insecure_channel(endpoint, [("grpc.use_local_subchannel_pool", 1)])


def _txn(channel):
    return channel.unary_unary(
        "/etcdserverpb.KV/Txn", None, rpc_pb2.TxnResponse.FromString
    )


def _puts(keys, value):
    puts = [{"request_put": {"key": key, "value": value}} for key in keys]
    return rpc_pb2.TxnRequest(success=puts).SerializeToString()


def _written_key(number):
    return PREFIX + b"%d" % number


def _deleted_key(number):
    return DELETED + b"%06d" % number


def _write_body(load):
    return _puts(map(_written_key, range(load.txn_size)), bytes(load.value_bytes))


def _write_history(endpoint, load):
    """Write what precedes the watchers; return the revision at which they start."""
    with _connect(endpoint) as channel:
        txn, body = _txn(channel), _write_body(load)
        keys = [_deleted_key(number) for number in range(load.deleted_count)]
        for first in range(0, len(keys), _TXN_OPS_MAX):
            txn(_puts(keys[first : first + _TXN_OPS_MAX], b"v"))
        revisions = [txn(body).header.revision for _ in range(load.history_count)]
    return revisions[0] if revisions else 0


def _write(endpoint, load, written, barrier):
    txn, body = _txn(_connect(endpoint)), _write_body(load)
    barrier.wait()  # the watchers are created between the two
    barrier.wait()
    if load.deleted_count:
        delete = {"request_delete_range": {"key": DELETED, "range_end": DELETED_END}}
        txn(rpc_pb2.TxnRequest(success=[delete]).SerializeToString())
    window, counting = threading.Semaphore(load.in_flight), threading.Lock()

    def acknowledged(call):
        with counting:
            written.value += 1
        window.release()

    for _ in range(load.write_count):
        window.acquire()
        txn.future(body).add_done_callback(acknowledged)
    threading.Event().wait()  # until the readers are done


def _expected(load, position):
    """Return the key and version of a watcher's nth event; a delete has version 0."""
    history_events = load.history_count * load.txn_size
    if position >= history_events:
        if position - history_events < load.deleted_count:
            return _deleted_key(position - history_events), 0
        position -= load.deleted_count
    write, number = divmod(position, load.txn_size)
    return _written_key(number), write + 1


class _Reader:
    """One stream on a connection of its own."""

    def __init__(self, endpoint, load, start_revision, written):
        self._endpoint, self._load, self._written = endpoint, load, written
        self._start_revision = start_revision
        self._write_count = load.history_count + load.write_count
        self._event_count = self._write_count * load.txn_size + load.deleted_count
        self._received = {}  # events, by watch ID
        self._reached = {}  # the revision up to which a watcher has all, by watch ID
        self._seen = Delivery()
        self.requests = queue.SimpleQueue()
        self.is_watching = threading.Event()

    def read(self):
        """Read until the stream has all events and then reports progress, or ends."""
        create = rpc_pb2.WatchCreateRequest(
            key=PREFIX,
            range_end=PREFIX_END,
            start_revision=self._start_revision,
            prev_kv=self._load.prev_kv,
        )
        for _ in range(self._load.watchers_per_stream):
            self.requests.put(rpc_pb2.WatchRequest(create_request=create))
        with _connect(self._endpoint) as channel:
            watch = channel.stream_stream(
                "/etcdserverpb.Watch/Watch", rpc_pb2.WatchRequest.SerializeToString
            )
            try:
                for message in watch(iter(self.requests.get, None), _TIMEOUT_S):
                    if self._receive(message):
                        break
                    if self._load.pause_s:
                        time.sleep(self._load.pause_s)
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED:
                    self._seen.lost_count = 1
                elif error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                    self._seen.stuck_count = 1
                else:
                    raise
            finally:
                self.requests.put(None)
                self.is_watching.set()
        return self._seen

    def _receive(self, message):
        """Check and record a response; return whether it is the last."""
        response, seen = rpc_pb2.WatchResponse.FromString(message), self._seen
        seen.response_bytes_max = max(seen.response_bytes_max, len(message))
        assert not response.canceled, response
        watch_id = response.watch_id
        if response.created:
            self._received[watch_id] = self._reached[watch_id] = 0
            if len(self._received) == self._load.watchers_per_stream:
                self.is_watching.set()
            return False
        if watch_id == STREAM_WATCH_ID:
            self._reached = dict.fromkeys(self._reached, response.header.revision)
            seen.progress_count += 0 < self._written.value < self._write_count
            return self._has_all()
        events, position = response.events, self._received[watch_id]
        first, last = events[0].kv, events[-1].kv
        assert first.mod_revision > self._reached[watch_id], "split, or after progress"
        assert (first.key, first.version) == _expected(self._load, position)
        position += len(events)
        assert (last.key, last.version) == _expected(self._load, position - 1)
        self._received[watch_id], self._reached[watch_id] = position, last.mod_revision
        if last.version:
            seen.lag_max = max(seen.lag_max, self._written.value - last.version)
        return self._load.reconnects and self._has_all()

    def _has_all(self):
        total = self._event_count * self._load.watchers_per_stream
        return sum(self._received.values()) == total
