"""`Moment`: a row of the history, with all that the page needs to draw it again."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Self

from miniet.memory.compare import line_growth
from miniet.memory.stacks import Lines, with_source
from miniet.tools.explore.members import MemberView
from miniet.tools.explore.sandbox import Sandbox

_OWN_ENTRIES = ("new leader", "publish member", "cluster version")
"""Kinds of raft entries that members append without a client request."""
_LINES_MAX = 4
_LINE_SHARE_MIN = 0.05
"""The minimum share of a component's growth for a source line to be listed."""


@dataclass(frozen=True, slots=True)
class Scene:
    """The members and clients of a sandbox."""

    members: Mapping[str, MemberView]
    isolated: str | None
    watch_clients: list[dict[str, Any]]
    unread_range_count: int
    paused_at: str | None
    put_clients: list[dict[str, str]]

    @classmethod
    def of(cls, sandbox: Sandbox) -> Self:
        """Capture the sandbox's current state."""
        return cls(
            {name: viewer.view() for name, viewer in sandbox.viewers.items()},
            sandbox.isolated.name if sandbox.isolated else None,
            [
                {
                    "number": number,
                    "key": reader.key,
                    "is_stalled": reader.is_stalled,
                    "event_count": reader.event_count,
                    "last_event": reader.last_event,
                    "compact_revision": reader.compact_revision,
                }
                for number, reader in sorted(sandbox.watchers.items())
            ],
            len(sandbox.ranges),
            sandbox.paused_at,
            [dict(each) for each in sandbox.put_clients],
        )

    def has_changes_since(self, earlier: Scene) -> bool:
        """Return whether any client has changed a member since the scene `earlier`.

        A change is a request that adds a raft entry, such as a put, or a
        defragmentation, which adds none.
        """
        known = max(each.log.last_index for each in earlier.members.values())
        return any(
            entry.index > known and entry.kind not in _OWN_ENTRIES
            for member in self.members.values()
            for entry in member.log.entries
        ) or any(
            now.defragment_count > then.defragment_count
            for now, then in self._running_since(earlier)
        )

    def has_reads_since(self, earlier: Scene) -> bool:
        """Return whether any member has served a range request since `earlier`."""
        pairs = self._running_since(earlier)
        return any(now.range_count > then.range_count for now, then in pairs)

    def _running_since(self, earlier: Scene) -> list[tuple[MemberView, MemberView]]:
        """Return the present and the earlier view of each member that was running."""
        return [
            (self.members[name], then)
            for name, then in earlier.members.items()
            if then.state == "running"
        ]

    def describe_members(self) -> list[dict[str, Any]]:
        """Return each member's log, role and progress as JSON values."""
        logs = [each.log for each in self.members.values() if each.state == "running"]
        leader = max(
            (log for log in logs if log.role == "leader"),
            key=lambda log: log.term,
            default=None,
        )
        progress = (
            {each.name: asdict(each) for each in leader.followers} if leader else {}
        )
        return [
            {
                "name": name,
                "state": member.state,
                "is_isolated": name == self.isolated,
                "raft_log": member.document["raft_log"],
                "progress": progress.get(name),
                "leader_first_index": leader.first_index if leader else None,
                "leader_last_index": leader.last_index if leader else None,
                "snapshots_received": member.snapshots_received,
                "etcd_files": member.etcd_files,
            }
            for name, member in self.members.items()
        ]


@dataclass(slots=True)
class Moment:
    """The sandbox after an action.

    The newest moment keeps being updated as the action's effects arrive.
    """

    number: int
    text: str
    position: int | None
    """The number of lesson steps done; None after an action outside the lesson."""
    scene: Scene
    before: Scene | None
    """The scene before the action; None for a new server."""
    has_actions: bool = True
    """False for a step of a lesson that sends nothing to the server."""
    traced: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The result of `describe_traced` for each member that has been measured."""

    def describe(self, name: str) -> dict[str, Any]:
        """Return what the page needs to draw one member, as JSON values."""
        scene, member = self.scene, self.scene.members[name]
        before = self.before.members[name] if self.before else None
        return {
            "row": self.number,
            "position": self.position,
            "member": name,
            "members": scene.describe_members(),
            "inspection": member.document,
            "rss": member.rss and member.rss.describe(),
            "traced": self.traced.get(name),
            "response_bytes": member.response_bytes,
            "response_bytes_max": member.response_bytes_max,
            "previous": before
            and {
                "state": before.state,
                "inspection": before.document,
                "response_bytes": before.response_bytes,
                "rss_bytes": before.rss and before.rss.likely,
            },
            "watch_clients": scene.watch_clients,
            "put_clients": scene.put_clients,
            "unread_range_count": scene.unread_range_count,
            "paused_at": scene.paused_at,
        }

    def describe_row(self, name: str, earlier: Self | None) -> dict[str, Any]:
        """Return this moment's history row, with one member's sizes and RSS.

        Args:
            earlier: the previous row, if it is still in the history.
        """
        member = self.scene.members[name]
        start = earlier.scene if earlier else self.before
        found = member.inspection
        heap = {
            "raft_log": member.log.size.miniet_bytes,
            "index": found.index.size.miniet_bytes,
            "leases": found.leases.size.miniet_bytes,
            "watchers": found.watchers.size.miniet_bytes if found.watchers else 0,
            "server": member.response_bytes,
        }
        # Report zero heap for a member that is not running. The sizes above then
        # describe the contents of its files, not memory.
        if member.rss is None:
            heap = dict.fromkeys(heap, 0)
        file = {"in_use": found.backend.in_use_bytes, "free": found.backend.free_bytes}
        since = start.members[name].sample_number if start else 0
        return {
            "row": self.number,
            "text": self.text,
            "sizes": heap | file,
            "points": member.rss.points(since) if member.rss else [],
        }


def describe_history(moments: Iterable[Moment], name: str) -> list[dict[str, Any]]:
    """Return one member's history rows.

    A step without actions is merged into the previous row.
    """
    rows: list[Moment] = []
    for moment in moments:
        if moment.has_actions:
            rows.append(moment)
        elif rows:
            rows[-1] = replace(rows[-1], scene=moment.scene)
    pairs = zip([None, *rows], rows, strict=False)
    return [row.describe_row(name, earlier) for earlier, row in pairs]


def describe_traced(now: Lines, empty: Lines | None) -> dict[str, Any]:
    """Return each component's traced bytes, and the source lines that grew most.

    Args:
        empty: the bytes per source line before the member had any data. They are
            subtracted, so that startup allocations do not hide the growth of a small
            structure.
    """
    listed = {}
    for component, lines in now.items():
        grown = line_growth(empty[component] if empty else (), lines)
        least = _LINE_SHARE_MIN * sum(max(each.bytes, 0) for each in grown)
        listed[component] = tuple(e for e in grown if e.bytes > least)[:_LINES_MAX]
    return {
        component.value: {
            "bytes": sum(each.bytes for each in now[component]),
            "empty_bytes": sum(e.bytes for e in empty[component]) if empty else None,
            "lines": [asdict(each) for each in lines],
        }
        for component, lines in with_source(listed).items()
    }
