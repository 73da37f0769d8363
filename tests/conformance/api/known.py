"""`Known`: what the answers so far say of a server."""

from dataclasses import dataclass, field
from typing import Any

from miniet.pb import rpc_pb2, v3election_pb2
from tests.conformance.api.commands import Command

CHOSEN_LEASE = 77
"""Stands in commands for the lease whose id each server chose by itself."""


@dataclass
class Known:
    """What is known of the servers, to draw the next command by."""

    # The store's revision when the sequence began, and now.
    first_revision: int = 1
    revision: int = 1
    # -1: never compacted, as in the answer to HashKV.
    compact_revision: int = -1
    # Whether the last compaction was not waited for.
    is_compacting: bool = False
    # Of compactions that came while another one ran: etcd keeps such a hash, or not.
    unsure_hashes: set[int] = field(default_factory=set)
    # Revisions in which a txn may have deleted a key and put it again.
    put_again: set[int] = field(default_factory=set)
    # Granted and not revoked.
    leases: set[int] = field(default_factory=set)
    # Whether there are users and roles.
    has_users: bool = False
    # What a campaign returned, by lease.
    leaders: dict[int, Any] = field(default_factory=dict)
    # Watch ids that are taken, by stream.
    watch_ids: dict[int, list[int]] = field(default_factory=dict)
    # Raised and not lifted, as member and kind.
    alarms: set[tuple[int, int]] = field(default_factory=set)

    def learn(self, command: Command, answer: Any) -> None:
        """Take in the answer to a command that was not refused."""
        request = command.request
        header = getattr(answer, "header", None)
        if header is not None:
            self.revision = max(self.revision, header.revision)
        if isinstance(request, rpc_pb2.TxnRequest) and _may_put_again(request):
            self.put_again.add(answer.header.revision)
        if isinstance(request, rpc_pb2.CompactionRequest):
            if self.is_compacting:
                self.unsure_hashes.add(request.revision)
            self.compact_revision = request.revision
            self.is_compacting = not request.physical
        elif isinstance(request, rpc_pb2.AuthUserAddRequest):
            self.has_users = True
        elif isinstance(request, v3election_pb2.CampaignRequest):
            self.leaders[request.lease] = answer.leader
        elif isinstance(request, rpc_pb2.LeaseGrantRequest):
            if request.ID != CHOSEN_LEASE:
                self.leases.add(request.ID)
        elif isinstance(request, rpc_pb2.LeaseRevokeRequest):
            self.leases.discard(request.ID)
        elif isinstance(request, rpc_pb2.AlarmRequest):
            alarm = (request.memberID, request.alarm)
            if request.action == rpc_pb2.AlarmRequest.ACTIVATE:
                self.alarms.add(alarm)
            elif request.action == rpc_pb2.AlarmRequest.DEACTIVATE:
                self.alarms.discard(alarm)

    def loses_data(self, request: Any) -> bool:
        """Whether this compaction makes etcd lose a key; see docs/compatibility.md."""
        is_compaction = isinstance(request, rpc_pb2.CompactionRequest)
        return is_compaction and request.revision in self.put_again

    def is_unsure(self, request: Any) -> bool:
        """Say whether etcd may have kept this hash, or not."""
        if not isinstance(request, rpc_pb2.HashKVRequest):
            return False
        return request.revision in self.unsure_hashes | self.put_again


def _may_put_again(txn: rpc_pb2.TxnRequest) -> bool:
    """Say whether a txn may delete keys without an end, and then put one of them."""
    return 'range_end: "\\000"' in str(txn) and "request_delete_range" in str(txn)
