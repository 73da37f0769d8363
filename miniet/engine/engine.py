"""`Engine`: one member's state machine, which never waits for network or disk.

The driver repeats this loop, in which one iteration is called a turn:

1. Call `ready()`. It returns the pending work, or None.
2. Write the entries and the hard state to the log store. If `must_sync`, start an
   fsync, which may run in another thread.
3. Meanwhile, call `apply()` for the committed entries, which also sends responses. If
   that write contains some of them, as in a new cluster, wait for it first.
4. When the log store is done, call `persisted()`. Then begin again.

Requests that arrive in the meantime share the next write.

`apply` runs to completion. A server calls `begin_apply` instead, which like
`begin_install` runs a single step (see `miniet.common.steps`). While the engine
`is_applying`, the loop continues for heartbeats and replication, and calls
`step_apply` between turns. Reads and lease renewals are possible meanwhile. Anything
that commits the backend is not: compaction, snapshots, defragmentation and `reset`.
"""

from collections.abc import Collection
from random import Random

from miniet.auth import Identity, Tokens
from miniet.clock import Clock
from miniet.common.steps import Steps, Work, finish
from miniet.engine.compactions import Compactions
from miniet.engine.compactor import Compactor
from miniet.engine.conf_changes import (
    CONF_CHANGE,
    conf_change_error,
    refused_change,
    replayed_change,
)
from miniet.engine.config import EngineConfig
from miniet.engine.entry_revisions import EntryRevisions
from miniet.engine.errors import NoSpaceError, TooManyRequestsError
from miniet.engine.leader_checks import LeaderChecks
from miniet.engine.leadership import Leadership
from miniet.engine.lease_expiry import LeaseExpiry
from miniet.engine.log_snapshots import LogSnapshots
from miniet.engine.peers import Peers
from miniet.engine.ports import EngineBackend, RequestObserver
from miniet.engine.proposals import Proposals
from miniet.engine.publication import Publication
from miniet.engine.queued_revokes import QueuedRevokes
from miniet.engine.quorum_checks import QuorumChecks
from miniet.engine.read_points import ReadAnswer, ReadPoints
from miniet.engine.renewals import Renewals, RenewAnswer
from miniet.engine.request_ids import RequestIds
from miniet.engine.requests import (
    AnyKind,
    LeaseCheckpointRequest,
    LeaseRevokeRequest,
    Request,
)
from miniet.engine.results import ApplyResult, CompactionResult, DoneResult
from miniet.engine.space import Space
from miniet.engine.state import State
from miniet.engine.statistics import EngineStatistics
from miniet.engine.waiters import Answer
from miniet.errors import InvariantError, RequestError
from miniet.lease import NotPrimaryError
from miniet.raft import (
    ConfChange,
    Entry,
    MemoryStorage,
    Message,
    MessageType,
    RaftConfig,
    RawNode,
    Ready,
    Snapshot,
    SoftState,
    Status,
    decode_conf_change,
)
from miniet.releases import APPLY_LAG_MAX, Release


