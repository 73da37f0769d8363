"""One of two servers in a comparison: what it says, in words that both share."""

import json
import time
import urllib.request
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast

from miniet.pb import rpc_pb2
from tests.conformance.api.by_json import Gateway
from tests.conformance.api.commands import Command
from tests.conformance.api.known import CHOSEN_LEASE
from tests.conformance.api.sequences import JSON, MARKER
from tests.conformance.api.targets import MINIET, MINIET_ON_DISK, Target
from tests.support.api_client import CallRefused, Refusal
from tests.support.bolt_reader import BoltFile
from tests.support.pipelined_client import Call, PipelinedClient

Story = dict[tuple[int, int], list[rpc_pb2.WatchResponse]]
"""Responses in order, by stream and watch id."""

# On every stream, one that hears the marker, and one that is there for a while and
# begins in the past: when that one has been told, all others have.
SENTINEL, LATE_SENTINEL = 1_000_000, 1_000_001

MEMORY_ONLY = "miniet: memory-only mode; all data is lost when the server stops"

_START_SECONDS_MAX = 20.0


@dataclass
class Asked:
    """A command that was sent: its request as this server knows it, and the call.

    answer: the call, or what the gateway has answered.
    """

    command: Command
    request: Any
    answer: Any


class Side:
    """A server, its ids, and the watch streams that are open on it."""

    def __init__(self, target: Target) -> None:
        # Ids of the leases that this server chose, oldest first.
        self._chosen: list[int] = []
        self.connect(target)

    def connect(self, target: Target) -> None:
        """Turn to a server that was just started; no stream is open on it."""
        self.target = target
        self._client = PipelinedClient(target.endpoint)
        self._gateway = Gateway(target.endpoint)
        self._streams: dict[int, Call] = {}
        self._stories: Story = defaultdict(list)
        # Watch ids that are taken, by stream, with what the watcher was asked to
        # hear; None once it was told that its history is gone.
        self._watchers: dict[int, dict[int, Any]] = {}
        self._keep_alive: Call | None = None
        # Tokens of the users who have logged in. What no command says is done by root.
        self._tokens: dict[str, str] = {}
        self._first = _settled_status(target)

    def disconnect(self) -> None:
        """Hang up, so that the server may stop at once."""
        self._client.close()
        self._gateway.close()

    # Calls of one answer

    def ask(self, command: Command) -> Asked:
        """Begin a command; `outcome` waits for its answer."""
        name, request = command.name, cast(Any, command.request)
        if getattr(request, "ID", 0) == CHOSEN_LEASE and name.startswith("Lease"):
            request = self._with_chosen_lease(name, request)
        if command.by == JSON:
            token = self._client.token or None
            answer = self._gateway.outcome(name, request, token)
            return Asked(command, request, answer)
        if name == "LeaseKeepAlive":
            if self._keep_alive is None:
                path = "/etcdserverpb.Lease/LeaseKeepAlive"
                answers = rpc_pb2.LeaseKeepAliveResponse
                self._keep_alive = self._client.open_call(path, answers)
            self._keep_alive.send(request)
            return Asked(command, request, self._keep_alive)
        if command.by:
            self.log_in(command.by)
        call = self._client.begin(name, request)
        if command.by:
            self.log_in("root")
        return Asked(command, request, call)

    def flush(self) -> None:
        """Send now what was asked."""
        self._client.flush()

    def outcome(self, asked: Asked) -> Any:
        """Return the answer to a command in shared words, or its refusal."""
        name, request, answer = asked.command.name, asked.request, self._received(asked)
        written: Any = asked.command.request
        if isinstance(answer, Refusal):
            return answer
        if name == "Authenticate":
            self._tokens[request.name] = answer.token
            answer.token = ""
            self.log_in("root")
        elif name == "LeaseGrant" and written.ID == CHOSEN_LEASE:
            self._chosen.append(answer.ID)
        elif name == "LeaseRevoke" and request.ID in self._chosen:
            self._chosen.remove(request.ID)
        self._share_words(name, answer)
        return answer

    def _received(self, asked: Asked) -> Any:
        call = asked.answer
        if not isinstance(call, Call):
            return call
        try:
            return call.receive() if call is self._keep_alive else call.answer()
        except CallRefused as error:
            if call is self._keep_alive:
                self._keep_alive = None  # the refusal ended the stream
            return error.refusal

    def log_in(self, user: str) -> None:
        """Make all further calls as this user, or as nobody who has not logged in."""
        self._client.token = self._tokens.get(user, "")

    def forget_users(self) -> None:
        """Make all further calls without a token."""
        self._tokens.clear()
        self._client.token = ""

    def kept(self) -> dict[str, list[tuple[bytes, bytes]]]:
        """Return what a snapshot holds, but for what is this server's own."""
        path = "/etcdserverpb.Maintenance/Snapshot"
        call = self._client.open_call(path, rpc_pb2.SnapshotResponse)
        call.send(rpc_pb2.SnapshotRequest(), is_last=True)
        parts = []
        with suppress(EOFError):
            while True:
                parts.append(call.receive().blob)
        # Without the checksum at its end.
        data = b"".join(parts)[:-32]
        buckets = BoltFile(data, exact=False).buckets
        own = {lease_id.to_bytes(8, "big") for lease_id in self._chosen}
        return {
            "key": buckets[b"key"],
            "lease": [pair for pair in buckets[b"lease"] if pair[0] not in own],
            "alarm": buckets[b"alarm"],
            "meta": [pair for pair in buckets[b"meta"] if b"CompactRev" in pair[0]],
        }

    def _with_chosen_lease(self, name: str, asked: Any) -> Any:
        request = type(asked)()
        request.CopyFrom(asked)
        if name == "LeaseGrant":
            request.ID = 0
        elif self._chosen:
            request.ID = self._chosen[-1]
        return request

    def _share_words(self, name: str, answer: Any) -> None:
        """Replace in an answer what is this server's own."""
        header = getattr(answer, "header", None)
        if header is not None and answer.HasField("header"):
            self._share_header(header)
        if name.startswith("Lease") and getattr(answer, "ID", 0) in self._chosen:
            answer.ID = CHOSEN_LEASE
        if name == "LeaseLeases":
            for lease in answer.leases:
                lease.ID = CHOSEN_LEASE if lease.ID in self._chosen else lease.ID
        elif name == "LeaseTimeToLive":
            answer.keys.sort()
            # Time goes by between two calls: whole hundreds are enough.
            answer.TTL = (answer.TTL + 50) // 100
        elif name == "Status":
            self._share_status(answer)
        elif name == "MemberList":
            for member in answer.members:
                self._share_member(member)

    def _share_header(self, header: Any) -> None:
        """Ids and term become 1 where they are this server's, and stay otherwise."""
        own = self._first.header
        if header.cluster_id == own.cluster_id:
            header.cluster_id = 1
        if header.member_id == own.member_id:
            header.member_id = 1
        if header.raft_term == own.raft_term:
            header.raft_term = 1

    def _share_status(self, status: Any) -> None:
        status.leader = int(status.leader == self._first.header.member_id)
        # The log grows alike: what is a proposal, and what is none.
        status.raftIndex -= self._first.raftIndex
        status.raftAppliedIndex -= self._first.raftIndex
        status.raftTerm -= self._first.raftTerm
        if self.target.kind == MINIET:
            status.errors.remove(MEMORY_ONLY)
        # Go's protobuf library, which 3.7 uses, doubles the spaces in some builds.
        status.errors[:] = [text.replace("  ", " ") for text in status.errors]
        for field in ("version", "dbSize", "dbSizeInUse"):
            assert getattr(status, field)
            status.ClearField(field)
        status.ClearField("storageVersion")  # etcd stores it some time after its start

    def _share_member(self, member: Any) -> None:
        member.ID = int(self._first.header.member_id == member.ID)
        member.name = "name" if member.name else ""
        for urls in (member.peerURLs, member.clientURLs):
            urls[:] = ["url"] * len(urls)

    # Watch streams. Their readings end at an answer that must come.

    def watch_ids(self) -> dict[int, list[int]]:
        """Return the ids that are taken on each open stream."""
        return {stream: sorted(ids) for stream, ids in self._watchers.items()}

    def take_story(self, streams: Iterable[int]) -> Story:
        """Return what was read on these streams since this was last asked."""
        taken = [key for key in self._stories if key[0] in streams]
        return {key: self._stories.pop(key) for key in taken}

    def open_stream(self, stream: int) -> None:
        """Open a stream with its sentinel, unless it is open."""
        if stream not in self._streams:
            path = "/etcdserverpb.Watch/Watch"
            self._streams[stream] = self._client.open_call(path, rpc_pb2.WatchResponse)
            self._watchers[stream] = {}
            self.create_watcher(stream, _watch(key=MARKER, watch_id=SENTINEL))

    def create_watcher(self, stream: int, request: rpc_pb2.WatchRequest) -> None:
        """Ask for a watcher and read until the answer has come."""
        self._streams[stream].send(request)
        while not (said := self._read(stream)).created:
            pass
        if not said.canceled:
            self._watchers[stream][said.watch_id] = request.create_request

    def cancel_watcher(self, stream: int, watch_id: int) -> None:
        """Ask to end a watcher; an id that is not taken is not answered."""
        is_taken = watch_id in self._watchers[stream]
        cancel = rpc_pb2.WatchCancelRequest(watch_id=watch_id)
        self._streams[stream].send(rpc_pb2.WatchRequest(cancel_request=cancel))
        while is_taken:
            said = self._read(stream)
            is_taken = not (said.canceled and said.watch_id == watch_id)

    def request_progress(self, stream: int, revision: int) -> None:
        """Ask how far the stream is, and read until the answer has come.

        Newer releases drop the request if there is no watcher, or if one of them lies
        in the future or has lost its history.
        """
        progress = rpc_pb2.WatchProgressRequest()
        self._streams[stream].send(rpc_pb2.WatchRequest(progress_request=progress))
        asked = self._watchers[stream].values()
        release = self.target.release
        has_lost = None in asked
        has_future = any(each and each.start_revision > revision for each in asked)
        is_answered = not (
            (release.progress_needs_watcher and not asked)
            or (release.drops_early_progress_requests and has_lost)
            or (release.progress_waits_for_start and has_future)
        )
        while is_answered:
            said = self._read(stream)
            if said.watch_id == -1 and not said.created:
                return

    def close_stream(self, stream: int) -> None:
        """End a stream from this side."""
        self._streams.pop(stream).cancel()
        del self._watchers[stream]

    def hear_of_the_past(self, streams: Iterable[int], marked_at: int) -> None:
        """Read until every watcher that began in the past has been told.

        One more of them is made, last. All that are behind are told in one pass, in
        any order, so what comes of the next put to the marker comes after it all.
        """
        late = _watch(key=MARKER, start_revision=marked_at, watch_id=LATE_SENTINEL)
        for stream in streams:
            self._streams[stream].send(late)
        for stream in streams:
            self._read_until_told(stream, {LATE_SENTINEL}, marked_at)
            self._watchers[stream][LATE_SENTINEL] = late.create_request

    def hear_marker(self, streams: Iterable[int], marked_at: int) -> None:
        """Read until all has come of a put to the marker, and so all before it."""
        for stream in streams:
            watchers = self._watchers[stream]
            told = {i for i, asked in watchers.items() if _hears(asked, marked_at)}
            self._read_until_told(stream, told, marked_at)
            if LATE_SENTINEL in watchers:
                self.cancel_watcher(stream, LATE_SENTINEL)

    def _read_until_told(self, stream: int, ids: set[int], revision: int) -> None:
        waiting = set(ids)
        while waiting:
            said = self._read(stream)
            if said.events and said.events[-1].kv.mod_revision == revision:
                waiting.discard(said.watch_id)

    def _read(self, stream: int) -> Any:
        said = self._streams[stream].receive()
        if said.compact_revision:
            self._watchers[stream][said.watch_id] = None
        elif said.canceled and not said.created:
            del self._watchers[stream][said.watch_id]
        self._share_header(said.header)
        self._stories[stream, said.watch_id].append(said)
        return said


