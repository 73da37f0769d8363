"""`Health`: alarms and members, as the server itself reports them."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Alarm:
    """An active alarm. The cluster keeps it until it is disarmed."""

    kind: str
    """`NOSPACE` or `CORRUPT`."""
    member_id: int
    """ID of the member that raised the alarm."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataHash:
    """The result of HashKV at a member's current revision."""

    value: int
    revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RevisionSample:
    """The revision that a member had at some raft index within a range."""

    member: str
    """The member's name, or else its ID in hexadecimal."""
    revision: int
    first_index: int
    last_index: int
    is_proven: bool = True
    """False for a single Status response. etcd reads its revision before its applied
    index, so the revision can be older than `first_index`."""

    def is_ahead_of(self, other: RevisionSample) -> bool:
        """Return whether the revision exceeds `other`'s by more than lag can explain.

        Members with the same data have the same revision at each raft index, and an
        entry raises the revision by at most one.
        """
        entries = self.last_index - other.first_index
        is_comparable = other.is_proven or entries == 0
        return is_comparable and self.revision - other.revision > max(0, entries)


@dataclass(frozen=True, slots=True)
class Backend:
    """The size of a member's backend, and its quota."""

    size_bytes: int
    in_use_bytes: int
    quota_bytes: int
    """Negative if the quota is disabled."""

    @property
    def share(self) -> float:
        """The fraction of the quota that the backend uses; 0 without a quota."""
        return self.size_bytes / self.quota_bytes if self.quota_bytes > 0 else 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A member of the cluster, as seen from the examined server."""

    member_id: int
    name: str
    """Empty if the member was added and has not started."""
    endpoint: str = ""
    """The member's first client URL; empty if it has none yet."""
    peer_urls: tuple[str, ...] = ()
    is_learner: bool = False
    is_leader: bool = False
    applied_index: int | None = None
    """Last index that the member has applied; None if it is unknown."""
    verified_endpoint: str = ""
    """A client URL at which the member responded with its own ID; empty if none."""
    is_connected: bool | None = None
    """Whether the examined member has a peer connection to this member; None if not
    checked."""
    data_hash: DataHash | None = None
    """The member's HashKV result. Only a diagnosis reads it, and only while a CORRUPT
    alarm is active."""
    backend: Backend | None = None
    """The member's backend size and quota. They are read only if a NOSPACE alarm may be
    active."""
    is_read_elsewhere: bool = False
    """Whether the member responded at an endpoint that it does not advertise."""
    revisions: tuple[RevisionSample, ...] = ()
    """Empty for the only member of a cluster, and for etcd 3.3."""

    @property
    def is_silent(self) -> bool:
        """Whether the member did not respond at any endpoint."""
        return self.applied_index is None and not self.is_read_elsewhere

    @property
    def is_down(self) -> bool:
        """Whether neither miniet nor the examined member can reach this member."""
        return self.is_silent and self.is_connected is False

    @property
    def label(self) -> str:
        """The name, or the ID in hexadecimal if the member has not started."""
        return self.name or f"{self.member_id:x}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The alarms and members of a cluster.

    A data directory lists alarms and members, but does not show which members are
    running.
    """

    alarms: tuple[Alarm, ...]
    member_id: int | None
    """ID of the examined member; None if its files do not record it."""
    has_leader: bool | None
    """None if not known, as for a data directory."""
    members: tuple[Member, ...] = ()

    @property
    def voters(self) -> list[Member]:
        """The members that are not learners."""
        return [member for member in self.members if not member.is_learner]
