"""`Roster`: which members `miniet view` shows, and at which URLs it reads them.

A member that was discovered through a peer is read only at a URL that has responded
with that member's ID.

A member is removed from the page when its peers no longer list it. It is also removed
when its whole cluster stops responding, and a different cluster responds at an endpoint
that the user passed for the old one.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import count

from miniet.diagnosis.evidence import Evidence

_NUMBERS = count(1)


@dataclass(frozen=True, slots=True)
class Target:
    """The URLs at which one member is read."""

    urls: tuple[str, ...]
    advertised_by: str = ""
    """The endpoint whose member list had the URL; empty if the user named it."""


@dataclass(eq=False, slots=True, kw_only=True)
class Seat:
    """A member on the page, or a named endpoint that has not responded yet."""

    name: str
    member_id: int | str | None = None
    cluster_id: int | None = None
    key: str = field(default_factory=lambda: f"member-{next(_NUMBERS)}")
    """A stable ID for the browser, which does not change with the membership."""
    source: Target | None = None
    """The target at which the member last responded."""
    advertised: Target | None = None
    """The member's advertised client URL. It is set only after a check, made while
    reading a peer, that the URL responds with this member's ID."""
    listed: Collection[int] = ()
    """The IDs of the cluster's members, as of this member's last reading."""
    read_s: float = 0.0
    """The clock time at which the member's last reading began."""
    error: str = ""
    """The error of the last attempt to read the member; empty if it succeeded."""


class Roster:
    """Tracks the members to show, using the member lists of those that respond.

    Args:
        follows_cluster: also read the members that the user did not name.
    """

    def __init__(self, named: Iterable[Target], *, follows_cluster: bool) -> None:
        self._follows_cluster = follows_cluster
        self._named: dict[Target, Seat | None] = dict.fromkeys(named)
        """Maps each target that the user passed to the member that responded there;
        None before the first attempt and after a failed one."""
        self.seats = [Seat(name=each.urls[0], source=each) for each in self._named]

    def targets(self) -> list[Target]:
        """Return the user's targets, plus the advertised URL of each other member."""
        urls = {url for target in self._named for url in target.urls}
        others = (s.advertised for s in self.seats if s not in self._named.values())
        return [*self._named, *(t for t in others if t and t.urls[0] not in urls)]

    def expected_at(self, target: Target) -> list[Seat]:
        """Return the members that are expected to respond at a target."""
        return [s for s in self.seats if target == (s.source or s.advertised)]

    def fail(self, target: Target, error: str) -> None:
        """Record that reading a target failed."""
        if target in self._named:
            self._named[target] = None
        for seat in self.expected_at(target):
            seat.error = error

    def place(self, evidence: Evidence, target: Target, read_s: float) -> Seat | None:
        """Record a reading and return its member; None if it must not be shown."""
        who, health = evidence.identity, evidence.capture.health
        member_id = who.member_id or who.instance or who.name or target.urls[0]
        seat = self._find(member_id, who.cluster_id)
        if target.advertised_by and (seat is None or seat.advertised is None):
            self.fail(target, f"another server responds at {target.urls[0]}")
            return None
        if seat is None:
            seat = self._new_seat(member_id, target.urls[0])
        elif read_s < seat.read_s:
            return None  # a newer reading at another URL has already arrived
        seat.name = who.name or seat.name
        seat.cluster_id = who.cluster_id or seat.cluster_id
        seat.source, seat.read_s, seat.error = target, read_s, ""
        # Metrics alone do not prove that the member serves clients.
        if seat.listed and not health:
            seat.error = "only its metrics respond"
        if health and health.members:
            seat.listed = {member.member_id for member in health.members}
        if target in self._named:
            self._named[target] = seat
        # If a different member was expected at this URL, report an error for that
        # member. Skip the error if both are in the same cluster, because a load
        # balancer may route to each of them in turn.
        for other in self.expected_at(target):
            if other is not seat and not _lists(seat, other):
                other.error = f"another server responds at {target.urls[0]}"
        if self._follows_cluster:
            self._add_listed(seat, evidence)
        return seat

    def drop_departed(self, current: Collection[Seat]) -> None:
        """Remove the members that no longer respond and have left their cluster.

        Args:
            current: the members that still respond.
        """
        self.seats = [
            seat
            for seat in self.seats
            if seat in current or not self._has_left(seat, current)
        ]

    def _has_left(self, seat: Seat, current: Collection[Seat]) -> bool:
        cluster = [seat, *(each for each in self.seats if _are_peers(seat, each))]
        if peers := [each for each in cluster if each in current]:
            # A member list that was read before this member joined proves nothing.
            later = [
                each for each in peers if each.listed and each.read_s > seat.read_s
            ]
            return bool(later) and not any(_lists(each, seat) for each in peers)
        # No member of this cluster responds. The member has left if another cluster now
        # responds at an endpoint that the user passed for this cluster.
        successors = (self._named.get(each.source) for each in cluster if each.source)
        return any(each in current for each in successors)

    def _add_listed(self, seat: Seat, evidence: Evidence) -> None:
        health = evidence.capture.health
        for member in health.members if health else ():
            peer = self._find(member.member_id, seat.cluster_id)
            peer = peer or self._new_seat(member.member_id, member.endpoint)
            peer.name, peer.cluster_id = member.label, seat.cluster_id
            url = member.verified_endpoint
            if url and (peer.advertised is None or peer.advertised.urls != (url,)):
                peer.advertised = Target((url,), evidence.endpoint)

    def _new_seat(self, member_id: int | str, url: str) -> Seat:
        """Add a member, reusing the placeholder for its URL if there is one."""
        silent = {seat.name: seat for seat in self.seats if seat.member_id is None}
        if (seat := silent.get(url)) is None:
            self.seats.append(seat := Seat(name=url))
        seat.member_id = member_id
        return seat

    def _find(self, member_id: int | str, cluster_id: int | None) -> Seat | None:
        """Return the known member with this ID, unless its cluster ID differs.

        Two clusters can share a member ID. A missing cluster ID matches any cluster,
        because metrics do not include one.
        """
        for seat in self.seats:
            clusters = {seat.cluster_id, cluster_id} - {None}
            if seat.member_id == member_id and len(clusters) < 2:
                return seat
        return None


def _are_peers(one: Seat, other: Seat) -> bool:
    return one.cluster_id is not None and one.cluster_id == other.cluster_id


def _lists(seat: Seat, other: Seat) -> bool:
    return _are_peers(seat, other) and other.member_id in seat.listed
