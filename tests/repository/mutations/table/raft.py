"""raft: when an entry is committed, when a read may be answered, what the log keeps."""

from functools import partial

from tests.repository.mutations.mutation import Mutation

_UNIT = "tests/unit/raft/"
_CASES = "tests/conformance/raft/"

_CLUSTER = "tests/property/test_raft_cluster.py"

_raft = partial(
    Mutation, file="miniet/raft/raft.py", tests=(_UNIT + "test_raw_node.py",)
)
_raw_node = partial(
    Mutation, file="miniet/raft/raw_node.py", tests=(_UNIT + "test_raw_node.py",)
)
_elections = partial(Mutation, file="miniet/raft/elections.py", tests=(_CLUSTER,))
_reads = partial(Mutation, file="miniet/raft/reads.py")
_quorum = partial(
    Mutation, file="miniet/raft/quorum.py", tests=(_UNIT + "test_quorum.py",)
)
_log = partial(
    Mutation,
    file="miniet/raft/log.py",
    tests=(_UNIT + "test_log.py", _CASES + "test_log_cases.py"),
)
_storage = partial(
    Mutation,
    file="miniet/raft/memory_storage.py",
    tests=(_UNIT + "test_memory_storage.py",),
)
_unstable = partial(
    Mutation, file="miniet/raft/unstable.py", tests=(_UNIT + "test_unstable.py",)
)

MUTATIONS = (
    _raft(
        name="raft/commit-before-durable",
        breaks="an entry is committed before it is on the disk",
        old="        self.send(Message(MessageType.APP_RESP, self.id, index=index))\n",
        new="        self.log.commit_to(index)\n",
    ),
    _raw_node(
        name="raft/vote-before-durable",
        breaks="a node leads before its vote is on the disk",
        old="            is_own = message.to == raft.id\n",
        new="            is_own = message.to == raft.id\n"
        "            if is_own and message.type == 6:\n"
        "                step(raft, message)\n",
    ),
    _raw_node(
        name="raft/must-sync",
        breaks="entries are handed out as if they could wait",
        old="must_sync=bool(entries) or has_new_vote,",
        new="must_sync=has_new_vote,",
    ),
    _raw_node(
        name="raft/must-sync-vote",
        breaks="a vote is handed out as if it could wait",
        old="must_sync=bool(entries) or has_new_vote,",
        new="must_sync=bool(entries),",
    ),
    _elections(
        name="raft/vote-twice",
        breaks="a node votes for everyone who asks",
        old="        raft.vote = message.sender\n",
        new="",
    ),
    _elections(
        name="raft/vote-for-old-log",
        breaks="a node whose log lacks committed entries can win",
        old="    if not can_vote or not raft.log.is_up_to_date(last):\n",
        new="    if not can_vote:\n",
    ),
    _reads(
        name="raft/read-index-early",
        breaks="a new leader answers reads before it knows what is committed",
        tests=(_UNIT + "test_raw_node.py",),
        old="    if not has_committed_in_term(raft):\n",
        new="    if not raft.log.committed:\n",
    ),
    _reads(
        name="raft/read-index-lost",
        breaks="reads that waited for the first commit are never answered",
        tests=(_UNIT + "test_raw_node.py",),
        old="        for request in requests:\n",
        new="        for request in requests[:0]:\n",
    ),
    _reads(
        name="raft/read-index-alone",
        breaks="a leader that was replaced answers reads",
        tests=(_CASES + "test_raft_cases.py",),
        old="raft.conf_state.voters == (raft.id,)",
        new="raft.config",
    ),
    Mutation(
        name="raft/two-changes",
        breaks="a second membership change enters before the first is applied",
        file="miniet/raft/proposals.py",
        tests=(_UNIT + "test_raw_node.py",),
        old="    if pending_conf_index > raft.log.applied:\n",
        new="    if pending_conf_index < 0:\n",
    ),
    Mutation(
        name="raft/heartbeat-commit",
        breaks="a heartbeat commits entries that the follower may not have",
        file="miniet/raft/replication.py",
        tests=(_CLUSTER,),
        old="commit = min(progress.match, raft.log.committed)",
        new="commit = raft.log.committed",
    ),
    _quorum(
        name="raft/half-is-enough",
        breaks="half of the voters commit an entry",
        old="(len(indexes) - 1) // 2",
        new="len(indexes) // 2",
    ),
    _log(
        name="raft/commit-goes-back",
        breaks="the commit index can fall",
        old="        if index <= self.committed:\n            return\n"
        "        if index > self",
        new="        if index > self",
    ),
    _log(
        name="raft/commit-of-old-term",
        breaks="an entry of an earlier term is committed by counting",
        old="at.index <= self.committed or not self.match_term(at):",
        new="at.index <= self.committed:",
    ),
    _log(
        name="raft/replace-committed",
        breaks="a committed entry can be replaced",
        old="        if after < self.committed:\n",
        new="        if after + 1 < self.committed:\n",
    ),
    _log(
        name="raft/apply-limit",
        breaks="more bytes are handed out to be applied than allowed",
        old="budget = self.applying_bytes_max - self.applying_bytes",
        new="budget = self.applying_bytes_max",
    ),
    _storage(
        name="raft/compact-term",
        breaks="the term of the last compacted entry is forgotten",
        old="[Entry(dropped[-1].term, index)]",
        new="[Entry(0, index)]",
    ),
    _storage(
        name="raft/compact-one-more",
        breaks="log compaction takes an entry that must stay",
        old="self._entries[: position + 1] = ",
        new="self._entries[: position + 2] = ",
    ),
    _storage(
        name="raft/count-payload",
        breaks="replaced entries still count in the payload",
        old="self._payload_bytes -= payload_bytes(self._entries[position:])",
        new="pass",
    ),
    _unstable(
        name="raft/unstable-kept",
        breaks="the last durable entry stays among the unstable ones",
        old="        count = last.index + 1 - self.offset\n",
        new="        count = max(last.index - self.offset, 0)\n",
    ),
    _unstable(
        name="raft/unstable-term",
        breaks="a report of an old term makes replaced entries durable",
        old="self.maybe_term(last.index) != last.term",
        new="self.maybe_term(last.index) is None",
    ),
    _unstable(
        name="raft/unstable-count",
        breaks="the payload of unstable entries never falls",
        old="        self.payload_bytes -= payload_bytes(self.entries[:count])\n",
        new="",
    ),
)
