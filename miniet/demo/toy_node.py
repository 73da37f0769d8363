"""A toy etcd node that prints its memory. It is an example to copy, not a public API.

Start it with `python -m miniet.demo.toy_node [HOST:PORT]`, and use etcdctl.
The full server, `miniet serve`, has the same five structures. It adds the WAL, peers,
txns, auth, a quota and flags, and runs long work in steps. It has its own gRPC server,
because grpcio is slower and keeps connections in C, where tracemalloc cannot see them.
"""

import asyncio
import gc
import os
import socket
import sys
import tracemalloc
from collections import Counter
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from random import Random, randrange
from signal import SIGHUP, SIGINT, SIGTERM, signal
from tempfile import TemporaryDirectory
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from miniet import backend, clock, compiled, lease, mvcc, raft, releases, units, watch
from miniet.errors import RequestError
from miniet.pb import rpc_pb2 as pb
from miniet.pb.kv_pb2 import Event, KeyValue
from miniet.pb.raft_internal_pb2 import InternalRaftRequest

SNAPSHOT_COUNT = 100  # entries between raft snapshots; 100,000 before etcd 3.6
CATCHUP_ENTRIES = 5_000  # entries that stay after a snapshot, for slow followers


class Node:
    """One member. It runs on one thread, so it needs no locks."""

    def __init__(self, path: Path) -> None:
        time, release = clock.SystemClock(), releases.release_of("3.6")
        self.log = raft.MemoryStorage()
        self.backend = backend.Backend(path, quota_bytes=0, durable=False)
        self.backend.open()
        self.lessor = lease.Lessor(time)  # has the lease heap
        self.store = mvcc.Store(self.backend, self.lessor, release)  # has the keyIndex
        self.lessor.range_deleter = self.store
        self.watchers = watch.WatchableStore(self.store, time, Random(), release)
        self.log.apply_snapshot(raft.Snapshot(conf_state=raft.ConfState(voters=(1,))))
        self.raft = raft.RawNode(raft.RaftConfig(id=1, random=Random()), self.log)
        self.raft.campaign()  # the only voter elects itself
        self.handle_ready()
        self.lessor.promote(extend_s=0)  # leases expire only on the leader

    def handle(self, request: Any) -> Any:
        """1. Request. A write goes through raft; other calls add nothing to the log."""
        match request:
            case pb.PutRequest():
                return self.propose(put=request)
            case pb.DeleteRangeRequest():
                return self.propose(delete_range=request)
            case pb.CompactionRequest():
                return self.propose(compaction=request)
            case pb.LeaseGrantRequest():
                request.ID = request.ID or randrange(1, 2**63)
                return self.propose(lease_grant=request)
            case pb.LeaseRevokeRequest():
                return self.propose(lease_revoke=request)
            case pb.LeaseKeepAliveRequest(ID=id):  # reorders the lease heap
                with suppress(lease.LeaseNotFoundError):
                    return pb.LeaseKeepAliveResponse(ID=id, TTL=self.lessor.renew(id))
                return pb.LeaseKeepAliveResponse(ID=id, TTL=0)
            case pb.RangeRequest():  # the whole response is in memory until it is sent
                found = self.store.read().range(mvcc.RangeQuery(**fields(request)))
                kvs = [KeyValue.FromString(bytes(kv)) for kv in found.kvs]
                return pb.RangeResponse(kvs=kvs, count=found.count, more=found.more)
            case pb.DefragmentRequest():  # rewrites the backend without its free pages
                self.backend.defragment()
                return pb.DefragmentResponse()
            case pb.StatusRequest():
                status = pb.StatusResponse(version="3.6.0", leader=1, raftTerm=1)
                status.raftIndex = status.raftAppliedIndex = self.log.last_index()
                status.dbSize = self.backend.size_bytes
                status.dbSizeInUse = self.backend.size_in_use_bytes
                return status
        raise NotImplementedError(type(request).__name__.removesuffix("Request"))

    def propose(self, **request: Any) -> Any:
        """2. Propose. Raft copies the whole request, value included, into an entry."""
        self.raft.propose(InternalRaftRequest(**request).SerializeToString())
        (entry,) = self.handle_ready()  # one member is a quorum, so nothing waits
        try:
            return self.apply(entry)
        finally:  # a request that fails has added an entry, too
            self.truncate_log(entry.index)

    def handle_ready(self) -> list[raft.Entry]:
        """3. Ready. Raft returns an entry twice: to store it, and then as committed."""
        committed = []
        while self.raft.has_ready():
            ready = self.raft.ready()
            # 4. Append. etcd writes its WAL first. The entry stays until step 6.
            self.log.append(ready.entries)
            committed += ready.committed_entries
            self.raft.advance()
        return committed

    def apply(self, entry: raft.Entry) -> Any:
        """5. Apply. A committed entry changes the other four structures."""
        request = InternalRaftRequest.FromString(entry.data)
        if request.HasField("put"):
            # The keyIndex gains a revision, and the backend the value; old ones stay.
            # The key is attached to its lease, and each of its watchers gets an event.
            with self.store.write() as txn:
                txn.put(request.put.key, request.put.value, request.put.lease)
            return pb.PutResponse()
        if request.HasField("delete_range"):
            # A delete frees nothing: it adds a tombstone to the keyIndex and backend.
            with self.store.write() as txn:
                count, _ = txn.delete_range(**fields(request.delete_range))
            return pb.DeleteRangeResponse(deleted=count)
        if request.HasField("compaction"):
            # Old revisions leave the keyIndex and the backend. The raft log keeps its
            # copies: the store knows nothing of it, and a follower may need them.
            self.store.compact(request.compaction.revision)
            while self.store.compaction_pending:
                self.store.step_compaction()
            return pb.CompactionResponse()
        if request.HasField("lease_grant"):  # stays in the heap, ordered by expiry
            new = self.lessor.grant(request.lease_grant.ID, request.lease_grant.TTL)
            return pb.LeaseGrantResponse(ID=new.id, TTL=new.ttl_s)
        if request.HasField("lease_revoke"):  # also deletes the lease's keys
            self.lessor.revoke(request.lease_revoke.ID)
            return pb.LeaseRevokeResponse()

    def truncate_log(self, applied: int) -> None:
        """6. Truncate. Only this frees the log, and it counts entries, not bytes."""
        # To limit the bytes instead, take a snapshot if self.log.payload_bytes > limit,
        # and let last_dropped be self.log.index_to_fit(limit).
        if applied - self.log.snapshot().index > SNAPSHOT_COUNT:
            self.log.create_snapshot(applied)  # only a mark: the backend has the data
            last_dropped = applied - CATCHUP_ENTRIES
            if last_dropped >= self.log.first_index():
                self.log.compact(last_dropped)  # unrelated to `etcdctl compact`

    def tick(self) -> None:
        """7. Every 100 ms, free expired leases and the backend's uncommitted pages."""
        for lease_id in self.lessor.take_expired():  # from the top of the heap
            self.propose(lease_revoke=pb.LeaseRevokeRequest(ID=lease_id))
        self.backend.commit()  # to the mapped file, which tracemalloc cannot see
        self.watchers.step_victims()  # retry watchers whose stream was full
        self.watchers.step_unsynced()  # read older events from the backend

    async def serve_watch(self, requests: Any, call: Any) -> None:
        """8. Watch. A stream queues up to 128 responses until its client reads them."""
        wake = asyncio.Event()
        with closing(self.watchers.new_stream(wake.set)) as stream:  # frees the queue
            sender = asyncio.create_task(self.send_events(stream, wake, call))
            call.add_done_callback(lambda _: sender.cancel())
            async for request in requests:
                if "create_request" in fields(request):
                    options = fields(request.create_request)
                    stream.create(watch.WatchCreate(options.pop("key", b""), **options))
                elif "cancel_request" in fields(request):
                    stream.cancel(request.cancel_request.watch_id)
            await sender

    async def send_events(self, stream: Any, wake: asyncio.Event, call: Any) -> None:
        """Empty a stream's queue, no faster than its client reads."""
        while True:
            await wake.wait()
            wake.clear()
            while stream.has_output:
                await call.write(encode_events(*stream.take(1)))


