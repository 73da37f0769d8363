"""`MemberViewer`: tracks one member, and simulates etcd's RSS for the same requests."""

from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from miniet.embedded.cluster.member import Member
from miniet.embedded.server import Server
from miniet.errors import MinietError
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.model import Inspection, RaftLog
from miniet.memory.inspection.selection import Selection
from miniet.tools.explore.rss import Rss, RssModel


@dataclass(frozen=True)
class MemberView:
    """One member at one moment."""

    state: str
    """`running`, `paused`, `down`, or `starting` while it waits for a quorum."""
    inspection: Inspection
    """The member's contents; read from its files if it is down or starting."""
    rss: Rss | None = None
    response_bytes: int = 0
    response_bytes_max: int = 0
    snapshots_received: int = 0
    sample_number: int = 0
    """The sequence number of the member's last simulated RSS sample. While the member
    is down, it is the number that the next sample will get."""
    etcd_files: dict[str, int] = field(default_factory=dict)
    """File sizes in bytes: the used part of the last WAL segment, and the simulated
    sizes of etcd's `db` file."""
    range_count: int = 0
    """The range requests that the member has served since it started."""
    defragment_count: int = 0
    """The defragmentations since the member started."""

    @property
    def log(self) -> RaftLog:
        """The raft log. Only an inspection of a snapshot file would lack one."""
        assert self.inspection.raft_log is not None
        return self.inspection.raft_log

    @cached_property
    def document(self) -> dict[str, Any]:
        """The inspection as JSON values."""
        return self.inspection.to_json()


class MemberViewer:
    """Produces the `MemberView`s of one member.

    Call `view` after every change, because the simulated RSS depends on each one.

    Args:
        rows: the most items to list per structure.
    """

    def __init__(self, member: Server | Member, model: RssModel, rows: int) -> None:
        self._member = member
        self._rows = rows
        self._model = model
        self._view: MemberView | None = None
        # The member's statistics when `_view` was taken.
        self._statistics: object = None

    def note_restart(self) -> None:
        """Record that the member has restarted."""
        self._model.note_restart()
        self._statistics = None

    def note_idle(self, seconds: float) -> None:
        """Record that the clock was advanced, which the statistics do not show."""
        self._model.note_idle(seconds)
        self._statistics = None

    def view(self) -> MemberView:
        """Return the member as it is now."""
        member, view = self._member, self._view
        if isinstance(member, Member) and member.is_paused and view is not None:
            view, self._statistics = replace(view, state="paused"), None
        elif isinstance(member, Member):
            try:
                view = self._running()
            except MinietError:
                state = "starting" if member.is_running else "down"
                if view is None or view.state != state:
                    selection = Selection.of(None, False, self._rows)
                    found = inspect_files(member.data_dir, selection)
                    number = view.sample_number + bool(view.rss) if view else 0
                    files = view.etcd_files if view else {}
                    view = MemberView(
                        state, found, sample_number=number, etcd_files=files
                    )
        else:
            view = self._running()
        self._view = view
        return view

    def _running(self) -> MemberView:
        """Inspect the member, unless its counts show that nothing has changed."""
        statistics = self._member.statistics()
        if self._view is not None and statistics == self._statistics:
            return self._view
        view, self._statistics = self._inspect(), statistics
        return view

    def _inspect(self) -> MemberView:
        inspection = self._member.inspect(limit=self._rows)
        statistics = self._member.statistics()
        peers = statistics.network.peers
        received = sum(each.snapshots_received_total for each in peers)
        rss = self._model.step(statistics, inspection)
        # Send the member the simulated resident size of etcd's backend, so that its
        # memory captures report the same size as the page. The member cannot derive
        # this size from its own statistics.
        mapped_bytes, backend = rss.samples[-1].parts["backend"], inspection.backend
        self._member._link().call("note_simulated", mapped_bytes)
        size = replace(backend.size, etcd_bytes=mapped_bytes)
        files = {"written_bytes": statistics.wal.tail_bytes}
        if self._view and not all(each.is_committed for each in backend.records):
            # The simulation has already committed the latest write, but the member has
            # not. Keep showing the earlier `db` file sizes until the member commits.
            files = {**self._view.etcd_files, **files}
        else:
            listed, reported = rss.db_bytes
            reported = max(reported, backend.in_use_bytes + backend.free_bytes)
            files |= {"db_bytes": max(listed, reported), "reported_bytes": reported}
        files["in_use_bytes"] = backend.in_use_bytes
        return MemberView(
            "running",
            replace(
                inspection, backend=replace(backend, size=size, resident_bytes=None)
            ),
            rss,
            statistics.requests.response_in_flight_bytes,
            statistics.requests.response_in_flight_bytes_max,
            received,
            rss.samples[-1].number,
            files,
            statistics.store.range_total,
            statistics.backend.defragment_count,
        )
