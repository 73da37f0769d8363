"""Serve a `miniet.ToyNode`, and print its memory. It is an example to copy, not an API.

    python -m miniet.node [HOST:PORT]

It prints a row of sizes in MiB whenever one changes. To see each column grow and
shrink, type these commands into another shell, in order, one line at a time.
They compact and delete, so make sure that the first one has this node's address.
A line marked `keep` looks as if it should shrink its column, but does not.

  setup:  export ETCDCTL_ENDPOINTS=localhost:2379
  setup:  put_mib() { head -c 1048576 /dev/urandom | etcdctl put "$1"; }
  setup:  revision() { etcdctl get x -w fields | awk '/"Revision"/ {print $3}'; }
  setup:  freeze() { sleep "$1"; kill -STOP $!; }

file: why does etcd hold so much for one key? Overwrite it, and the backend's file and
the raft log both grow. Compaction frees the pages of old values, and defragmentation
removes them from the file. But the raft log keeps its copy of every value.
  grow:   for n in $(seq 30); do put_mib toy; done
  keep:   etcdctl compact $(revision)
  shrink: etcdctl defrag

keyIndex: every key, with its revisions. Deleted keys can outlive the first compaction:
a watch may start at the compacted revision, so a delete at exactly that revision stays.
That is why `put toy v` makes one more revision before the compaction. The index holds
no values, so these keys are 100 kB long.
  grow:   for n in $(seq 20); do etcdctl put /toy/$(printf %0100000d $n) v; done
  keep:   etcdctl del --prefix /toy/; etcdctl put toy v
  shrink: etcdctl compact $(revision)

leases: the leases, and the heap that orders them by expiry. A revoked lease stays in
the heap until it reaches the top.
  grow:   for n in $(seq 100); do etcdctl lease grant 15; done
  shrink: sleep 15

watchers: the events that wait for a slow watcher, which `kill -STOP` simulates.
  setup:  etcdctl watch toy >/dev/null & freeze 1
  grow:   for n in $(seq 30); do put_mib toy; done
  shrink: kill -KILL $!

mapped: the resident part of the file's mmap. Reads and compaction add to it, and writes
add a little. Defragmentation maps the whole new file. The kernel can evict these pages.
  setup:  for n in $(seq 50); do put_mib /toy/$n; done
  grow:   etcdctl get --prefix /toy/ >/dev/null
  keep:   etcdctl del --prefix /toy/; etcdctl compact $(revision)
  shrink: etcdctl defrag

responses: ranges and watch events that are being sent. This client freezes after it has
asked, and before it has read everything. If nothing grows in 10 s, vary the 0.2.
  setup:  for n in $(seq 150); do put_mib /toy/$n; done
  grow:   etcdctl get --prefix /toy/ --command-timeout=1h >/dev/null & freeze 0.2
  shrink: kill -CONT $!

entries, raft log, RSS: the log has a copy of each recent write, and none of the above
has freed it. Only further writes do: past 5,100 entries, the oldest are dropped. That
takes minutes, unless you lower CATCHUP_ENTRIES in your copy of node/grpc_server.py.
RSS is the whole process: Python, its libraries, and every size here except the file.
  grow:   for n in $(seq 30); do put_mib toy; done
  shrink: for n in $(seq 5100); do etcdctl put toy v; done

miniet/node/toy_node.py has the node itself. The full server, `miniet serve`, has its
own gRPC server, because grpcio is slower and keeps connections in C, where tracemalloc
cannot see them.
"""

import asyncio
import gc
import logging
import socket
import sys
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from random import randrange
from signal import SIGHUP, SIGINT, SIGTERM, signal
from typing import Protocol

import grpc
from google.protobuf.message import DecodeError, Message
from grpc import StatusCode

from miniet import clock, watch
from miniet.common import compiled, system
from miniet.common.units import MIB
from miniet.errors import RequestError
from miniet.memory.process import read_process
from miniet.memory.structures import heap_sizes
from miniet.node.limits import unsupported
from miniet.node.requests import fields, reject_unsupported, status_of
from miniet.node.toy_node import ToyNode
from miniet.pb import rpc_pb2 as pb
from miniet.pb.kv_pb2 import Event

CATCHUP_ENTRIES = 5_000  # entries that stay after a snapshot, for slow followers

