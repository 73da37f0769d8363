"""Create membership changes, and check whether a committed change may be applied."""

import json
from dataclasses import replace
from typing import Final

from miniet.engine.errors import (
    MemberExistsError,
    MemberNotFoundError,
    MemberNotLearnerError,
    PeerUrlExistsError,
    TooManyLearnersError,
)
from miniet.engine.membership import Member, Membership
from miniet.errors import RequestError
from miniet.raft import ConfChange, ConfChangeType, EntryType

_ADDITIONS: Final = (ConfChangeType.ADD_NODE, ConfChangeType.ADD_LEARNER_NODE)

CONF_CHANGE: Final = EntryType.CONF_CHANGE
"""Compared with each applied entry's type. A global is faster than an enum lookup."""


def addition_of_member(change_id: int, member: Member) -> ConfChange:
    """Return the change that adds a voter or a learner."""
    adds_learner = member.is_learner
    kind = ConfChangeType.ADD_LEARNER_NODE if adds_learner else ConfChangeType.ADD_NODE
    return ConfChange(change_id, kind, member.member_id, member.to_json())


def promotion_of_member(change_id: int, member_id: int) -> ConfChange:
    """Return the change that makes a learner a voter."""
    context = b'{"id":%d,"peerURLs":null,"isPromote":true}' % member_id
    return ConfChange(change_id, ConfChangeType.ADD_NODE, member_id, context)


def update_of_member(
    change_id: int, member_id: int, peer_urls: tuple[str, ...]
) -> ConfChange:
    """Return the change that replaces a member's peer URLs."""
    context = Member(member_id, peer_urls).to_json()
    return ConfChange(change_id, ConfChangeType.UPDATE_NODE, member_id, context)


def removal_of_member(change_id: int, member_id: int) -> ConfChange:
    """Return the change that removes a member."""
    return ConfChange(change_id, ConfChangeType.REMOVE_NODE, member_id)


def conf_change_error(
    change: ConfChange, membership: Membership, learners_max: int
) -> RequestError | None:
    """Return why a committed change must not be applied, or None if it may be.

    Every member gets the same result, because all have applied the same log.
    """
    member_id = change.node_id
    if member_id in membership.removed:
        return MemberNotFoundError(member_id)
    known = membership.get(member_id)
    if change.type in _ADDITIONS and not _is_promotion(change):
        if known is not None:
            return MemberExistsError(member_id)
        return _addition_error(
            Member.from_json(change.context), membership, learners_max
        )
    if known is None:
        return MemberNotFoundError(member_id)
    if change.type == ConfChangeType.UPDATE_NODE:
        return _url_error(Member.from_json(change.context), membership)
    if change.type != ConfChangeType.REMOVE_NODE and not known.is_learner:
        return MemberNotLearnerError(member_id)
    return None


def _addition_error(
    member: Member, membership: Membership, learners_max: int
) -> RequestError | None:
    if error := _url_error(member, membership):
        return error
    learners = len(membership.members) - len(membership.voters)
    if member.is_learner and learners >= learners_max:
        return TooManyLearnersError()
    return None


def _url_error(changed: Member, membership: Membership) -> RequestError | None:
    for member in membership.members:
        for url in changed.peer_urls:
            if member.member_id != changed.member_id and url in member.peer_urls:
                return PeerUrlExistsError(url)
    return None


def _is_promotion(change: ConfChange) -> bool:
    return bool(json.loads(change.context).get("isPromote"))


def refused_change(change: ConfChange, membership: Membership) -> ConfChange:
    """Return the change to pass to raft in place of one that was rejected.

    Raft must see every change, so this is normally a no-op with node ID 0.

    If the backend already contains the change, the change is returned unmodified. This
    can happen with data from etcd 3.4, which saves members before the consistent index.
    Raft may not have applied the change yet, and ignores it otherwise.
    """
    known = membership.get(change.node_id)
    if change.type == ConfChangeType.REMOVE_NODE:
        is_made = known is None
    else:
        is_learner = change.type == ConfChangeType.ADD_LEARNER_NODE
        is_made = known is not None and known.is_learner == is_learner
    return change if is_made else replace(change, node_id=0)


def replayed_change(change: ConfChange, membership: Membership) -> ConfChange:
    """Return the change to pass to raft when an entry is replayed at startup.

    A change that was rejected when first applied becomes a no-op with node ID 0. The
    membership in the backend shows whether an addition was rejected. It was rejected if
    the member is neither present nor removed. It was also rejected if it adds a voter,
    but the backend lists that member as a learner.
    """
    known = membership.get(change.node_id)
    if known is None:
        was_removed = change.node_id in membership.removed
        is_refused = change.type in _ADDITIONS and not was_removed
    else:
        adds_voter = change.type == ConfChangeType.ADD_NODE
        is_refused = adds_voter and known.is_learner and not _is_promotion(change)
    return replace(change, node_id=0) if is_refused else change
