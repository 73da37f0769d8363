"""`Proposals`: passes requests to raft, and their results to the callers."""

from collections.abc import Callable
from dataclasses import dataclass

from miniet.auth import Identity
from miniet.clock import Clock
from miniet.engine.errors import RequestTooLargeError, StoppedError
from miniet.engine.request_codec import decode, encode, encode_body
from miniet.engine.request_ids import RequestIds
from miniet.engine.requests import (
    AnyKind,
    ClusterVersionSetRequest,
    MemberAttributesSetRequest,
    OwnRequest,
    Request,
)
from miniet.engine.results import ApplyResult
from miniet.engine.v2_requests import encode_v2_request
from miniet.engine.waiters import Answer, Waiters, ignore
from miniet.errors import DataError, RequestError
from miniet.raft import ConfChange, Entry, RawNode

_Decoded = tuple[int, Request, Identity | None]
"""A decoded log entry: its request ID, the request, and the user who sent it."""


@dataclass(slots=True)
class Proposal:
    """One request on its way through raft.

    parts: data of the log entry, in parts.
    request: the decoded request, or None if it is not decoded yet.
    identity: the user who made the request; None while authentication is off.
    """

    parts: tuple[bytes, ...]
    request_id: int
    request: Request | None
    identity: Identity | None

    def __init__(
        self,
        parts: tuple[bytes, ...],
        request_id: int,
        request: Request | None,
        identity: Identity | None,
    ) -> None:
        self.parts = parts
        self.request_id = request_id
        self.request = request
        self.identity = identity