# To add a call, list it here. If `ToyNode` lacks it, add it to `ServedToyNode.handle`.
METHODS: dict[str, type[Message]] = {
    "Put": pb.PutRequest,
    "Range": pb.RangeRequest,
    "DeleteRange": pb.DeleteRangeRequest,
    "Txn": pb.TxnRequest,
    "Compact": pb.CompactionRequest,
    "Watch": pb.WatchRequest,
    "LeaseGrant": pb.LeaseGrantRequest,
    "LeaseRevoke": pb.LeaseRevokeRequest,
    "LeaseKeepAlive": pb.LeaseKeepAliveRequest,
    "LeaseTimeToLive": pb.LeaseTimeToLiveRequest,
    "HashKV": pb.HashKVRequest,
    "Defragment": pb.DefragmentRequest,
    "Status": pb.StatusRequest,
    "MemberList": pb.MemberListRequest,
    "Alarm": pb.AlarmRequest,
}

type Requests = AsyncIterator[Message]
type Send = Callable[[bytes], Awaitable[None]]  # waits while the client is slow


class Response(Protocol):
    """A response message with a header, such as `pb.PutResponse`."""

    header: pb.ResponseHeader

    def SerializeToString(self) -> bytes: ...


class ServedToyNode(ToyNode):
    """A `ToyNode` on the system's clock, with the other calls that etcdctl needs."""

    _has_frozen_clock = False

    def __init__(self, url: str) -> None:
        super().__init__(snapshot_catchup_entries=CATCHUP_ENTRIES)
        self.url = url

    def handle(self, request: Message) -> Response:
        """Return the response. As in etcd, the backend commits later, on a timer."""
        match request:
            case pb.StatusRequest():
                status = pb.StatusResponse(version="3.6.0", leader=1, raftTerm=1)
                status.raftIndex = status.raftAppliedIndex = self.raft_log.last_index()
                status.dbSize = self.backend.size_bytes
                status.dbSizeInUse = self.backend.size_in_use_bytes
                return status
            case pb.MemberListRequest():  # `etcdctl --cluster` connects to these URLs
                member = pb.Member(ID=1, name="toy", clientURLs=[self.url])
                return pb.MemberListResponse(members=[member])
            case pb.AlarmRequest(action=pb.AlarmRequest.GET):  # no quota, so no alarms
                return pb.AlarmResponse()
            case pb.LeaseGrantRequest(ID=0):  # other clients may choose small IDs
                request.ID = randrange(1, 2**63)
        response: Response = self._handle(request)
        return response

    async def serve_watch(self, requests: Requests, send: Send) -> None:
        """Serve one stream. It queues up to 128 responses until its client reads."""
        wake = asyncio.Event()
        with closing(self.watchers.new_stream(wake.set)) as stream:  # frees the queue
            reader = asyncio.create_task(self.read_watches(stream, requests))
            sender = asyncio.create_task(self.send_events(stream, wake, send))
            try:
                await asyncio.gather(reader, sender)  # raises the error of either
            finally:
                reader.cancel()
                sender.cancel()

    async def read_watches(self, stream: watch.WatchStream, requests: Requests) -> None:
        """Create and cancel watchers; one stream can have many."""
        async for request in requests:
            assert isinstance(request, pb.WatchRequest)
            if request.HasField("create_request"):
                reject_unsupported(request.create_request)
                options = fields(request.create_request)
                options.setdefault("key", b"")  # protobuf omits an empty key
                stream.create(watch.WatchCreate(**options))
            elif request.HasField("cancel_request"):
                stream.cancel(request.cancel_request.watch_id)

    async def send_events(
        self, stream: watch.WatchStream, wake: asyncio.Event, send: Send
    ) -> None:
        """Send a watch stream's queued responses, no faster than its client reads."""
        while True:
            await wake.wait()
            wake.clear()
            while stream.has_output:
                await send(encode_events(stream.take(limit=1)[0]))


# Measuring the node

COLUMNS = {  # each heading, and the decimal places of its values
    "entries": 0,
    "raft log": 3,
    "keyIndex": 3,
    "leases": 3,
    "watchers": 3,
    "responses": 1,
    "file": 1,
    "mapped": 1,
    "RSS": 1,
}
type Row = dict[str, float]  # by column; an unknown value is left out


