"""Invariants of the raft log and a raft node."""

from miniet.raft.errors import RaftInvariantError
from miniet.raft.log import RaftLog
from miniet.raft.memory_storage import MemoryStorage
from miniet.raft.messages import StateType
from miniet.raft.raft import Raft
from miniet.raft.raw_node import RawNode
from miniet.raft.sizes import payload_bytes
from miniet.raft.unstable import Unstable
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_raft_log(log: RaftLog) -> None:
    check_invariants(log.unstable)
    if not log.applied <= log.applying <= log.committed <= log.last_index():
        raise RaftInvariantError(
            "the raft log violates applied <= applying <= committed <= last "
            f"index: {log!r}"
        )
    if log.unstable.snapshot is None:
        if log.applying + 1 < log.storage.first_index():
            raise RaftInvariantError(
                f"raft entries were compacted before they were applied: {log!r}"
            )
        if log.unstable.offset > log.storage.last_index() + 1:
            raise RaftInvariantError(
                "the raft log has a gap between its stable and unstable entries: "
                f"{log!r}"
            )


@check_invariants.register
def _check_memory_storage(storage: MemoryStorage) -> None:
    offset = storage._entries[0].index
    if storage._entries[0].data:
        raise RaftInvariantError(
            "the dummy entry at the start of the raft log has data"
        )
    if [entry.index for entry in storage._entries] != list(
        range(offset, offset + len(storage._entries))
    ):
        raise RaftInvariantError("the indexes of the stored raft entries have a gap")
    if payload_bytes(storage._entries) != storage._payload_bytes:
        raise RaftInvariantError(
            f"the stored raft entries have {payload_bytes(storage._entries)} bytes "
            f"of payload, but the counter is {storage._payload_bytes}"
        )
    if storage._snapshot.index > storage.last_index():
        raise RaftInvariantError(
            "the raft snapshot's index is greater than the last entry's index"
        )


@check_invariants.register
def _check_raft(raft: Raft) -> None:
    check_invariants(raft.log)
    is_leader = raft.state is StateType.LEADER
    if is_leader != (raft.lead == raft.id):
        raise RaftInvariantError(
            f"leader ID {raft.lead:x} contradicts the node's raft state: {raft!r}"
        )
    if raft.state in (StateType.CANDIDATE, StateType.LEADER) and raft.vote != raft.id:
        raise RaftInvariantError(
            f"a candidate or leader has not voted for itself: {raft!r}"
        )
    last = raft.log.last_index()
    for node_id, each in raft.progress.items():
        if is_leader and not each.match < each.next <= last + 1:
            raise RaftInvariantError(
                f"the replication progress of node {node_id:x} is out of range: {each}"
            )
    unapplied = max(raft.log.applied + 1, raft.log.first_index())
    if raft.uncommitted_bytes > payload_bytes(raft.log.entries(unapplied)):
        raise RaftInvariantError(
            f"the uncommitted size, {raft.uncommitted_bytes} bytes, exceeds the "
            "size of the unapplied raft entries"
        )


@check_invariants.register
def _check_raw_node(node: RawNode) -> None:
    check_invariants(node._raft)
    handout, log = node._unapplied or node._handout, node._raft.log
    handed_out = 0 if handout is None else handout.encoded_bytes
    if node._allow_unstable and log.applying_bytes != handed_out:
        raise RaftInvariantError(
            f"the raft log counts {log.applying_bytes} bytes as being applied, "
            f"but the last Ready contained {handed_out}"
        )


@check_invariants.register
def _check_unstable(unstable: Unstable) -> None:
    end = unstable.offset + len(unstable.entries)
    if [entry.index for entry in unstable.entries] != list(range(unstable.offset, end)):
        raise RaftInvariantError(
            "the indexes of the unstable raft entries are not consecutive from "
            "the offset"
        )
    if not unstable.offset <= unstable.offset_in_progress <= end:
        raise RaftInvariantError(
            f"the in-progress offset is outside the unstable raft entries: {unstable!r}"
        )
    if unstable.snapshot is not None and unstable.snapshot.index >= unstable.offset:
        raise RaftInvariantError(
            "the unstable raft snapshot overlaps the unstable entries"
        )
    if unstable.snapshot is None and unstable.snapshot_in_progress:
        raise RaftInvariantError(
            "a raft snapshot is marked as in progress, but none exists"
        )
    if payload_bytes(unstable.entries) != unstable.payload_bytes:
        raise RaftInvariantError(
            "the payload counter does not match the unstable raft entries: "
            f"{unstable!r}"
        )