async def report(node: Node) -> None:
    """Print a row after a change. Each structure allocates in its own package."""
    print(" log entries    raft log    keyIndex  lease heap    watchers     backend")
    shown = None
    while True:
        began = clock.monotonic()
        log, file_bytes = node.log.statistics(), node.backend.size_bytes
        state = log, file_bytes, node.watchers.statistics()
        if state != shown:
            shown = state
            gc.collect()  # measure only what is still in use
            snapshot = tracemalloc.take_snapshot()
            heap: Counter[str] = Counter()
            for file in await asyncio.to_thread(snapshot.statistics, "filename"):
                heap[Path(file.traceback[0].filename).parent.name] += file.size
            sizes = heap["raft"], heap["mvcc"], heap["lease"], heap["watch"], file_bytes
            cells = log.entry_count, *map(units.size, sizes)
            print("".join(f"{cell:>12}" for cell in cells), flush=True)
        # Snapshots of a large heap are slow, so they get at most a third of the time.
        await asyncio.sleep(max(1, 2 * (clock.monotonic() - began)))


# The rest connects the node to grpcio. A unary call is a stream of one message.

REVISION = "mvcc: required revision"
ERRORS = {
    mvcc.CompactedError: ("OUT_OF_RANGE", f"{REVISION} has been compacted"),
    mvcc.FutureRevisionError: ("OUT_OF_RANGE", f"{REVISION} is a future revision"),
    lease.LeaseNotFoundError: ("NOT_FOUND", "requested lease not found"),
    lease.LeaseExistsError: ("FAILED_PRECONDITION", "lease already exists"),
    lease.LeaseTtlTooLargeError: ("OUT_OF_RANGE", "too large lease TTL"),
}
UNSUPPORTED = {"prev_kv", "ignore_value", "ignore_lease", "sort_order", "sort_target"}
UNSUPPORTED |= {"filters", "fragment", "progress_notify", "progress_request"}