def measure_heap(snapshot: tracemalloc.Snapshot) -> Row:
    """Return the MiB used by responses, and by each structure of `ToyNode.memory`."""
    by_file = snapshot.statistics("filename")
    sizes = heap_sizes(by_file)
    sizes["leases"] = sizes.pop("lease heap")
    sizes["responses"] = 0
    for statistic in by_file:
        file = statistic.traceback[0].filename
        # Count as responses everything allocated in this file (by `encode`) or in
        # pure-Python protobuf. This briefly includes each arriving request, too.
        if file == __file__ or "/google/protobuf/" in file:
            sizes["responses"] += statistic.size
    return {name: size / MIB for name, size in sizes.items()}


def measure_process(backend_path: Path) -> Row:
    """Ask the operating system for the sizes that tracemalloc cannot see."""
    if libc := system.glibc():
        libc.malloc_trim(0)  # return freed memory now; Go does so within minutes
    row: Row = {}
    with suppress(OSError):
        process = read_process(mapped_path=backend_path)
        row["RSS"] = process.resident_bytes / MIB
        if process.mapped_bytes is not None:  # only Linux reports it
            row["mapped"] = process.mapped_bytes / MIB
    return row


async def measure(node: ServedToyNode) -> AsyncIterator[Row]:
    """Yield the node's memory sizes about once a second.

    A tracemalloc snapshot is slow, so the previous heap sizes are reused while the node
    is idle.
    """
    last_counts = None
    last_traced_bytes = 0
    row: Row = {}
    while True:
        began = clock.monotonic()
        gc.collect()  # measure only what is still in use
        row["entries"] = len(node.raft_log)
        row["file"] = node.backend.size_bytes / MIB
        process = measure_process(node.backend.path)
        counts = node.raft_log.statistics(), node.watchers.statistics()
        traced_bytes, _ = tracemalloc.get_traced_memory()
        if counts != last_counts or abs(traced_bytes - last_traced_bytes) > MIB / 20:
            last_counts = counts
            last_traced_bytes = traced_bytes
            row |= await asyncio.to_thread(measure_heap, tracemalloc.take_snapshot())
        yield row | process
        # Spend at most a third of the time measuring, even if the heap is large.
        await asyncio.sleep(max(1, 2 * (clock.monotonic() - began)))


async def report(node: ServedToyNode) -> None:
    """Print each row that differs from the last one."""
    print("Sizes are in MiB. Run with --help for an experiment on each column.")
    shown: Row = {}
    count = 0
    async for row in measure(node):
        # RSS drifts by a few pages even while the node is idle.
        rss_has_moved = abs(row.get("RSS", 0) - shown.get("RSS", 0)) >= 1
        others = COLUMNS.keys() - {"RSS"}
        if rss_has_moved or any(cell(row, n) != cell(shown, n) for n in others):
            if count % 20 == 0:
                print("  ".join(f"{name:>6}" for name in COLUMNS))
            print("  ".join(cell(row, name) for name in COLUMNS), flush=True)
            shown = row
            count += 1


def cell(row: Row, name: str) -> str:
    text = f"{row[name]:.{COLUMNS[name]}f}" if name in row else "-"
    return text.rjust(max(len(name), 6))


# Connecting the node to grpcio

type Call = grpc.aio.ServicerContext[bytes, bytes]


class MalformedRequestError(Exception):
    """The client has sent bytes that are not a request."""


def decode(method: str, data: bytes) -> Message:
    """Parse a request, and reject the options that the node lacks."""
    try:
        request = METHODS[method].FromString(data)
    except DecodeError:
        raise MalformedRequestError from None
    reject_unsupported(request)
    return request


def encode(response: Response, revision: int) -> bytes:
    """Serialize a response. Drop `response` afterwards: it holds copies of values.

    Until the client has read it, a range response adds up to three times its size to
    RSS. The first copy is the returned bytes, shown in the `responses` column. The
    second is grpcio's buffer in C. The third is the backend pages that were read, shown
    in the `mapped` column.
    """
    response.header.member_id = 1
    response.header.raft_term = 1
    response.header.revision = revision
    return response.SerializeToString()  # stays until the client has read it


def encode_events(taken: watch.WatchResponse) -> bytes:
    response = pb.WatchResponse(
        watch_id=taken.watch_id,
        created=taken.created,
        canceled=taken.canceled,
        cancel_reason=taken.cancel_reason,
        compact_revision=taken.compact_revision,
        events=[Event.FromString(event) for event in taken.events],
    )
    return encode(response, taken.revision)