class Proposals:
    """Passes requests to raft, and their results to the callers.

    Requests that arrive between two calls of `hand_over` go to raft as one batch. While
    there is no leader, they wait. A follower forwards them to the leader. Only the
    applied entry confirms a request, so one that is lost on the way times out.

    timeout_error: takes the start time of a request that timed out, and returns its
        error.

    Memory: for each request in flight, an entry in `Waiters` and the decoded request,
    with a second copy of the key and value that are in the log.
    """

    def __init__(
        self,
        raft: RawNode,
        request_ids: RequestIds,
        clock: Clock,
        own_identity: Callable[[], Identity | None],
        *,
        timeout_s: float,
        timeout_error: Callable[[float], RequestError],
        request_bytes_max: int,
    ) -> None:
        self._raft = raft
        self._ids = request_ids
        self._clock = clock
        self._own_identity = own_identity
        self._request_bytes_max = request_bytes_max
        self._waiters = Waiters(timeout_s, timeout_error)
        # Proposals and membership changes that have not been passed to raft yet.
        self._batch: list[Proposal] = []
        self._conf_changes: list[ConfChange] = []
        # Maps the log index of each of this member's proposals to its term and decoded
        # request, so that `decode` need not parse the entry.
        self._decoded: dict[int, tuple[int, _Decoded]] = {}
        self._stopped = False
        self.failed_total = 0
        """Requests that never reached the log, or timed out."""

    @property
    def pending_count(self) -> int:
        """Number of requests that wait for their result."""
        return len(self._waiters)

    def propose(
        self,
        kind: AnyKind,
        body: bytes,
        answer: Answer,
        request: Request | None = None,
        identity: Identity | None = None,
        *,
        is_own: bool = False,
    ) -> None:
        """Queue a request for raft; see `Engine.propose`.

        Args:
            is_own: this member created the request, so the size limit for clients'
                requests does not apply.
        """
        try:
            if self._stopped:
                raise StoppedError
            request_id = self._ids.next()
            parts = encode(kind, request_id, body, identity)
            size = len(parts[0]) + len(parts[1]) + len(parts[2])
            if size > self._request_bytes_max and not is_own:
                raise RequestTooLargeError(size, self._request_bytes_max)
        except RequestError as error:
            self.refuse(error, answer)
        else:
            self._batch.append(Proposal(parts, request_id, request, identity))
            self._waiters.add(request_id, answer, self._clock.monotonic_s())

    def check_size(self, kind: AnyKind, body: bytes, identity: Identity | None) -> None:
        """Raise `RequestTooLargeError` if `propose` would refuse a client's request."""
        size = sum(map(len, encode(kind, self._ids.next(), body, identity)))
        if size > self._request_bytes_max:
            raise RequestTooLargeError(size, self._request_bytes_max)

    def hand_over(self) -> None:
        """Pass the waiting requests to raft, if there is a leader.

        Raft accepts all requests of a batch or none.
        """
        if not self._batch and not self._conf_changes:
            return
        if not self._raft.leader_id:
            return
        if self._batch:
            batch, self._batch = self._batch, []
            self._pass_on(batch)
        if self._conf_changes:
            changes, self._conf_changes = self._conf_changes, []
            for change in changes:
                try:
                    self._raft.propose_conf_change(change)
                except RequestError as error:
                    self.failed_total += 1
                    self.resolve(change.id, error)

    def _pass_on(self, batch: list[Proposal]) -> None:
        try:
            first_index = self._raft.propose(*[each.parts for each in batch])
        except RequestError as error:
            self.failed_total += len(batch)
            for proposal in batch:
                self.resolve(proposal.request_id, error)
            return
        if not first_index:  # on a follower, the leader assigns the indexes
            return
        term = self._raft.term
        for index, each in enumerate(batch, first_index):
            if each.request is not None:
                own = each.request_id, each.request, each.identity
                self._decoded[index] = term, own

    def decode(self, entry: Entry) -> _Decoded:
        """Return (request id, request, user) of an entry that is to be applied.

        Reuses the decoded request if this member proposed the entry.

        Raises:
            DataError: the entry has no request that miniet knows.
        """
        own = self._decoded.pop(entry.index, None)
        if not self._decoded:
            # An emptied dict keeps its peak-size hash table until it is cleared.
            self._decoded.clear()
        # Compare the terms, because a later leader may have put a different entry at
        # this index.
        if own is not None and own[0] == entry.term:
            return own[1]
        try:
            return decode(entry.data)
        except ValueError as error:
            raise DataError(
                f"cannot apply entry {entry.index} of the raft log: {error}",
                remedy="miniet cannot apply this entry; replace this member with etcd",
            ) from error

    def demoted(self) -> None:
        """Drop the decoded requests: the next leader may replace their entries."""
        self._decoded.clear()

    def propose_own(self, request: OwnRequest, answer: Answer = ignore) -> None:
        """Propose a request that the member itself created, rather than a client."""
        kind, body = encode_body(request)
        identity = self._own_identity()
        self.propose(kind, body, answer, identity=identity, is_own=True)

    def propose_fact(
        self,
        request: ClusterVersionSetRequest | MemberAttributesSetRequest,
        answer: Answer = ignore,
        *,
        in_v2_form: bool,
    ) -> None:
        """Propose the cluster version or this member's name and client URLs.

        Args:
            in_v2_form: encode it as etcd 3.5 and older do, so that they can read it;
                see `v2_requests`.
        """
        if not in_v2_form:
            self.propose_own(request, answer)
        elif self._stopped:
            self.refuse(StoppedError(), answer)
        else:
            request_id = self._ids.next()
            parts = (encode_v2_request(request_id, request),)
            self._batch.append(Proposal(parts, request_id, None, None))
            self._waiters.add(request_id, answer, self._clock.monotonic_s())

    def propose_conf_change(self, change: ConfChange, answer: Answer) -> None:
        """Queue a membership change for raft; its ID must be a request ID."""
        if self._stopped:
            self.refuse(StoppedError(), answer)
        else:
            self._conf_changes.append(change)
            self._waiters.add(change.id, answer, self._clock.monotonic_s())

    def refuse(self, error: RequestError, answer: Answer) -> None:
        """Fail a request without proposing it."""
        self.failed_total += 1
        answer(error)

    def resolve(self, request_id: int, outcome: ApplyResult | RequestError) -> None:
        """Pass the result of an applied entry to its caller, if there is one."""
        self._waiters.resolve(request_id, outcome)

    def take(self, request_id: int) -> Answer:
        """Return the callback of an applied request; its timeout no longer applies."""
        return self._waiters.take(request_id)

    def expire(self, applying_id: int | None = None) -> None:
        """Fail the requests that have timed out, except the one being applied."""
        expired = self._waiters.expire(self._clock.monotonic_s(), applying_id)
        self.failed_total += expired
        if expired and not self._raft.leader_id:
            waiters = self._waiters
            self._batch = [each for each in self._batch if each.request_id in waiters]
            self._conf_changes = [
                each for each in self._conf_changes if each.id in waiters
            ]

    def stop(self) -> None:
        """Fail all waiting and later requests, because the server is stopping."""
        self._stopped = True
        self._batch.clear()
        self._conf_changes.clear()
        self._waiters.stop()
