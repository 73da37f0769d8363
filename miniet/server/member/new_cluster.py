"""`--force-new-cluster`: turn one member's data into a single-member cluster.

This recovers a cluster that has permanently lost its quorum. The member writes and
commits entries that remove all other members. It keeps its member and cluster IDs.

Source: etcd v3.6.14 server/etcdserver/bootstrap.go (createConfChangeEnts).
"""

from miniet.backend import Backend
from miniet.common.schema import CONSISTENT_INDEX_KEY, META_BUCKET
from miniet.common.terminal import get_logger
from miniet.engine.membership import Member
from miniet.raft import (
    NO_LIMIT,
    ConfChange,
    ConfChangeType,
    Entry,
    EntryType,
    HardState,
    MemoryStorage,
    decode_conf_change,
    encode_conf_change,
)
from miniet.server.errors import ConfigError
from miniet.server.member.log_store import LogStore
from miniet.server.member.takeover import members_of_log

logger = get_logger(__name__)

_DEFAULT_URLS = ("http://localhost:2380",)


def check_voter(own_id: int, storage: MemoryStorage, last_index: int) -> None:
    """Reject a learner: removing the other members would leave no voter.

    Raises:
        ConfigError: the member is a learner after the entry at `last_index`.
    """
    is_learner = own_id in storage.snapshot().conf_state.learners
    first, end = storage.first_index(), last_index + 1
    for entry in storage.entries(first, end, NO_LIMIT) if first < end else ():
        if entry.type == EntryType.CONF_CHANGE:
            change = decode_conf_change(entry.data)
            if change.node_id == own_id and change.type != ConfChangeType.UPDATE_NODE:
                is_learner = change.type == ConfChangeType.ADD_LEARNER_NODE
    if is_learner:
        raise ConfigError(
            f"--force-new-cluster: member {own_id:x} is a learner and cannot form a "
            "cluster; use the flag on a voting member"
        )


def leave_others(
    own_id: int, storage: MemoryStorage, log: LogStore, backend: Backend
) -> None:
    """Write entries that remove all other members; do nothing if there are none.

    The new entries replace any entries that are not known to be committed.
    """
    hard_state, _ = storage.initial_state()
    applied = backend.batch_tx.get(META_BUCKET, CONSISTENT_INDEX_KEY)
    applied_index = 0 if applied is None else int.from_bytes(applied, "big")
    committed = max(hard_state.commit, applied_index)
    check_voter(own_id, storage, committed)
    members = members_of_log(storage, committed)
    changes = [
        ConfChange(0, ConfChangeType.REMOVE_NODE, member_id)
        for member_id in sorted(members - {own_id})
    ]
    if own_id not in members:
        context = Member(own_id, _DEFAULT_URLS).to_json()
        changes.insert(0, ConfChange(0, ConfChangeType.ADD_NODE, own_id, context))
    if not changes:
        return
    entries = [
        Entry(hard_state.term, index, EntryType.CONF_CHANGE, encode_conf_change(change))
        for index, change in enumerate(changes, committed + 1)
    ]
    alone = HardState(hard_state.term, hard_state.vote, entries[-1].index)
    log.append(alone, entries)
    log.flush(True)
    storage.append(entries)
    storage.set_hard_state(alone)
    logger.warning("forced a new cluster removed-members=%d", len(members - {own_id}))
