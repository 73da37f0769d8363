"""How a leader serves read index requests."""

from miniet.raft.messages import NO_NODE, Entry, Message, MessageType, ReadState
from miniet.raft.raft import Raft
from miniet.raft.read_only import ReadRequest
from miniet.raft.replication import broadcast_heartbeat, has_committed_in_term


def read_index(raft: Raft, request: ReadRequest) -> None:
    """Serve a read index request, either now or after a quorum confirms the leader.

    Before the first commit of its term, a leader does not know which entries of
    earlier terms are committed, so the request waits for that commit.
    """
    if not has_committed_in_term(raft):
        raft.postponed_reads.append(request)
    elif raft.conf_state.voters == (raft.id,):
        _answer(raft, raft.log.committed, request)
    else:
        raft.read_only.add(raft.log.committed, request)
        raft.read_only.acknowledge(raft.id, raft.read_only.heartbeat_context())
        broadcast_heartbeat(raft)


def release_postponed(raft: Raft) -> None:
    """Handle the requests that waited for the first commit of the term."""
    if raft.postponed_reads and has_committed_in_term(raft):
        requests, raft.postponed_reads = raft.postponed_reads, []
        for request in requests:
            read_index(raft, request)


def confirm_reads(raft: Raft, message: Message) -> None:
    """Respond to the read requests that a follower's heartbeat response confirms."""
    if message.context:
        raft.read_only.acknowledge(message.sender, message.context)
        for committed, request in raft.read_only.take_confirmed(raft.conf_state):
            _answer(raft, committed, request)


def _answer(raft: Raft, index: int, request: ReadRequest) -> None:
    if request.sender in (NO_NODE, raft.id):
        raft.read_states.append(ReadState(index, request.context))
    else:
        raft.send(
            Message(
                MessageType.READ_INDEX_RESP,
                request.sender,
                index=index,
                entries=(Entry(data=request.context),),
            )
        )
