"""Reports state changes, elections and replication lag, one line each."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.status import UNKNOWN, MemberStatus

_BEHIND_MIN = 1_000
"""The smallest lag, in entries, that is reported. It is reported again at each higher
power of ten."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sight:
    """A member's state and raft status, from one poll."""

    name: str
    state: str
    """The value of `Member.state`."""
    status: MemberStatus | None = None
    """None if the member does not respond."""


def look(members: Sequence[Member]) -> Sequence[Sight]:
    """Return the state of every member, and the status of running ones."""
    return [
        Sight(
            name=member.name,
            state=member.state,
            status=member.raft_status(),
        )
        for member in members
    ]


class Events:
    """Compares each poll of a cluster with the previous one."""

    def __init__(self) -> None:
        self._states: dict[str, str] = {}
        self._leader: tuple[str, int] | None = None  # its name and term
        self._applied: dict[str, int] = {}
        """Each member's applied index, from its latest response."""
        self._told_behind: dict[str, int] = {}
        """Each member's last reported lag in entries, rounded down to a power of 10."""

    def since_last(self, sights: Sequence[Sight]) -> Iterator[str]:
        """Yield a line for each event: `infra2 is the leader in term 3`."""
        for sight in sights:
            if self._states.get(sight.name, sight.state) != sight.state:
                verb = "has" if sight.state.startswith("ended") else "is"
                yield f"{sight.name} {verb} {sight.state}"
            self._states[sight.name] = sight.state
        yield from self._elections(sights)
        yield from self._lags(sights)

    def _elections(self, sights: Sequence[Sight]) -> Iterator[str]:
        leaders = [
            (sight.status.term, sight.name)
            for sight in sights
            if sight.status and sight.status.leader_id == sight.status.member_id
        ]
        # Use the highest term, because a partitioned member may still consider itself
        # the leader of an older term.
        term, name = max(leaders, default=(0, ""))
        if not name:
            if self._leader is not None:
                yield "the cluster has no leader"
            self._leader = None
        elif self._leader != (name, term):
            self._leader = (name, term)
            in_term = "" if term == UNKNOWN else f" in term {term}"
            yield f"{name} is the leader{in_term}"

    def _lags(self, sights: Sequence[Sight]) -> Iterator[str]:
        for sight in sights:
            if sight.status is not None:
                self._applied[sight.name] = sight.status.applied_index
        newest = max(self._applied.values(), default=0)
        for name, applied in self._applied.items():
            told, behind = self._told_behind.get(name, 0), newest - applied
            if behind >= max(_BEHIND_MIN, 10 * told):
                self._told_behind[name] = 10 ** (len(str(behind)) - 1)
                yield f"{name} is {behind:,} entries behind"
            elif told and behind < _BEHIND_MIN // 10:
                del self._told_behind[name]
                yield f"{name} has caught up"
