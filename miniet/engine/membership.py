"""`Membership`: the members of the cluster, stored in the backend.

Members in conf changes and in the backend have the same JSON format as in etcd. Source:
etcd v3.4.9 etcdserver/api/membership.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any, Final

from miniet.common.schema import (
    CLUSTER_BUCKET,
    CLUSTER_VERSION_KEY,
    MEMBERS_BUCKET,
    MEMBERS_REMOVED_BUCKET,
)
from miniet.engine.ports import EngineBackend
from miniet.errors import DataError
from miniet.raft.messages import ConfChange, ConfChangeType


@dataclass(slots=True, frozen=True)
class Member:
    """One member; `name` is empty until the member has published it."""

    member_id: int
    peer_urls: tuple[str, ...]
    name: str = ""
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False

    def founder(self) -> Member:
        """Return the member as it is known before it publishes its client URLs."""
        return replace(self, client_urls=())

    def to_json(self) -> bytes:
        """Encode the member as etcd does; leave empty fields out."""
        document: dict[str, Any] = {
            "id": self.member_id,
            "peerURLs": list(self.peer_urls),
        }
        if self.is_learner:
            document["isLearner"] = True
        if self.name:
            document["name"] = self.name
        if self.client_urls:
            document["clientURLs"] = list(self.client_urls)
        return go_json(document).encode()

    @classmethod
    def from_json(cls, text: bytes) -> Member:
        """Decode a member.

        Raises:
            ValueError: `text` is not the JSON of a member.
        """
        document = json.loads(text)
        if not isinstance(document, dict) or not isinstance(document.get("id"), int):
            raise ValueError(f"invalid member record: {text!r}")
        return cls(
            member_id=document["id"],
            peer_urls=tuple(document.get("peerURLs") or ()),
            name=document.get("name", ""),
            client_urls=tuple(document.get("clientURLs") or ()),
            is_learner=document.get("isLearner", False),
        )


# Characters that Go's encoder escapes, so that JSON is safe inside HTML and JavaScript.
_GO_ESCAPES: Final = {ord(char): f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"}


def go_json(document: Any) -> str:
    """Encode as Go does: without spaces, and with only a few characters escaped."""
    text = json.dumps(document, separators=(",", ":"), ensure_ascii=False)
    return text.translate(_GO_ESCAPES)


class Membership:
    """The members of the cluster, and the cluster version."""

    def __init__(self, backend: EngineBackend, cluster_id: int) -> None:
        self._backend = backend
        self.cluster_id = cluster_id
        # Invariant: `_members` and `removed` match the backend's buckets.
        self._members: dict[int, Member] = {}
        self.removed: set[int] = set()
        """Ids of removed members; such an id is never used again."""
        self.cluster_version = ""
        self.changes_total = 0
        """Incremented on each membership change, so callers can detect one cheaply."""

    def restore(self) -> None:
        """Load the members and the cluster version from the backend at startup.

        Raises:
            DataError: a stored member or the version cannot be decoded.
        """
        batch_tx = self._backend.batch_tx
        self.changes_total += 1
        self._members = {}
        for key, value in batch_tx.range(MEMBERS_BUCKET, b""):
            try:
                member = Member.from_json(bytes(value))
            except ValueError as error:
                raise DataError(
                    f"cannot read the stored record of member {bytes(key)!r}: {error}"
                ) from error
            self._members[member.member_id] = member
        try:
            removed = batch_tx.keys(MEMBERS_REMOVED_BUCKET, b"")
            self.removed = {int(bytes(key), 16) for key in removed}
        except ValueError as error:
            raise DataError(
                f"cannot read the list of removed members: {error}"
            ) from error
        version = batch_tx.get(CLUSTER_BUCKET, CLUSTER_VERSION_KEY)
        try:
            self.cluster_version = "" if version is None else bytes(version).decode()
        except ValueError as error:
            raise DataError(f"invalid stored cluster version: {error}") from error

    @property
    def members(self) -> list[Member]:
        """All members, sorted by id."""
        return [self._members[member_id] for member_id in sorted(self._members)]

    def get(self, member_id: int) -> Member | None:
        """Return the member with this id, or None."""
        return self._members.get(member_id)

    @property
    def voters(self) -> list[Member]:
        """The members that vote, sorted by id."""
        return [member for member in self.members if not member.is_learner]

    def apply(self, change: ConfChange) -> None:
        """Apply a conf change; `conf_change_error` must have found no error."""
        self.changes_total += 1
        if change.type == ConfChangeType.REMOVE_NODE:
            self._members.pop(change.node_id, None)
            self.removed.add(change.node_id)
            self._backend.batch_tx.delete(MEMBERS_BUCKET, b"%x" % change.node_id)
            self._backend.batch_tx.put(
                MEMBERS_REMOVED_BUCKET, b"%x" % change.node_id, b"removed"
            )
            return
        known = self._members.get(change.node_id)
        if known is None:
            self.save(Member.from_json(change.context))
        elif change.type == ConfChangeType.UPDATE_NODE:
            urls = Member.from_json(change.context).peer_urls
            self.save(replace(known, peer_urls=urls))
        else:
            self.save(replace(known, is_learner=False))

    def promote(self, voter_ids: Iterable[int]) -> None:
        """Promote each learner that raft lists as a voter.

        This repairs data from etcd 3.5.1 to 3.5.19, which do not store a promotion in
        the backend. `voter_ids` may come from an old raft configuration, because a
        voter never becomes a learner again.
        """
        for member_id in voter_ids:
            member = self._members.get(member_id)
            if member is not None and member.is_learner:
                self.save(replace(member, is_learner=False))

    def set_attributes(
        self, member_id: int, name: str, client_urls: Iterable[str]
    ) -> None:
        """Set the name and client URLs that a member published; ignore unknown ids."""
        member = self._members.get(member_id)
        if member is not None:
            self.save(replace(member, name=name, client_urls=tuple(client_urls)))

    def set_version(self, version: str) -> None:
        self.cluster_version = version
        self._backend.batch_tx.put(
            CLUSTER_BUCKET, CLUSTER_VERSION_KEY, version.encode()
        )

    def save(self, member: Member) -> None:
        """Add or replace a member, also in the backend."""
        self._members[member.member_id] = member
        self._backend.batch_tx.put(
            MEMBERS_BUCKET, b"%x" % member.member_id, member.to_json()
        )
