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
                f"raft entries before {log.storage.first_index()} were compacted, but "
                f"only those up to {log.applying} were applied: {log!r}"
            )
        if log.unstable.offset > log.storage.last_index() + 1:
            raise RaftInvariantError(
                "the raft log has a gap between its last stable entry, "
                f"{log.storage.last_index()}, and its first unstable one, "
                f"{log.unstable.offset}"
            )


@check_invariants.register
def _check_memory_storage(storage: MemoryStorage) -> None:
    offset = storage._entries[0].index
    if storage._entries[0].data:
        raise RaftInvariantError(
            f"the dummy entry {offset} at the start of the raft log still holds "
            f"{len(storage._entries[0].data)} bytes of data"
        )
    _check_consecutive("stored", storage._entries, offset)
    if payload_bytes(storage._entries) != storage._payload_bytes:
        raise RaftInvariantError(
            f"the stored raft entries have {payload_bytes(storage._entries)} bytes "
            f"of payload, but the counter is {storage._payload_bytes}"
        )
    if storage._snapshot.index > storage.last_index():
        raise RaftInvariantError(
            f"the raft snapshot's index, {storage._snapshot.index}, is greater than "
            f"the last entry's, {storage.last_index()}"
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
            f"a candidate or leader voted for {raft.vote:x}, not for itself: {raft!r}"
        )
    last = raft.log.last_index()
    for node_id, each in raft.progress.items():
        if is_leader and not each.match < each.next <= last + 1:
            raise RaftInvariantError(
                f"the replication progress of node {node_id:x} violates "
                f"match < next <= {last + 1}: {each.match}, {each.next}"
            )
    unapplied = max(raft.log.applied + 1, raft.log.first_index())
    if raft.uncommitted_bytes > payload_bytes(raft.log.entries(unapplied)):
        raise RaftInvariantError(
            f"the uncommitted size, {raft.uncommitted_bytes} bytes, exceeds the "
            f"{payload_bytes(raft.log.entries(unapplied))} bytes of the unapplied raft "
            f"entries from index {unapplied}"
        )


@check_invariants.register
def _check_raw_node(node: RawNode) -> None:
    check_invariants(node._raft)
    handout, log = node._unapplied or node._handout, node._raft.log
    handed_out = 0 if handout is None else handout.encoded_bytes
    if log.applying_bytes != handed_out:
        raise RaftInvariantError(
            f"the raft log counts {log.applying_bytes} bytes as being applied, "
            f"but the last Ready contained {handed_out}"
        )


@check_invariants.register
def _check_unstable(unstable: Unstable) -> None:
    end = unstable.offset + len(unstable.entries)
    _check_consecutive("unstable", unstable.entries, unstable.offset)
    if not unstable.offset <= unstable.offset_in_progress <= end:
        raise RaftInvariantError(
            f"the in-progress offset {unstable.offset_in_progress} is outside the "
            f"unstable raft entries, {unstable.offset} to {end}"
        )
    if unstable.snapshot is not None and unstable.snapshot.index >= unstable.offset:
        raise RaftInvariantError(
            f"the unstable raft snapshot at index {unstable.snapshot.index} overlaps "
            f"the unstable entries from index {unstable.offset}"
        )
    if unstable.snapshot is None and unstable.snapshot_in_progress:
        raise RaftInvariantError(
            "a raft snapshot is marked as in progress, but none exists"
        )
    if payload_bytes(unstable.entries) != unstable.payload_bytes:
        raise RaftInvariantError(
            f"the unstable raft entries have {payload_bytes(unstable.entries)} bytes "
            f"of payload, but the counter is {unstable.payload_bytes}"
        )


def _check_consecutive(kind, entries, first_index) -> None:
    for index, entry in enumerate(entries, first_index):
        if entry.index != index:
            raise RaftInvariantError(
                f"the {kind} raft entries are not consecutive: entry {entry.index} is "
                f"in the place of entry {index}"
            )
