"""`LiveScan`: inspects a running member without changing it."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from miniet.backend import Backend
from miniet.common.keys import key_text
from miniet.common.schema import KEY_BUCKET
from miniet.common.steps import Steps
from miniet.engine import Engine
from miniet.engine.alarms import alarm_name
from miniet.engine.log_snapshots import truncation_of
from miniet.engine.requests import AlarmType
from miniet.memory.capture import Capture
from miniet.memory.inspection.assembly import Findings, LogFindings, assemble
from miniet.memory.inspection.holders import Holdings
from miniet.memory.inspection.live_store import StoreScan
from miniet.memory.inspection.live_watchers import WatcherScan
from miniet.memory.inspection.model import Follower, Inspection
from miniet.memory.inspection.raft_log import LogScan, stage_of
from miniet.memory.inspection.selection import Selection
from miniet.raft import Entry, StateType, Status
from miniet.raft.progress import ProgressState
from miniet.raft.sizes import NO_LIMIT
from miniet.releases import SNAPSHOT_HOLD_S, LogPosition


class LiveScan:
    """One inspection of a running member.

    Run `steps`, then call `result` while no entry is partly applied.

    The number of steps grows with the store only if a key is selected. Writes continue
    between steps, so the counts for that key are not from a single moment.
    """

    def __init__(self, engine: Engine, backend: Backend, selection: Selection) -> None:
        self._engine = engine
        self._backend = backend
        self._selection = selection
        self._log = LogScan(selection)
        self._store = StoreScan(engine, backend, selection)
        self._watchers = WatcherScan(engine.watch, selection)
        self._held = Holdings()

    def steps(self) -> Steps[None]:
        """Collect the items to list, and count the memory of the selected keys."""
        for entry in self._log_entries():
            yield self._log.add(entry)
        yield from self._log.describe_steps()
        if self._selection.key is not None:
            yield from self._store.count_steps(self._held)
            yield from self._watchers.count_steps(self._held.events)

    def _log_entries(self) -> list[Entry]:
        """Return the raft entries to scan.

        For one key or prefix, these are all entries. For all keys, only the newest
        entries are needed.
        """
        storage, unstable = self._engine.raft_storage, self._engine.unstable_entries
        first, end = storage.first_index(), self._stable_index() + 1
        if self._selection.key is None:
            unstable = unstable[-self._selection.limit :]
            first = max(first, end + len(unstable) - self._selection.limit)
        return (storage.entries(first, end, NO_LIMIT) if first < end else []) + unstable

    def _stable_index(self) -> int:
        """Return the last index in MemoryStorage that no unstable entry replaces."""
        last = self._engine.raft_storage.last_index()
        unstable = self._engine.unstable_entries
        return min(last, unstable[0].index - 1) if unstable else last

    def result(self, capture: Capture, resident_bytes: int | None) -> Inspection:
        """Return the inspection; `capture` must have the member's current counts."""
        engine, config = self._engine, self._engine.config
        committed, applied = engine.committed_index, engine.applied_index
        stage = partial(stage_of, self._stable_index(), committed, applied)
        # The backend updates its page counts only when it notices that a commit has
        # finished, so wait for the commit before reading them.
        self._backend.wait_committed()
        backend = self._backend.statistics()
        counts = replace(
            capture.counts,
            backend_size_bytes=backend.size_bytes,
            backend_in_use_bytes=backend.size_in_use_bytes,
        )
        status, alarms = engine.raft_status(), engine.alarms.matching(AlarmType.NONE)
        records, keys = self._store.records_and_keys()
        found = Findings(
            scan=self._log,
            held=self._held,
            log=LogFindings(
                entries=self._log.entries(stage, engine.revision_of),
                commit_index=committed,
                position=LogPosition(
                    applied,
                    counts.raft_snapshot_index,
                    engine.statistics().snapshot_index,
                ),
                truncation=truncation_of(config),
                bytes_max=config.log_bytes_max,
                role=_role(status),
                term=status.hard_state.term,
                followers=self._followers(status),
            ),
            keys=keys,
            records=records,
            record_count=self._backend.record_count(KEY_BUCKET),
            format="LMDB",
            page_bytes=backend.page_size_bytes,
            resident_bytes=resident_bytes,
            leases=self._store.leases(),
            selected_lease_count=self._store.lease_count,
            watchers=self._watchers.describe,
            alarms=tuple(alarm_name(kind) for _, kind in alarms),
            notes=tuple(self._notes()),
        )
        return assemble(replace(capture, counts=counts), self._selection, found)

    def _followers(self, status: Status) -> tuple[Follower, ...]:
        members = self._engine.membership.members
        names = {each.member_id: key_text(each.name.encode()) for each in members}
        followers = (
            Follower(
                name=names.get(member_id) or f"{member_id:x}",
                match_index=progress.match,
                next_index=progress.next,
                state=ProgressState(progress.state).name.lower(),
                is_learner=progress.is_learner,
            )
            for member_id, progress in status.progress.items()
            if member_id != status.id
        )
        return tuple(sorted(followers, key=lambda each: each.name))

    def _notes(self) -> Iterator[str]:
        if self._engine.store.compaction_pending:
            yield "A compaction is still running."
        if self._engine.is_log_held:
            yield (
                "The raft log's truncation is delayed while a follower is sent the "
                f"whole backend, and for up to {SNAPSHOT_HOLD_S:.0f} s afterwards."
            )


def _role(status: Status) -> str:
    if status.id in status.conf_state.learners:
        return "learner"
    return StateType(status.soft_state.state).name.lower().replace("_", "-")
