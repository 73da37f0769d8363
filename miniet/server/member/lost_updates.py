"""Recover the member updates that etcd 3.5.1 to 3.5.19 left out of the backend.

These releases store a member when it is added and never overwrite the record, because
they read members from the v2 store. New peer URLs, names and client URLs are therefore
only in the raft snapshot and the log. `Membership.promote` recovers promotions.

Source: etcd v3.5.19 server/etcdserver/api/membership/store.go.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from miniet.engine.membership import Member
from miniet.engine.requests import MemberAttributesSetRequest
from miniet.engine.v2_requests import decode_v2_request, is_v2_request
from miniet.engine.v2_tree import member_in_snapshot
from miniet.errors import DataError
from miniet.raft import (
    NO_LIMIT,
    ConfChange,
    ConfChangeType,
    EntryType,
    MemoryStorage,
    decode_conf_change,
)


def with_lost_updates(
    records: Mapping[bytes, bytes], storage: MemoryStorage, applied_index: int
) -> dict[bytes, bytes]:
    """Return the records of the bucket `members` as of the entry at `applied_index`.

    Raises:
        DataError: a member cannot be decoded.
    """
    updated = dict(records)
    try:
        logged = _logged_members(storage, applied_index)
        for key, record in records.items():
            stored = Member.from_json(record)
            actual = logged.get(stored.member_id, stored)
            # A stored record that has client URLs was written by a release that stores
            # updates, so keep its name and client URLs.
            named = stored if stored.client_urls else actual
            member = replace(
                named, peer_urls=actual.peer_urls, is_learner=stored.is_learner
            )
            if member != stored:
                updated[key] = member.to_json()
    except ValueError as error:
        raise DataError(f"cannot read the cluster's members: {error}") from error
    return updated


def _logged_members(storage: MemoryStorage, applied_index: int) -> dict[int, Member]:
    snapshot = storage.snapshot()
    members: dict[int, Member] = {}
    for member_id in (*snapshot.conf_state.voters, *snapshot.conf_state.learners):
        with suppress(ValueError):  # fall back to the backend's record
            members[member_id] = member_in_snapshot(snapshot.data, member_id)
    first, end = storage.first_index(), min(applied_index, storage.last_index()) + 1
    for entry in storage.entries(first, end, NO_LIMIT) if first < end else ():
        if entry.type == EntryType.CONF_CHANGE:
            _change(members, decode_conf_change(entry.data))
        elif is_v2_request(entry.data):
            _, request = decode_v2_request(entry.data)
            if isinstance(request, MemberAttributesSetRequest):
                _publish(members, request)
    return members


def _change(members: dict[int, Member], change: ConfChange) -> None:
    if change.type == ConfChangeType.REMOVE_NODE:
        members.pop(change.node_id, None)
        return
    new, known = Member.from_json(change.context), members.get(change.node_id)
    others = (each for each in members.values() if each is not known)
    if any(url in other.peer_urls for other in others for url in new.peer_urls):
        return  # etcd rejected this change: another member has one of the URLs
    if change.type == ConfChangeType.UPDATE_NODE:
        if known is not None:
            members[change.node_id] = replace(known, peer_urls=new.peer_urls)
    elif known is None and new.peer_urls:  # a promotion has no URLs
        members[change.node_id] = new


def _publish(members: dict[int, Member], request: MemberAttributesSetRequest) -> None:
    if known := members.get(request.member_id):
        members[request.member_id] = replace(
            known, name=request.name, client_urls=tuple(request.client_urls)
        )