async def serve(
    node: ServedToyNode, method: str, messages: AsyncIterator[bytes], call: Call
) -> None:
    """Serve one call. grpcio logs any uncaught exception and fails the call."""
    try:
        if method not in METHODS:
            raise NotImplementedError(unsupported(method))
        requests = (decode(method, data) async for data in messages)
        if method == "Watch":
            await node.serve_watch(requests, call.write)
        else:
            async for request in requests:
                data = encode(node.handle(request), node.store.current_revision)
                await call.write(data)
    except NotImplementedError as error:
        text = str(error).replace("miniet.Server", "`miniet serve`")
        await call.abort(StatusCode.UNIMPLEMENTED, text)
    except MalformedRequestError:
        await call.abort(StatusCode.INTERNAL, "error unmarshalling request")
    except RequestError as error:
        code, text = status_of(error)
        await call.abort(StatusCode[code], text)


class Router(grpc.GenericRpcHandler):  # type: ignore[type-arg]
    """Passes every call to `serve`. A unary call is a stream of one message."""

    def __init__(self, node: ServedToyNode) -> None:
        self.node = node

    def service(
        self, details: grpc.HandlerCallDetails
    ) -> "grpc.RpcMethodHandler[bytes, bytes]":
        method = details.method.rpartition("/")[2]  # "/etcdserverpb.KV/Put" gives "Put"
        return grpc.stream_stream_rpc_method_handler(partial(serve, self.node, method))


# Running the program


def is_worth_logging(record: logging.LogRecord) -> bool:
    """Filter out the harmless InternalError that grpcio raises on a disconnect."""
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, grpc.aio.InternalError)


def listen(server: grpc.aio.Server, address: str) -> str:
    """Bind HOST:PORT, or exit. Return the address; port 0 selects a free port."""
    # Check with a plain socket that the port is free, because grpcio would not fail if
    # an etcd already listens there. grpcio would share the port, or bind only the IPv6
    # address of `localhost`. Your etcdctl commands could then reach that etcd.
    try:
        host, port = address.split(":")
        with socket.create_server((host, int(port))) as probe:
            host = probe.getsockname()[0]  # now an IPv4 address
    except (OSError, OverflowError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else "invalid address"
        sys.exit(f"Cannot listen on {address!r}: {why}. Pass a free IPv4 HOST:PORT.")
    bound_port = server.add_insecure_port(f"{host}:{port}")
    return f"{host}:{bound_port}"


async def main(address: str, stop: asyncio.Event) -> None:
    allow_pings = ("grpc.http2.max_ping_strikes", 0)  # etcdctl pings during a watch
    server = grpc.aio.server(options=[allow_pings])
    address = listen(server, address)
    tracemalloc.start()
    node = ServedToyNode(f"http://{address}")
    server.add_generic_rpc_handlers([Router(node)])
    await server.start()
    print(f"Serving on {address}. Ctrl-C stops and deletes the data.")
    reporter = asyncio.create_task(report(node))
    try:
        while not stop.is_set():
            node.advance(0)  # the clock runs by itself; this does the work that is due
            await asyncio.sleep(0.1)
            if reporter.done():
                reporter.result()  # raises the error that ended it
    finally:
        await server.stop(grace=None)
        canceled_calls = asyncio.all_tasks() - {asyncio.current_task(), reporter}
        await asyncio.gather(*canceled_calls, return_exceptions=True)
        node.close()


def on_signal(stop: asyncio.Event, number: int, frame: object) -> None:
    if stop.is_set() and number == SIGINT:
        raise KeyboardInterrupt  # a second Ctrl-C shows where an endless loop is
    stop.set()


def run() -> None:
    if "--help" in sys.argv or "-h" in sys.argv:
        print(__doc__, end="")
        sys.exit()
    compiled.restart_interpreted()  # tracemalloc cannot see into compiled code
    stderr = logging.StreamHandler()  # without a handler, grpcio prints no traceback
    stderr.addFilter(is_worth_logging)
    logging.basicConfig(handlers=[stderr])
    stop = asyncio.Event()
    for number in SIGINT, SIGTERM, SIGHUP:
        signal(number, partial(on_signal, stop))
    address = " ".join(sys.argv[1:]) or "localhost:2379"  # `listen` rejects extra words
    asyncio.run(main(address, stop))


if __name__ == "__main__":
    run()