def fields(request: Any) -> dict[str, Any]:
    """Return the fields that the client has set; reject unsupported options."""
    values = {field.name: value for field, value in request.ListFields()}
    if names := UNSUPPORTED & values.keys():
        raise NotImplementedError(min(names))
    return values


def encode(response: Any, revision: int) -> Any:
    response.header.member_id = response.header.raft_term = 1
    response.header.revision = revision
    return response.SerializeToString()


def encode_events(taken: watch.WatchResponse) -> Any:
    response = pb.WatchResponse(events=map(Event.FromString, taken.events))
    for name in "watch_id", "created", "canceled", "cancel_reason", "compact_revision":
        setattr(response, name, getattr(taken, name))
    return encode(response, taken.revision)


class Service(grpc.GenericRpcHandler):  # type: ignore[type-arg]
    def __init__(self, node: Node) -> None:
        self.node = node

    def service(self, details: Any) -> Any:
        name = details.method.rpartition("/")[2]  # "/etcdserverpb.KV/Put" gives "Put"
        return grpc.stream_stream_rpc_method_handler(partial(self.serve, name))

    async def serve(self, name: str, messages: Any, call: Any) -> None:
        try:
            kind = "CompactionRequest" if name == "Compact" else f"{name}Request"
            if not hasattr(pb, kind):
                raise NotImplementedError(name)
            requests = (getattr(pb, kind).FromString(raw) async for raw in messages)
            if name == "Watch":
                return await self.node.serve_watch(requests, call)
            async for request in requests:
                fields(request)  # rejects unsupported options
                if getattr(request, "key", None) == b"":
                    raise RequestError("key is not provided")
                if request.ByteSize() > 1.5 * units.MIB:
                    raise RequestError("request is too large")
                response = self.node.handle(request)
                await call.write(encode(response, self.node.store.current_revision))
        except NotImplementedError as error:
            text = f"the toy node does not support {error}; use `miniet serve`"
            await call.abort(grpc.StatusCode.UNIMPLEMENTED, text)
        except DecodeError:
            await call.abort(grpc.StatusCode.INTERNAL, "error unmarshalling request")
        except RequestError as error:
            code, text = ERRORS.get(type(error), ("INVALID_ARGUMENT", str(error)))
            await call.abort(grpc.StatusCode[code], f"etcdserver: {text}")


async def main(address: str, directory: str, stop: asyncio.Event) -> None:
    try:  # grpcio would share a port that is in use, or bind only its IPv6 address
        host, port = address.split(":")
        with socket.create_server((host, int(port))) as probe:
            host = probe.getsockname()[0]
    except (OSError, OverflowError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else "invalid address"
        sys.exit(f"Cannot listen on {address!r}: {why}. Pass a free IPv4 HOST:PORT.")
    tracemalloc.start()
    node = Node(Path(directory, "db"))
    allow_pings = ("grpc.http2.max_ping_strikes", 0)  # etcdctl pings during a watch
    server = grpc.aio.server(handlers=[Service(node)], options=[allow_pings])
    bound_port = server.add_insecure_port(f"{host}:{port}")
    await server.start()
    print(f"Serving on {host}:{bound_port}. Ctrl-C stops and deletes the data.")
    reporter = asyncio.create_task(report(node))
    while not stop.is_set() and not reporter.done():
        node.tick()
        await asyncio.sleep(0.1)
    await server.stop(grace=None)
    canceled_calls = asyncio.all_tasks() - {asyncio.current_task(), reporter}
    await asyncio.gather(*canceled_calls, return_exceptions=True)


if __name__ == "__main__":
    if compiled.is_compiled():  # restart with the sources, which tracemalloc needs
        os.environ[compiled.INTERPRETED_VARIABLE] = "1"
        os.execv(sys.executable, sys.orig_argv)
    stop = asyncio.Event()
    for number in SIGINT, SIGTERM, SIGHUP:
        signal(number, lambda *_: stop.set())
    with TemporaryDirectory() as directory:
        asyncio.run(main(" ".join(sys.argv[1:]) or "localhost:2379", directory, stop))
