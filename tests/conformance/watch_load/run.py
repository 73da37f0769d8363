"""Runs one load on an empty server, and records what its watchers receive."""

import multiprocessing
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import grpc

from miniet.pb import rpc_pb2
from miniet.watch import STREAM_WATCH_ID
from tests.conformance.watch_load.loads import PREFIX, PREFIX_END

_TIMEOUT_S = 120
_PROGRESS_PERIOD_S = 0.1


@dataclass
class Delivery:
    """What the clients of some streams saw.

    lost_count: streams that a response above the client's limit ended.
    stuck_count: streams that timed out before a progress response at the last revision.
    response_bytes_max: the largest response that a client accepted.
    lag_max: most revisions by which a response was behind the acknowledged writes.
    progress_count: progress responses that arrived before the last write was done.
    """

    lost_count: int = 0
    stuck_count: int = 0
    response_bytes_max: int = 0
    lag_max: int = 0
    progress_count: int = 0

    def __add__(self, other):
        return Delivery(
            self.lost_count + other.lost_count,
            self.stuck_count + other.stuck_count,
            max(self.response_bytes_max, other.response_bytes_max),
            max(self.lag_max, other.lag_max),
            self.progress_count + other.progress_count,
        )


def deliver(endpoint, load):
    """Run a load; raises AssertionError if an event is missing, late or repeated."""
    # The writer has a process of its own, so that it does not hold the readers' GIL.
    context = multiprocessing.get_context("spawn")
    written, barrier = context.RawValue("q", 1), context.Barrier(2, timeout=_TIMEOUT_S)
    writer = context.Process(target=_write, args=(endpoint, load, written, barrier))
    writer.start()
    try:
        barrier.wait()
        readers = [_Reader(endpoint, load, written) for _ in range(load.stream_count)]
        with ThreadPoolExecutor(len(readers)) as pool:
            readings = [pool.submit(reader.read) for reader in readers]
            for reader in readers:
                reader.is_watching.wait(_TIMEOUT_S)
            barrier.wait()
            while not all(reading.done() for reading in readings):
                for reader in readers:
                    reader.requests.put(rpc_pb2.WatchRequest(progress_request={}))
                time.sleep(_PROGRESS_PERIOD_S)
        return sum((reading.result() for reading in readings), Delivery())
    finally:
        writer.kill()
        writer.join()


def _connect(endpoint):
    return grpc.insecure_channel(endpoint, [("grpc.use_local_subchannel_pool", 1)])


def _write(endpoint, load, written, barrier):
    value = bytes(load.value_bytes)
    puts = [
        {"request_put": {"key": PREFIX + b"%d" % number, "value": value}}
        for number in range(load.txn_size)
    ]
    body = rpc_pb2.TxnRequest(success=puts).SerializeToString()
    txn = _connect(endpoint).unary_unary(
        "/etcdserverpb.KV/Txn", None, rpc_pb2.TxnResponse.FromString
    )
    for _ in range(load.history_count):
        written.value = txn(body).header.revision
    barrier.wait()  # the watchers are created between the two
    barrier.wait()
    window = threading.Semaphore(load.in_flight)

    def acknowledged(call):
        written.value = max(written.value, call.result().header.revision)
        window.release()

    for _ in range(load.write_count):
        window.acquire()
        txn.future(body).add_done_callback(acknowledged)
    threading.Event().wait()  # until the readers are done


class _Reader:
    """One stream on a connection of its own."""

    def __init__(self, endpoint, load, written):
        self._endpoint, self._load, self._written = endpoint, load, written
        self._last_revision = 1 + load.history_count + load.write_count
        self._reached = {}  # by watch ID
        self._seen = Delivery()
        self.requests = queue.SimpleQueue()
        self.is_watching = threading.Event()

    def read(self):
        """Read until the stream reports progress at the last revision, or ends."""
        create = rpc_pb2.WatchCreateRequest(
            key=PREFIX,
            range_end=PREFIX_END,
            start_revision=2 if self._load.history_count else 0,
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
        if response.created:
            self._reached[response.watch_id] = 1
            if len(self._reached) == self._load.watchers_per_stream:
                self.is_watching.set()
        elif response.watch_id == STREAM_WATCH_ID:
            revision = response.header.revision
            assert min(self._reached.values()) >= revision, "progress overtook events"
            seen.progress_count += 1 < self._written.value < self._last_revision
            return revision == self._last_revision
        else:
            events = response.events
            first, last = events[0].kv.mod_revision, events[-1].kv.mod_revision
            assert first == self._reached[response.watch_id] + 1
            assert len(events) == (last - first + 1) * self._load.txn_size
            self._reached[response.watch_id] = last
            seen.lag_max = max(seen.lag_max, self._written.value - last)
        return False
