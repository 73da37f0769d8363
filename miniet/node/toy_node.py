"""`ToyNode`: etcd's five structures, connected in one object. Read this file first.

A write takes the numbered steps below, and leaves something in each structure:

    1 request ─► 2 propose ─► 3 ready ─► 4 append ─► raft_log    until 6 truncate
                                  │
                               5 apply ─┬─► key_index    until compaction
                                        ├─► backend      until compaction and defrag
                                        ├─► lease_heap   until 7 tick finds it expired
                                        └─► watchers     until 8 watch reads the event

`put`, `get` and the other calls come from the client (`client/calls.py`). Each builds
etcd's request and passes it to `call`, which here needs no network.

The full server has the same five structures. It adds gRPC, the WAL, peers, auth,
a quota and flags, and splits long operations into steps.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import count
from random import Random
from typing import Any, Never, Self, cast

from google.protobuf.message import Message

from miniet import clock, lease, mvcc, raft, releases, watch
from miniet.backend.backend import Backend
from miniet.backend.mapped_file import preload
from miniet.backend.temporary import TemporaryBackend
from miniet.client.calls import Calls, check_request, interval
from miniet.client.errors import ClientError, error_of
from miniet.common.steps import finish
from miniet.engine import request_codec, txn, validation
from miniet.engine.errors import RequestTooLargeError
from miniet.engine.lease_store import BackendLeaseStore
from miniet.engine.requests import (
    CompactionRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    TxnRequest,
)
from miniet.errors import RequestError
from miniet.memory.bookkeeping import Bookkeeping
from miniet.memory.counts import Counts
from miniet.memory.structures import NodeSizes
from miniet.node import limits, settings
from miniet.node import requests as messages
from miniet.node.events import Events
from miniet.node.sizes import sizes_of
from miniet.pb import rpc_pb2 as pb
from miniet.pb.raft_internal_pb2 import InternalRaftRequest

STRUCTURES = ("raft_log", "key_index", "backend", "lease_heap", "watchers")
ELECTION_TIMEOUT_S = 1
# The node commits its backend after this many writes or bytes. etcd commits every 100
# ms, and one client writes about this much in that time.
WRITES_PER_COMMIT = 100
BYTES_PER_COMMIT = 8 << 20


class ToyNode(Calls, limits.PointsToServer):
    """One etcd member without a network, for experiments and property-based tests.

        with miniet.ToyNode() as node:
            node.put("key", "value")
            print(node.key_index["key"])

    It has the built-in client's calls, and each call takes full effect before it
    returns. Its clock moves only with `advance`. Use it on the thread that created it.

    If the disk is full, a commit of the backend raises `DataError`; even `print(node)`
    commits. A failed commit, or Ctrl-C in a call or a commit, makes the node unusable:
    later calls raise `RuntimeError`, except `print(node)`, `memory` and `close`.
    If `defragment` has no room for its copy, it raises `ClientError`, and the node
    keeps working.

    `raft_log`, `key_index`, `backend`, `lease_heap` and `watchers` are the structures
    themselves. They support `len`, iteration, `in` and `[]`; do not change them.

    Python and Go use memory differently, so `memory` also estimates etcd's usage.
    `miniet.compare_memory` checks your experiment on a real etcd. The main differences
    are under "Where the node differs from etcd" in docs/experiments.md.

    Args:
        emulate: the etcd release to behave as, such as `"3.4.9"`; by default, 3.6.
        snapshot_count: entries between two raft snapshots on disk. Before etcd 3.6,
            only these snapshots truncate the raft log. The default varies by release.
        snapshot_catchup_entries: entries that a truncation of the raft log keeps for
            slow followers. As in etcd, 0 means the default.
    """

    _has_frozen_clock = True
    _missing_entry_count = 3  # a new etcd also logs its member, name and version

    def __init__(
        self,
        *,
        emulate: str | None = None,
        snapshot_count: int | None = None,
        snapshot_catchup_entries: int = releases.CATCHUP_ENTRIES,
        **other: Never,
    ) -> None:
        limits.check_can_start(other)
        release = settings.emulated(emulate)
        self._truncation = settings.truncation(
            release, snapshot_count, snapshot_catchup_entries
        )
        self._position = releases.LogPosition()  # indexes of the last raft snapshots
        self._clock = clock.MovableClock(is_frozen=self._has_frozen_clock)
        self._file = TemporaryBackend(owner=self)
        self._commit_due = WRITES_PER_COMMIT  # a raft index
        self._had_leases = False  # at the end of the last call
        self._lease_ids = count(1)
        self._guard = limits.CallGuard(self._file)

        self.raft_log = raft.MemoryStorage()
        members = raft.ConfState(voters=(1,))
        self.raft_log.apply_snapshot(raft.Snapshot(conf_state=members))
        self.backend: Backend = self._file.backend
        self.lessor = lease.Lessor(self._clock, BackendLeaseStore(self.backend))
        self.store = mvcc.Store(
            self.backend, self.lessor, release, loads_like_etcd=True
        )
        self.watchers = watch.WatchableStore(
            self.store, self._clock, Random(0), release
        )
        self.lessor.range_deleter = self.store
        self._books = Bookkeeping(  # only for the estimate in `memory`
            self.store, self.raft_log, self._truncation, messages.ENTRY_HEADER_BYTES
        )
        self._start()
        self._books.log.add_missing(self._missing_entry_count)

    def _start(self) -> None:
        """Build the leases and the keyIndex from the backend, and become the leader."""
        preload(self.backend.path)  # etcd makes the whole file resident
        self.lessor.restore()
        finish(self.store.restore_steps())  # reads every revision of every key
        self.lease_heap = self.lessor.heap
        self.key_index = self.store.index

        applied = self.raft_log.last_index()
        config = raft.RaftConfig(id=1, random=Random(0), applied=applied)
        self._raft = raft.RawNode(config, self.raft_log)
        self._raft.campaign()  # the only voter elects itself, and adds an empty entry
        (entry,) = self._handle_ready()
        self._truncate_log(entry.index)
        self.lessor.promote(ELECTION_TIMEOUT_S)  # leases expire only on the leader

    def call[Response: Message](
        self,
        method: str,
        request: Message,
        response_type: type[Response],
        *,
        timeout_s: float | None = None,
    ) -> Response:
        """Run an etcd request to completion. `put`, `get` and the like call this."""
        limits.check_method(method)
        check_request(method, request)
        try:
            request = messages.received(request)
            with self._calling():
                response = self._handle(request)
        except RequestError as error:
            code, text = messages.status_of(error)
            name = method.rpartition("/")[2]
            raise error_of(f"the toy node refused {name}: {text}", code) from error
        response.header.revision = self.store.current_revision
        return cast(Response, response)

    def _handle(self, request: Message) -> Any:
        """1. Request. A write goes through raft; other calls add nothing to the log."""
        match request:
            case pb.PutRequest():
                validation.check_put(request_codec.put_request(request))
                return self._propose(InternalRaftRequest(put=request))
            case pb.DeleteRangeRequest():
                validation.check_range(request_codec.delete_range_request(request))
                return self._propose(InternalRaftRequest(delete_range=request))
            case pb.TxnRequest():
                decoded = request_codec.txn_request(request)
                validation.check_txn(decoded, releases.MAX_TXN_OPS)
                if txn.is_read_only(decoded):
                    return self._run_txn(decoded)
                return self._propose(InternalRaftRequest(txn=request))
            case pb.CompactionRequest():
                return self._propose(InternalRaftRequest(compaction=request))
            case pb.LeaseGrantRequest():
                unused = (id for id in self._lease_ids if id not in self.lessor)
                grant = {"ID": request.ID or next(unused), "TTL": request.TTL}
                return self._propose(InternalRaftRequest(lease_grant=grant))
            case pb.LeaseRevokeRequest():
                return self._propose(InternalRaftRequest(lease_revoke=request))
            case pb.LeaseKeepAliveRequest(ID=id):  # reorders the lease heap
                with suppress(lease.LeaseNotFoundError):
                    return pb.LeaseKeepAliveResponse(ID=id, TTL=self.lessor.renew(id))
                return pb.LeaseKeepAliveResponse(ID=id, TTL=0)
            case pb.LeaseTimeToLiveRequest():
                return messages.time_to_live(self.lessor, request)
            case pb.RangeRequest():
                query = request_codec.range_query(request)
                validation.check_range(query)
                # Ranges can load far more than they return; see mvcc/etcd_range.py.
                return messages.fill(pb.RangeResponse(), self.store.read().range(query))
            case pb.HashKVRequest():
                return messages.hash_kv(self.store, request)
            case pb.DefragmentRequest():  # rewrites the backend without its free pages
                self.backend.defragment()
                preload(self.backend.path)  # etcd makes the whole new file resident
                return pb.DefragmentResponse()
        name = type(request).__name__
        raise NotImplementedError(limits.unsupported(f"this {name}"))

    def _propose(self, request: InternalRaftRequest) -> Any:
        """2. Propose. Raft copies the whole request, value included, into an entry."""
        data = request.SerializeToString()
        if len(data) > messages.REQUEST_BYTES_MAX:
            raise RequestTooLargeError(len(data), messages.REQUEST_BYTES_MAX)
        self._raft.propose(data)
        (entry,) = self._handle_ready()  # one member is a quorum, so nothing waits
        try:
            return self._apply(entry)
        finally:  # a request that fails has added an entry, too
            self._truncate_log(entry.index)

    def _handle_ready(self) -> list[raft.Entry]:
        """3. Ready. Raft returns each entry twice: first to store, then to apply."""
        committed = []
        while self._raft.has_ready():
            ready = self._raft.ready()
            # 4. Append. etcd writes its WAL first. The entry stays until step 6.
            self.raft_log.append(ready.entries)
            if ready.hard_state:  # the term and the commit index, for a restart
                self.raft_log.set_hard_state(ready.hard_state)
            committed += ready.committed_entries
            self._raft.advance()
        self._books.log.add(committed)
        return committed

    def _apply(self, entry: raft.Entry) -> Any:
        """5. Apply. A committed entry changes the other four structures."""
        _, request, _ = request_codec.decode(entry.data)
        match request:
            case PutRequest():
                txn.check_lease(request.lease, self.lessor)
                txn.check_put_applies(self.store.read(), request, self.lessor)
                # The keyIndex gains a revision and the backend a value; old ones stay.
                # The key is attached to its lease, and its watchers get an event.
                with self.store.write() as write:
                    return messages.fill(pb.PutResponse(), txn.put(write, request))
            case DeleteRangeRequest():
                # A delete frees nothing: the keyIndex and the backend gain a tombstone.
                with self.store.write() as write:
                    deleted = finish(txn.delete_range_steps(write, request))
                return messages.fill(pb.DeleteRangeResponse(), deleted)
            case TxnRequest():  # even if its comparisons fail, the log keeps its values
                return self._run_txn(request)
            case CompactionRequest():
                # Old revisions leave the keyIndex and the backend. The raft log keeps
                # its copies, because a follower may need them.
                self.store.compact(request.revision)
                self._finish_compaction()  # etcd does this in the background
                return pb.CompactionResponse()
            case LeaseGrantRequest():  # goes to the lease heap and to the backend
                new = self.lessor.grant(request.lease_id, request.ttl_s)
                return pb.LeaseGrantResponse(ID=new.id, TTL=new.ttl_s)
            case LeaseRevokeRequest():  # also deletes the lease's keys
                self.lessor.revoke(request.lease_id)
                return pb.LeaseRevokeResponse()
        raise ValueError(f"no branch applies a {type(request).__name__}")

    def _run_txn(self, request: TxnRequest) -> Any:
        """Evaluate the comparisons and run one branch. Its writes share a revision."""
        result = txn.execute(request, self.store, self.lessor, self.store.release)
        return messages.fill(pb.TxnResponse(), result)

    def _truncate_log(self, applied: int) -> None:
        """6. Truncate. Only this step shrinks the log. It counts entries, not bytes."""
        # To limit the bytes instead, take a snapshot if log.payload_bytes > limit,
        # and let last_dropped be log.index_to_fit(limit).
        log, rule = self.raft_log, self._truncation
        # A snapshot is due every `snapshot_count` entries; since 3.6, also every 100.
        if applied >= rule.next_snapshot(self._position):
            self._position = rule.advance(self._position, applied)
            log.create_snapshot(applied)  # only a mark: the backend has the data
            last_dropped = applied - rule.catchup_entries
            if last_dropped >= log.first_index():
                log.compact(last_dropped)  # unrelated to the store's compaction

    def _tick(self) -> None:
        """7. Tick. After every call: expire leases, commit, and serve slow watchers."""
        # etcd does this work on timers.
        while expired := self.lessor.take_expired():  # from the top of the heap
            for lease_id in expired:
                self._handle(pb.LeaseRevokeRequest(ID=lease_id))
        self._commit_if_due()  # to the mapped file, which tracemalloc cannot see
        while self.watchers.can_resume_victims or self.watchers.has_unsynced:
            self.watchers.step_victims()  # retry watchers whose stream was full
            self.watchers.step_unsynced()  # read older events from the backend
        while self.watchers.has_backlog:  # very large batches of events go in steps
            self.watchers.step_backlog()

    def watch(
        self, key: str | bytes, *, prefix: bool = False, start_revision: int = 0
    ) -> Events:
        """8. Watch. Iterate over the result to read the pending events.

        While unread, the stream queues up to 128 responses (1,024 in etcd 3.4.9 and
        earlier), and the watcher holds one more response.

        Args:
            start_revision: the first revision to report; by default, the next write.
        """
        if isinstance(key, Iterable) and not isinstance(key, str | bytes):
            raise NotImplementedError(limits.unsupported("a list of watchers"))
        start, end = interval(key, b"", prefix)
        request = pb.WatchCreateRequest(start_revision=start_revision)
        with self._calling():
            stream = self.watchers.new_stream(on_output=lambda: None)
            stream.create(watch.WatchCreate(start, end, request.start_revision))
            (created,) = stream.take(limit=1)
        if created.canceled:
            stream.close()
            reason = created.cancel_reason
            raise ClientError(f"the toy node refused to create a watcher: {reason}")
        return Events(stream, self._calling)

    def advance(self, seconds: float | timedelta) -> None:
        """Move the clock forward. All due leases expire, and the backend commits."""
        seconds = clock.to_jump(seconds, self._clock.advanced_s)
        with self._calling():
            self._clock.advance(seconds)
            self._commit_due = 0

    def restart(self) -> None:
        """Restart from the backend's file; reading it makes its pages resident.

        All watchers end. Each lease gets its full TTL again, plus at least one second:
        with 1,000 leases or more, the expiries are spread out to 750 per second.
        `key_index` and `lease_heap` are rebuilt as new objects, so read them again.

        The raft log drops its entries up to the last snapshot that `snapshot_count`
        triggered. etcd 3.6 and later also reload the later entries that they had
        already truncated. The node has no WAL to reload from, but its estimate for
        etcd counts these entries.
        """
        with self._calling():
            self._file.reopen()
            for stream in self.watchers.streams():
                stream.close()
            disk_index = self._position.disk_index
            if disk_index >= self.raft_log.first_index():
                self.raft_log.compact(disk_index)
            self._books.log.restart(self.raft_log)
            self._start()

    def memory(self) -> NodeSizes:
        """Return each structure's memory in bytes, keyed by the name it is printed as.

        Heap sizes are what each structure's package has allocated, including internal
        objects that you still reference. To measure them, call `tracemalloc.start()`
        after you create the node and before the first write, and keep no other node or
        server alive. Otherwise they are estimated from the node's counts and marked
        `~`, and `is_estimate` is true. Only Linux reports "mapped backend".

        The result is a dict. Its attribute `etcd` estimates the sizes of the four heap
        structures in the emulated etcd release, given this node's entire contents.

        Besides the differences in docs/experiments.md, expect these smaller ones:

        - After fast writes, either side can have two to three times the mapped pages,
          because etcd's number of commits depends on the machine's speed.
        - Directly after large writes, etcd's backend buffers hold up to tens of MiB.
        - etcd's raft log starts with three more entries, and gains one more at each
          restart, so etcd truncates it that much sooner.
        - For slow watchers that have read a part of their events, the estimate can be
          1.6 times etcd's heap, because the node refills their queues at once.
        - A get allocates twice as much in etcd; the node copies the value only once.
        - For a txn's comparison, etcd loads the values once; the node loads none for a
          revision or version, and needs twice as much for a value or lease.
        - Leases grow etcd's file over twice as much, because their IDs are longer and
          bbolt leaves their pages half empty.
        - Granting and revoking the only lease many times can grow a file above 1 MiB by
          about 400 KiB, but not etcd's.

        Raises:
            RuntimeError: tracemalloc is off, or miniet is compiled.
            DataError: the backend could not commit, as on a full disk.
        """
        self._guard.require_open()
        counts = Counts.of_parts(
            raft=self._raft.statistics(),
            store=self.store.statistics(),
            lease=self.lessor.statistics(),
            watch=self.watchers.statistics(),
            etcd=self._books.statistics(),
        )
        return sizes_of(
            counts, self.raft_log, self.store, self.lessor, self.watchers, self.backend
        )

    def close(self) -> None:
        """Delete the backend's file now, instead of at garbage collection or exit.

        Pending writes are committed first, so `print(node)` shows the final file size.
        A full disk raises no error here; `print(node)` then shows the failed commit.
        """
        self._file.close()

    def __enter__(self) -> Self:
        self._guard.require_open()
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        closed = "" if self._file.discard.alive else ", closed"
        lines = [f"  {name:12}{getattr(self, name)!r}" for name in STRUCTURES]
        title = f"ToyNode at revision {self.store.current_revision}{closed}"
        return "\n".join([title, *lines])

    @contextmanager
    def _calling(self) -> Iterator[None]:
        """Wrap a call: check that the node is usable, and run `_tick` afterwards."""
        with self._guard:
            yield
            self._tick()

    def _finish_compaction(self) -> None:
        """Delete the revisions of the compaction that the store has just accepted."""
        while self.store.compaction_pending:
            self.store.step_compaction()
        self.backend.commit()
        # Commit after the next write, too: only then does LMDB reuse the freed pages.
        self._commit_due = self.raft_log.last_index() + 1

    def _commit_if_due(self) -> None:
        """Commit the backend after a batch of writes, or after the last lease ends."""
        applied, batch = self.raft_log.last_index(), self.backend.batch_tx
        had_leases, self._had_leases = self._had_leases, bool(self.lessor)
        if had_leases and not self.lessor and self._file.backend.is_small:
            # Until a commit, LMDB cannot reuse the page that held the last lease, and
            # the next grant would grow the file.
            self._commit_due = applied
        if applied >= self._commit_due or batch.put_bytes >= BYTES_PER_COMMIT:
            self.backend.commit()
            self._commit_due = applied + WRITES_PER_COMMIT