def _watch(**fields: Any) -> rpc_pb2.WatchRequest:
    create = rpc_pb2.WatchCreateRequest(**fields)
    return rpc_pb2.WatchRequest(create_request=create)


def _hears(asked: Any, marked_at: int) -> bool:
    """Say whether a watcher is told of a put to the marker."""
    if asked is None or asked.start_revision > marked_at:
        return False
    if rpc_pb2.WatchCreateRequest.NOPUT in asked.filters:
        return False
    key: bytes = asked.key or b"\x00"
    if not asked.range_end:
        return key == MARKER
    return key <= MARKER and (asked.range_end == b"\x00" or asked.range_end > MARKER)


def _settled_status(target: Target) -> Any:
    """Return the status once a fresh member has nothing more of its own to write."""
    deadline_s = time.monotonic() + _START_SECONDS_MAX
    while True:
        has_version = target.kind in (MINIET, MINIET_ON_DISK) or _has_version(target)
        status = target.call("Status")
        if has_version and status.raftAppliedIndex == status.raftIndex:
            return status
        assert time.monotonic() < deadline_s, f"{target.kind} does not settle"


def _has_version(target: Target) -> bool:
    """Say whether an etcd has the cluster's version, the last entry of its start."""
    with urllib.request.urlopen(f"http://{target.endpoint}/version") as answer:
        return json.load(answer)["etcdcluster"] != "not_decided"