class Engine:
    """Accepts proposals and reads, returns entries to persist, and applies them.

    Args:
        raft_storage: empty for a new member, else filled from the log store.
        backend: must be open; has the state up to its consistent index.
        rng: for the election timeout and the watch progress interval.
        tokens: the tokens of users; by default etcd's simple tokens.
        timer_clock: replaces `clock` for leases, watch progress and `is_log_held`.
    """

    def __init__(
        self,
        config: EngineConfig,
        clock: Clock,
        raft_storage: MemoryStorage,
        backend: EngineBackend,
        rng: Random,
        compactor: Compactor | None = None,
        tokens: Tokens | None = None,
        timer_clock: Clock | None = None,
    ) -> None:
        self.config = config
        self._clock = clock
        self.backend = backend
        self._raft_storage = raft_storage
        self.compactor = compactor
        timer_clock = self._timer_clock = timer_clock or clock
        state = self._state = State(config, clock, backend, rng, tokens, timer_clock)
        self.lessor = state.lessor
        self.store = state.store
        self.watch = state.watch
        self.alarms = state.alarms
        self.observers: list[RequestObserver] = []
        self.membership = state.membership
        self.versions = state.versions
        self.quota = state.quota
        self.auth = state.auth
        self.access = state.access
        self.authorization = state.authorization
        self._applier = state.applier
        self._consistent_index = state.consistent_index
        self._build_consensus(rng, compactor)
        # The unfinished apply, snapshot installation or maintenance operation, if any.
        self._work: Work[None] | None = None
        self._applying_id: int | None = None
        # Entries up to this index were already in the backend at startup.
        self._replayed_index = 0
        self._applied_index = 0
        # Cached copies of raft's hard state and configuration, for cheap reads.
        self._hard_state, self._conf_state = raft_storage.initial_state()
        self._campaign_pending = False
        self._entry_revisions = EntryRevisions()
        self._holds_wal = self._holds_apply = self._holds_commit = False

    def _build_consensus(self, rng: Random, compactor: Compactor | None) -> None:
        """Create raft and the components that depend on it."""
        config, clock = self.config, self._clock
        state, storage = self._state, self._raft_storage
        own_id, membership = config.member.member_id, state.membership
        raft_config = RaftConfig(
            id=own_id,
            random=rng,
            election_ticks=config.election_ticks,
            pre_vote=config.pre_vote,
            check_quorum=True,
        )
        self._raft = RawNode(raft_config, storage)
        self.peers = Peers(self._raft, membership, own_id)
        self.quorum_checks = QuorumChecks(membership, clock, own_id)
        self._leadership = Leadership(config, clock, self.quorum_checks)
        self.request_ids = RequestIds(own_id, clock.unix_s())
        self._proposals = Proposals(
            self._raft,
            self.request_ids,
            clock,
            lambda: self.identity_to_propose(state.access.server_identity()),
            timeout_s=config.request_timeout_s,
            timeout_error=self._leadership.timeout_error,
            request_bytes_max=config.max_request_bytes,
        )
        self._read_points = ReadPoints(config.request_timeout_s)
        self._leader_checks = LeaderChecks(clock, config.request_timeout_s)
        self._renewals = Renewals(state.lessor, self._proposals)
        self._queued_revokes = QueuedRevokes(storage)
        self._lease_expiry = LeaseExpiry(state.lessor, self._proposals)
        self._publication = Publication(
            config.member, membership, state.versions, self._proposals
        )
        self._space = Space(
            state.quota, state.backend, state.alarms, self._proposals, own_id
        )
        self._snapshots = LogSnapshots(
            config, storage, membership, self.peers, self._timer_clock
        )
        self._compactions = Compactions(
            state.store,
            state.backend,
            self._proposals,
            compactor,
            batch_limit=config.compaction_batch_limit,
        )

    # ---- start and stop

    def bootstrap(self) -> None:
        """Create the initial log of a new cluster, which is equal on all members."""
        members = self.config.founders or (self.config.member.founder(),)
        in_order = sorted(members, key=lambda member: member.member_id)
        self._raft.bootstrap([(each.member_id, each.to_json()) for each in in_order])

    def follow(self, release: Release) -> None:
        """Apply further entries as `release` does, instead of `config.release`."""
        self._state.follow(release)

    @property
    def rules(self) -> Release:
        """The release whose rules decide the outcome of an entry."""
        return self._applier.release

    def restore(self) -> None:
        """Load the state from the backend; call this once, before anything else.

        Raises:
            DataError: the backend has data that cannot be read, or does not fit the
                log.
        """
        self._state.restore()
        self.membership.promote(self._conf_state.voters)
        self._replayed_index = self._consistent_index.value
        self._entry_revisions.forget(self._replayed_index)
        self._applied_index = self._snapshots.disk_index
        self._consistent_index.check_log(
            self._applied_index, self._raft_storage.last_index()
        )
        # Mark all entries that the backend already contains as committed, so that the
        # first `Ready` advances the applied index past them. Otherwise this member
        # could send a snapshot whose database is ahead of the snapshot's index, and the
        # receiver would apply some entries twice.
        self._raft.restore_commit(self._replayed_index)

    def campaign_soon(self) -> None:
        """Start an election as soon as the entries in the log are applied.

        This takes effect only on a cluster's sole voter, which has no leader to wait
        for.
        """
        self._campaign_pending = True

    def advance_election(self) -> None:
        """If no leader is known, skip all but two ticks of the election timeout."""
        for _ in range(0 if self.leader_id else self.config.election_ticks - 2):
            self._raft.tick()

    def stop(self) -> None:
        """Fail all waiting requests, and reject new ones."""
        self._proposals.stop()
        self._read_points.stop()
        self._leader_checks.stop()
        self._renewals.stop()
        self._compactions.stop()

    def free(self) -> None:
        """Drop the raft log, the keyIndex and the leases of a stopped engine.

        The components refer to each other, so they would otherwise stay in memory until
        a full garbage collection.
        """
        self._raft_storage.clear()
        self.store.clear()
        self.lessor.reset()

    # ---- state

    @property
    def is_leader(self) -> bool:
        """Whether this member is the leader."""
        return self._leadership.is_leader

    @property
    def is_learner(self) -> bool:
        """Whether this member is a learner, which does not vote."""
        own = self.membership.get(self.config.member.member_id)
        return own is not None and own.is_learner

    @property
    def has_peers(self) -> bool:
        """Whether the cluster has other members, or is being created with them."""
        return len(self.membership.members or self.config.founders) > 1

    @property
    def is_serving(self) -> bool:
        """Whether the member has replayed its log and published its name."""
        return self._publication.is_done and (
            self.lessor.is_primary or not self._leadership.is_leader
        )

    @property
    def is_applying(self) -> bool:
        """Whether an apply, snapshot installation or exclusive operation is running.

        The backend may then contain part of an entry.
        """
        return self._work is not None

    @property
    def is_expiring_leases(self) -> bool:
        """Whether expired leases are still waiting to be revoked."""
        return self._lease_expiry.is_busy

    @property
    def applied_index(self) -> int:
        """Index of the last applied entry."""
        return self._applied_index

    @property
    def raft_storage(self) -> MemoryStorage:
        """The raft log in memory."""
        return self._raft_storage

    @property
    def term(self) -> int:
        """The current term."""
        return self._hard_state.term

    @property
    def leader_id(self) -> int:
        """Id of the leader, 0 if unknown."""
        return self._leadership.leader_id

    @property
    def latest_leader_id(self) -> int:
        """Like `leader_id`, but up to date even while a WAL write is in progress."""
        return self._raft.leader_id

    @property
    def serves_leases(self) -> bool:
        """Whether the lessor is primary and this member is still raft's leader."""
        own_id = self.config.member.member_id
        return self.lessor.is_primary and self.latest_leader_id == own_id

    @property
    def committed_index(self) -> int:
        """Index of the last entry known to be committed."""
        return self._hard_state.commit

    # ---- requests

    def check_quota(self, cost_bytes: int) -> None:
        """Reject a write that would exceed the quota; call this before other checks.

        Raises:
            NoSpaceError: the write does not fit. The NOSPACE alarm is proposed, unless
                it is already active.
        """
        self._space.check(cost_bytes)

    def check_fully(
        self, kind: AnyKind, body: bytes, request: Request, identity: Identity | None
    ) -> None:
        """Reject a request that an alarm or a missing permission forbids now.

        The error is the one that `propose` would return if no check were skipped.
        """
        try:
            self._applier.check_fully(request, identity)
        except RequestError:
            self._proposals.check_size(kind, body, identity)
            raise

    def identity_to_propose(self, identity: Identity | None) -> Identity | None:
        """Return the identity for the entry of a request that passed `check_fully`."""
        return self._applier.identity_to_propose(identity)

    def may_skip_checks(self, request: Request) -> bool:
        """Return whether `rules` might apply a request that fails `check_fully`."""
        return self._applier.may_skip_checks(request)

    def propose(
        self,
        kind: AnyKind,
        body: bytes,
        answer: Answer,
        request: Request | None = None,
        identity: Identity | None = None,
    ) -> None:
        """Propose a request; `answer` is called once, with the result.

        Args:
            body: the encoded request message of the API; the caller has validated it.
            request: the decoded `body`, if the caller has it; saves decoding it again.
            identity: the user who made the request; None while authentication is off.
        """
        lag = self.committed_index - self._applied_index
        if lag > APPLY_LAG_MAX:
            self._proposals.refuse(TooManyRequestsError(lag, APPLY_LAG_MAX), answer)
        else:
            self._proposals.propose(kind, body, answer, request, identity)

    def propose_conf_change(self, change: ConfChange, answer: Answer) -> None:
        """Propose a membership change, whose ID must come from `request_ids`."""
        self._proposals.propose_conf_change(change, answer)

    def read(self, answer: ReadAnswer) -> None:
        """Call `answer(None)` once a linearizable read may be served."""
        self._read_points.add(answer)

    def renew(self, lease_id: int, answer: RenewAnswer) -> None:
        """Renew a lease; `answer` gets its TTL in seconds, or 0 if it does not exist.

        If the lease has expired, `answer` is called only after its keys are deleted.
        """
        self._renewals.renew(lease_id, answer)

    def confirm_leadership(self, answer: ReadAnswer) -> None:
        """Call `answer(None)` when a quorum has confirmed this member as its leader.

        By then, `committed_index` covers every entry that was committed anywhere before
        this call. If `serves_leases` is false, `answer` gets `NotPrimaryError`.
        """
        if not self.serves_leases:
            answer(NotPrimaryError())
        elif self._conf_state.voters == (self.config.member.member_id,):
            answer(None)
        else:
            self._leader_checks.add(answer)

    def is_revoke_queued(self, lease_id: int) -> bool:
        """Return whether a lease's revocation is committed, but not yet applied."""
        applied, committed = self._applied_index, self.committed_index
        return self._queued_revokes.has(lease_id, applied, committed)

    # ---- the driver's loop

    def ready(self) -> Ready | None:
        """Return raft's pending work, or None; see the module's docstring."""
        if self._lease_expiry.is_due:
            leads = self._raft.leader_id == self.config.member.member_id
            self._lease_expiry.propose(leads=leads)
        self._proposals.hand_over()
        # Without a leader, raft would drop the read request.
        while self._read_points.is_asking_due and self._leadership.leader_id:
            context = self.request_ids.next().to_bytes(8, "big")
            self._raft.read_index(self._read_points.ask(context))
        if self._leader_checks.is_asking_due:
            context = self.request_ids.next().to_bytes(8, "big")
            self._leader_checks.ask(context)
            self._raft.read_index(context)
        if self._holds_wal and self._raft.unstable_entries:
            return None
        if self._holds_apply:
            self._raft.pause_apply()
        if not self._raft.has_ready():
            if not self._campaign_pending or self._work is not None:
                return None
            self._campaign_pending = False
            if len(self._conf_state.voters) > 1:
                return None
            self._raft.campaign()
        ready = self._raft.ready()
        if ready.hard_state is not None:
            self._hard_state = ready.hard_state
        if ready.soft_state is not None:
            self._lead(ready.soft_state)
        for read_state in ready.read_states:
            self._read_points.confirm(read_state)
            self._leader_checks.confirm(read_state.context)
        if ready.messages:
            ready.messages = self.peers.sort_out(ready.messages)
        return ready

    def begin_install(self, snapshot: Snapshot) -> None:
        """Start to load a snapshot, whose database has replaced the backend's file.

        Call this before `begin_apply` if a Ready has a snapshot. The store `is_loading`
        until the last step. Requests whose entries the snapshot replaces time out.

        Raises:
            DataError: the database cannot be read.
        """
        self._raft_storage.apply_snapshot(snapshot)
        loading = self._state.replaced()
        self._lease_expiry.reset()
        self._renewals.reset()
        # The received database's consistent index may differ from the snapshot's index.
        # It may be lower, because etcd 3.4 does not advance it for membership changes.
        # It may be higher if an etcd sends the database soon after its restart.
        index = max(self._consistent_index.value, snapshot.index)
        self._consistent_index.value = self._replayed_index = index
        self._entry_revisions.forget(index)
        self._applied_index = snapshot.index
        self._snapshots.set_disk_index(snapshot.index)
        self._conf_state = snapshot.conf_state
        self.membership.promote(self._conf_state.voters)
        self._publication.replaced()
        self.begin_exclusive(loading)

    def apply(self, ready: Ready) -> None:
        """Apply the committed entries, and complete their requests and waiting reads.

        After an exception, restart the member: it cannot commit anything more.
        """
        self.begin_apply(ready)
        self.finish_apply()

    def begin_apply(self, ready: Ready) -> None:
        """Run the first step of `apply`, which is usually the only one."""
        if ready.committed_entries:
            self._snapshots.count_applied(ready.committed_entries)
            self.begin_exclusive(self._apply_steps(ready.committed_entries))
        else:
            self._read_points.release(self._applied_index)
            self.step_commit()

    def begin_exclusive(self, steps: Steps[None]) -> None:
        """Start an operation that pauses the applying of entries until it ends.

        Nothing else may change the state meanwhile. This runs the first of `steps`;
        `step_apply` runs the others.
        """
        if self._work is not None:
            raise InvariantError(
                "cannot start an exclusive operation while another one is running"
            )
        self._work = Work(steps)
        self._raft.pause_apply()
        self.step_apply()

    def step_apply(self) -> None:
        """Run the next step; call this only while the engine `is_applying`."""
        assert self._work is not None
        self._consistent_index.is_between_steps = False
        try:
            is_done = self._work.step()
        except BaseException:
            self.abort_apply()
            raise
        self._consistent_index.is_between_steps = not is_done
        if is_done:
            self._work = None
            if self._raft.resume_apply():
                self._compact_log()
        self._read_points.release(self._applied_index)
        self.step_commit()

    def finish_apply(self) -> None:
        """Run the apply, snapshot installation or exclusive operation to its end."""
        while self._work is not None:
            self.step_apply()

    def abort_apply(self) -> None:
        """Abandon unfinished work, if any; nothing can be committed after that."""
        work, self._work = self._work, None
        if work is not None:
            self._consistent_index.forbid_commits()
            work.close()

    def persisted(self, ready: Ready) -> None:
        """Record that the WAL has written the entries and hard state of `ready`."""
        self._raft_storage.append(ready.entries)
        self._raft.advance()
        if self._work is None:
            self._compact_log()

    def _compact_log(self) -> None:
        if self._snapshots.is_due_in_memory(self._applied_index):
            snapshot = self._snapshots.take(self._applied_index, self._conf_state)
            self._snapshots.compact(snapshot)
        self._snapshots.enforce_limit()

    def _lead(self, state: SoftState) -> None:
        led = self._leadership.is_leader
        if self._leadership.update(state):
            self._read_points.leader_changed()
        if led and not self._leadership.is_leader:
            self.lessor.demote()
            self._leader_checks.demoted()
            self._renewals.demoted()
            self._proposals.demoted()
        if state.lead and not self._leadership.is_leader:
            self._publication.step()

    def _apply_steps(self, entries: list[Entry]) -> Steps[None]:
        for entry in entries:
            is_new = entry.index > self._replayed_index
            revision = self.store.current_revision
            if entry.type == CONF_CHANGE:
                self._apply_conf_change(decode_conf_change(entry.data), is_new)
            elif not entry.data:
                yield from self._begin_term_steps(entry.term)
            elif is_new:
                # Yield the cost of the work so far, so that the caller can decide when
                # to pause. It includes the watch events of the previous entry.
                yield 1 + self.watch.take_cost()
                yield from self._apply_request(entry)
            self._applied_index = entry.index
            if is_new:
                self._consistent_index.value = entry.index
                self._consistent_index.term = entry.term
                self._consistent_index.conf_state = self._conf_state
                if self.store.current_revision == revision:
                    self._entry_revisions.skip(entry.index)

    def _begin_term_steps(self, term: int) -> Steps[None]:
        """Start to serve when the empty entry that begins a leader's term is applied.

        All entries from earlier terms are applied then. Later empty entries are
        ignored: raft writes them in place of rejected membership changes.
        """
        yield from self.lessor.stop_timers_steps()
        if not self.is_leader or term != self.term or self.lessor.is_primary:
            return
        yield from self.lessor.promote_steps(self.config.election_timeout_s)
        if not self.is_leader or term != self.term:
            return
        if not self.has_peers:
            self.versions.hear(())
        self._publication.lead()
        if not self.has_peers:
            self.step_versions(())

    def _apply_request(self, entry: Entry) -> Steps[None]:
        request_id, request, identity = self._proposals.decode(entry)
        outcome: ApplyResult | RequestError
        self._applying_id = request_id
        for observer in self.observers:
            observer.on_apply(request)
        try:
            outcome = yield from self._applier.apply_steps(request, identity)
        except RequestError as error:
            if self.store.is_poisoned:
                raise InvariantError(
                    "a request was rejected after it had already changed the store"
                ) from error
            outcome = error
        self._applying_id = None
        if isinstance(outcome, NoSpaceError):
            self._space.answer(request_id, outcome)
        elif isinstance(outcome, CompactionResult) and outcome.is_physical:
            self._compactions.answer_when_done(request_id, outcome)
        else:
            self._proposals.resolve(request_id, outcome)
        if isinstance(request, LeaseRevokeRequest):
            self._renewals.revoked(request.lease_id)

    def _apply_conf_change(self, change: ConfChange, is_new: bool) -> None:
        membership, learners_max = self.membership, self.config.learners_max
        if not is_new:
            told = replayed_change(change, membership)
            self._conf_state = self._raft.apply_conf_change(told)
            membership.promote(self._conf_state.voters)
            return
        error = conf_change_error(change, membership, learners_max)
        told = change if error is None else refused_change(change, membership)
        self._conf_state = self._raft.apply_conf_change(told)
        if error is None:
            membership.apply(change)
        self._proposals.resolve(change.id, error or DoneResult())

    # ---- regular work; the driver calls each of these at its own interval

    def tick(self) -> None:
        """Advance raft's clock by one heartbeat interval, and time out requests."""
        self._raft.tick()
        self._proposals.expire(self._applying_id)
        now_s = self._clock.monotonic_s()
        self._read_points.tick(now_s)
        self._leader_checks.tick(now_s)
        # Check for lost leadership here too, because a hung disk delays the Ready that
        # would report it.
        if not self.serves_leases:
            self._leader_checks.demoted()
            self._renewals.demoted()

    def step_leases(self) -> None:
        """As leader, find expired leases, propose checkpoints; call every 500 ms."""
        finish(self.lease_steps())

    def lease_steps(self) -> Steps[None]:
        """Do the work of `step_leases`, pausing so that other work can run."""
        yield from self._lease_expiry.collect_steps()
        checkpoints = self.lessor.take_checkpoints()
        if checkpoints:
            self._proposals.propose_own(LeaseCheckpointRequest(checkpoints))

    def step_compaction(self) -> bool:
        """Run one step of a compaction; return True if there is more to do."""
        return self._compactions.step()

    def step_auto_compaction(self) -> None:
        """Propose an auto-compaction if one is due, and continue any downgrade."""
        self._compactions.step_automatic(is_leader=self.is_leader)
        if self.is_leader and not self.has_peers and self.versions.downgrade_target:
            self.step_versions(())

    def step_publication(self) -> None:
        """Publish this member's name again, if that failed; call this every second."""
        self._publication.step()

    def step_versions(self, others: Collection[str]) -> None:
        """Propose a cluster version that all members support; see `Publication`."""
        self._publication.step_versions(others)

    def step_commit(self) -> None:
        """Commit the backend if a commit is due."""
        if self._work is None and not self._holds_commit:
            self.backend.step_commit(self._clock.monotonic_s())

    # ---- raft snapshots

    @property
    def is_snapshot_due(self) -> bool:
        """Whether enough entries or bytes were applied since the last disk snapshot."""
        return self._snapshots.is_due(self._applied_index)

    def make_snapshot(self) -> Snapshot:
        """Return a raft snapshot of the applied state; the driver must save it.

        This commits the backend first, even if the last entries wrote nothing, because
        the backend must never be older than the snapshot.
        """
        snapshot = self._snapshot()
        self._snapshots.set_disk_index(snapshot.index)
        return snapshot

    def _snapshot(self) -> Snapshot:
        self._consistent_index.save()
        self.backend.commit()
        return self._snapshots.take(self._applied_index, self._conf_state)

    def snapshot_saved(self, snapshot: Snapshot) -> None:
        """Drop log entries that are no longer needed after the snapshot is saved."""
        self._snapshots.compact(snapshot)
        self._snapshots.enforce_limit()

    def snapshot_for(self, request: Message) -> Message:
        """Return the `SNAP` message that raft has requested for a follower.

        The message has the current membership, and the caller must send the backend's
        current committed state with it. The log is not truncated past the snapshot
        until `report_snapshot` is called.
        """
        kind, to, sender = MessageType.SNAP, request.to, request.sender
        self._snapshots.begin_sending(to, self._applied_index)
        return Message(kind, to, sender, request.term, snapshot=self._snapshot())

    def report_snapshot(self, member_id: int, *, is_sent: bool) -> None:
        """Report whether a snapshot reached a follower."""
        self._snapshots.end_sending(member_id, is_sent=is_sent)
        self._raft.report_snapshot(member_id, is_sent=is_sent)

    # ---- inspection

    @property
    def unstable_entries(self) -> list[Entry]:
        """The entries that are not yet in the WAL; do not change the list."""
        return self._raft.unstable_entries

    @property
    def log_snapshots(self) -> LogSnapshots:
        """The raft log's truncation rules and counters; do not modify them."""
        return self._snapshots

    @property
    def is_log_held(self) -> bool:
        """Whether a snapshot send keeps the raft log from being truncated."""
        return self._snapshots.is_held()

    def raft_status(self) -> Status:
        """Return raft's role and term and, on a leader, each member's progress."""
        return self._raft.status()

    def revision_of(self, index: int) -> int | None:
        """Return the revision that an applied entry created, or None.

        None means that the entry created no revision, or that it is no longer known.
        """
        return self._entry_revisions.revision_of(
            index, self._applied_index, self.store.current_revision
        )

    def hand_over_proposals(self) -> None:
        """Append pending proposals to the unstable log without waiting for `ready`."""
        self._proposals.hand_over()

    @property
    def holds_entries(self) -> bool:
        """Whether `hold` has paused WAL writes or the applying of entries."""
        return self._holds_wal or self._holds_apply

    def hold(self, *, wal: bool, apply: bool, commit: bool) -> None:
        """Pause the selected stages of the write path, and resume the others.

        Args:
            wal: do not write entries to the WAL.
            apply: do not apply committed entries.
            commit: skip the backend's periodic commits.
        """
        if self._holds_apply and not apply and self._work is None:
            self._raft.resume_apply()
        self._holds_wal, self._holds_apply, self._holds_commit = wal, apply, commit

    # ---- memory-only servers

    def reset(self) -> None:
        """Delete all data but the membership, leaving an empty store at revision 1.

        There must be no WAL on disk, because the next startup would restore the data
        from it. There must also be no open watch streams, because revision numbers
        start over and the watchers would miss the new events.
        """
        is_primary = self.lessor.is_primary
        self._state.reset()
        self._consistent_index.value = self._applied_index
        self._entry_revisions.forget(self._applied_index)
        self._lease_expiry.reset()
        self._renewals.reset()
        if is_primary:
            self.lessor.promote(0)
        if self.compactor is not None:
            self.compactor.reset()
        self.truncate_log()

    def truncate_log(self) -> None:
        """Drop all applied entries; use this only without a log on disk."""
        if self._applied_index > self._snapshots.disk_index:
            self.make_snapshot()
            self.drop_applied()

    def drop_applied(self) -> None:
        """Drop applied entries from memory, so that followers get a snapshot."""
        if self._applied_index >= self._raft_storage.first_index():
            self._snapshot()
            self._snapshots.truncate(self._applied_index)

    def statistics(self) -> EngineStatistics:
        """Return the current counts of all components."""
        return EngineStatistics(
            raft=self._raft.statistics(),
            store=self.store.statistics(),
            lease=self.lessor.statistics(),
            watch=self.watch.statistics(),
            snapshot_index=self._snapshots.disk_index,
            proposals_pending=self._proposals.pending_count,
            proposals_failed_total=self._proposals.failed_total,
            leader_changes_total=self._leadership.changes_total,
            slow_applies_total=self._applier.slow_applies_total,
            quota_bytes=self.quota.quota_bytes,
        )
