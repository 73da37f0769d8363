"""`Driver`: runs the engine's raft loop and its periodic tasks.

A *turn* is one iteration of the raft loop. It handles all requests since the last turn,
so their proposals share one WAL write and one fsync. The fsync runs on a thread while
the event loop applies entries that were committed earlier. For a single request on a
fast disk, the event loop does the fsync itself.

Long work runs in steps (see `miniet.common.steps`). Steps that change the state
alternate with turns; long reads share the remaining time through a `Pacer`. Compaction,
lease expiry and watch delivery still run under any write load, and the raft loop waits
only for its own disk; `tests/simulation/liveness` checks this.
"""

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from miniet.auth import Identity
from miniet.clock import monotonic, time
from miniet.common.steps import Steps, Work, checkpoint
from miniet.common.terminal import get_logger
from miniet.engine import Engine
from miniet.engine.errors import StoppedError
from miniet.engine.requests import AnyKind, Request
from miniet.errors import DataError, RequestError
from miniet.mvcc import KvHash, ReadTxn
from miniet.raft import Ready, Snapshot
from miniet.server.errors import RemovedError
from miniet.server.member.log_store import LogStore
from miniet.server.member.ports import Link
from miniet.server.member.watch_turns import WatchTurns
from miniet.server.rpc.pacer import Pacer, pause
from miniet.server.rpc.recorders import Durations

logger = get_logger(__name__)


_LEASE_PERIOD_S: Final = 0.5
_WATCH_PERIOD_S: Final = 0.1
_SLOW_PERIOD_S: Final = 1.0
_PURGE_PERIOD_S: Final = 30.0
_APPLIED_POLL_S: Final = 0.002

# An iteration of the raft loop costs as much as several puts, mostly for the fsync and
# its thread. So when several clients are waiting, the raft loop batches their requests:
# it waits until the event loop has run this many times without a new request, but at
# most `_GATHER_S_MAX` seconds.
_GATHER_QUIET_ROUNDS: Final = 10
# Not Final, because a test changes the value and compiled code copies constants.
_GATHER_S_MAX = 0.01
# A request this large is not delayed for batching; it is written while the next request
# arrives.
_LARGE_BYTES: Final = 64 * 1024

# After a disconnect, many watchers resume within a short time. If more than this many
# watchers are unsynced, wait briefly for further ones, so that all of them catch up in
# one pass over the history.
_BURST_WATCHERS_MIN: Final = 8
_BURST_POLL_S: Final = 0.002
_BURST_S_MAX: Final = 0.25

# If syncs are faster than this, a single request syncs on the event loop: handing the
# work to a thread and back would take longer, and no other request waits.
_SYNC_HERE_S_MAX: Final = 0.001

# A removed member keeps running this long, to respond to pending requests.
_REMOVAL_GRACE_S: Final = 1.0


class Driver:
    """Runs the engine of one member.

    Args:
        tick_s: heartbeat interval.
        compaction_pause_s: pause between two batches of a compaction.
        on_failure: called once if the raft loop fails after `wait_serving` has
            returned. The member cannot continue.
    """

    def __init__(
        self,
        engine: Engine,
        log: LogStore,
        durations: Durations,
        *,
        tick_s: float,
        commit_interval_s: float,
        compaction_pause_s: float,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self.engine = engine
        self._log = log
        self._durations = durations
        self._tick_s = tick_s
        self._commit_interval_s = commit_interval_s
        self._compaction_pause_s = compaction_pause_s
        self._on_failure = on_failure
        self.link: Link | None = None
        """The connection to the other members; None in a single-member cluster."""
        self._work = asyncio.Event()
        self._compaction = asyncio.Event()
        # How many pauses between compaction batches have begun, and how many have
        # ended.
        self._pauses_begun = self._pauses_ended = 0
        self._unsynced = asyncio.Event()
        self.may_catch_up = asyncio.Event()
        """Lets tests stop unsynced watchers from catching up, by clearing this event.
        Outside tests, it is always set."""
        self.may_catch_up.set()
        self._idle = asyncio.Event()  # set when the engine stops applying
        self._pacer = Pacer()
        self.watch_turns = WatchTurns()
        self._apply_steps_total = 0
        self._exclusive: list[tuple[Steps[None], asyncio.Future[None]]] = []
        self._is_stopped = False
        self._watch_pass_due = False
        # Proposal counts, used to decide whether to batch requests: all proposals so
        # far, those still pending, and those completed in this event loop iteration. A
        # completed proposal stays in the pending count until the iteration ends.
        self._proposed_total = self._unanswered_count = self._settled_count = 0
        # The value of `_proposed_total` when the last raft loop iteration began.
        self._gathered_total = 0
        # Whether a request of `_LARGE_BYTES` or more has arrived since the last raft
        # loop iteration began.
        self._has_large = False
        # One thread, so that writes of the log stay in order.
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="miniet-log")
        self._tasks: list[asyncio.Task[None]] = []
        self._has_ended = False
        self.failed = False
        """Whether a fatal error occurred. If so, the backend must not commit."""
        self.was_removed = False
        """Whether the member was removed from the cluster, and will stop soon."""

    # ---- start and stop

    def start(self) -> None:
        """Start the raft loop and the periodic work on the running event loop."""
        self._loop = asyncio.get_running_loop()
        self._serving = self._loop.create_future()
        # Start the thread now: `stop` needs it, and Python cannot start threads during
        # interpreter shutdown.
        self._executor.submit(int)
        self._spawn(self._turns())
        self._spawn(self._every(self._tick_s, self._tick))
        self._spawn(self._every(self._commit_interval_s, self._commit))
        self._spawn(self._expire_leases())
        self._spawn(self._every(_WATCH_PERIOD_S, self._watch_pass))
        self._spawn(self._every(_SLOW_PERIOD_S, self._slow_steps))
        self._spawn(self._every(_PURGE_PERIOD_S, self._log.purge))
        self._spawn(self._compact())
        self._spawn(self._catch_up())
        self._work.set()

    async def wait_serving(self) -> None:
        """Wait until the member has published its name and can serve clients.

        If the raft loop fails first, raise its error.
        """
        await self._serving

    async def stop(self) -> None:
        """Stop the raft loop, fail all pending requests, and sync the WAL."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._finish_apply()
        self._refuse_requests()
        try:
            if not self.failed:
                await self._loop.run_in_executor(self._executor, self._log.flush, True)
        finally:
            self._executor.shutdown()

    def _finish_apply(self) -> None:
        """Complete a partly applied entry, so that the backend can be committed."""
        try:
            if self.failed:
                self.engine.abort_apply()
            self.engine.finish_apply()
        except Exception as error:
            self.fail(error)

    def _refuse_requests(self) -> None:
        self.engine.stop()
        self._is_stopped = True
        self._idle.set()
        while self._exclusive:
            settle(self._exclusive.pop()[1], StoppedError())

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        task.add_done_callback(self._task_done)
        self._tasks.append(task)

    def _task_done(self, task: asyncio.Task[None]) -> None:
        if task.cancelled() or self.failed:
            return
        error = task.exception()
        if error is not None and not isinstance(error, StoppedError):
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        """Stop the member after a fatal error; do nothing if it has already failed."""
        if self.failed:
            return
        self.failed = True
        # For damaged data, the message says what to do; a traceback would hide it.
        is_bug = not isinstance(error, DataError)
        logger.critical(
            "stopping after a fatal error error=%s",
            error,
            exc_info=error if is_bug else None,
        )
        self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if self._has_ended:  # a removed member may fail during its grace period
            return
        self._has_ended = True
        self._refuse_requests()
        if self._serving.done():
            self._on_failure(error)
        else:
            self._serving.set_exception(error)

    def removed(self) -> None:
        """Stop the member: it was removed from the cluster."""
        if not self.was_removed:
            self.was_removed = True
            logger.warning("the member has been permanently removed from the cluster")
            logger.warning("data-dir used by this member must be removed")
            self._loop.call_later(_REMOVAL_GRACE_S, self._fail, RemovedError())

    # ---- requests

    def propose(
        self,
        kind: AnyKind,
        body: bytes,
        request: Request | None = None,
        identity: Identity | None = None,
    ) -> asyncio.Future[Any]:
        """Put a request into the log; see `Engine.propose`.

        Returns:
            A future that gets the result, or the `RequestError` if it is refused.
        """
        future = self._loop.create_future()
        self._proposed_total += 1
        self._unanswered_count += 1
        if len(body) >= _LARGE_BYTES:
            self._has_large = True
        answer = partial(self._settle_proposal, future)
        self.engine.propose(kind, body, answer, request, identity)
        self._work.set()
        return future

    def _settle_proposal(self, future: asyncio.Future[Any], outcome: object) -> None:
        if not self._settled_count:
            # Count this request as pending until the next event loop iteration, because
            # its client may send another request as soon as it has the response.
            self._loop.call_soon(self._count_answered)
        self._settled_count += 1
        settle(future, outcome)

    def _count_answered(self) -> None:
        self._unanswered_count -= self._settled_count
        self._settled_count = 0

    def read_point(self) -> asyncio.Future[None]:
        """Return a future that is done when all acknowledged writes are applied."""
        return self.call(self.engine.read)

    def call(
        self, request: Callable[[Callable[[Any], None]], None]
    ) -> asyncio.Future[Any]:
        """Call a callback-based engine method, and return its result as a future."""
        future = self._loop.create_future()
        request(partial(settle, future))
        self._work.set()
        return future

    def check_running(self) -> None:
        """Raise `StoppedError` if the member has stopped or failed."""
        if self._is_stopped:
            raise StoppedError

    def wake(self) -> None:
        """Wake the raft loop, because the engine has new work."""
        self._work.set()

    # ---- long work

    async def read[T](
        self, begin: Callable[[ReadTxn], Steps[T]], pacer: Pacer | None = None
    ) -> T:
        """Run a read in steps, at the current revision; a short read never waits.

        Args:
            begin: returns the steps. It is called again if a leader's snapshot replaces
                the store meanwhile.
            pacer: by default, the one that all long requests share.
        """
        store = self.engine.store
        while True:
            if store.is_loading:
                await self.wait_idle()
            with store.pin() as view:
                work = Work(begin(view))
                while not view.is_stale:
                    if work.step():
                        return work.result
                    await self._wait_turn(pacer)

    async def run[T](self, steps: Steps[T]) -> T:
        """Run `steps`, yielding to the event loop in between; return the result.

        The steps must not change state, and must not depend on a fixed store revision.
        """
        work = Work(steps)
        while True:
            if self.engine.store.is_loading:
                await self.wait_idle()
            if work.step():
                return work.result
            await self._wait_turn()

    async def _wait_turn(self, pacer: Pacer | None = None) -> None:
        await (pacer or self._pacer).wait_turn()
        if self._is_stopped:
            raise StoppedError

    async def run_exclusive(self, steps: Steps[None]) -> None:
        """Run maintenance in steps while no entries are applied; reads continue."""
        if self._is_stopped:
            raise StoppedError
        done: asyncio.Future[None] = self._loop.create_future()
        self._exclusive.append((steps, done))
        self._work.set()
        await done

    async def wait_idle(self) -> None:
        """Wait until no entry is partly applied.

        That remains true until the caller's next `await`.
        """
        while self.engine.is_applying:
            if self._is_stopped:
                raise StoppedError
            self._idle.clear()
            await self._idle.wait()

    async def wait_applied(self) -> None:
        """Wait until the entries committed so far are applied.

        On return, no entry is partly applied, as after `wait_idle`. The wait is needed
        because a faster follower may acknowledge later entries to its clients while
        this member is still applying a slow one.
        """
        index = self.engine.committed_index
        await self.wait_idle()
        while self.engine.applied_index < index:
            if self._is_stopped:
                raise StoppedError
            await sleep(_APPLIED_POLL_S)
            await self.wait_idle()

    async def wait_caught_up(self) -> None:
        """Wait until all entries that raft has committed are applied.

        Return early if `Engine.hold` has paused WAL writes or the applying of entries.
        """
        index = self.engine.raft_status().hard_state.commit
        while self.engine.applied_index < index and not self.engine.holds_entries:
            self.check_running()
            await sleep(_APPLIED_POLL_S)

    async def wait_compaction_batch(self) -> None:
        """Wait until the pending compactions finish or reach their next pause.

        A defragmentation or a backup calls this to wait as it would in etcd, which
        locks its backend for a whole compaction batch. The wait does not include the
        pause between two batches, or compactions that are accepted after this call.
        """
        store = self.engine.store
        revision, pauses = store.compact_revision, self._pauses_ended
        while (
            store.compaction_pending
            and store.finished_compact_revision < revision
            and self._pauses_begun == pauses
        ):
            self.check_running()
            await sleep(_APPLIED_POLL_S)

    async def hash_kv(self, revision: int) -> KvHash:
        """Hash the history up to a revision; 0: the current revision.

        Raises:
            CompactedError, FutureRevisionError: see `Store.hash_by_revision`.
        """
        begun_s = monotonic()
        found = await self.read(lambda _: self.engine.store.hash_steps(revision))
        self._durations.hash_kv_s.observe(monotonic() - begun_s)
        return found

    def kick_watchers(self) -> None:
        """Resume delivery to slow watchers, whose streams may have room again.

        A victim (a watcher blocked by a full stream) can continue only after its stream
        was read, so there is no need to retry every 10 ms as etcd does.
        """
        watch = self.engine.watch
        if watch.can_resume_victims:
            watch.step_victims()
        if watch.has_unsynced:
            self._unsynced.set()
        if not self._watch_pass_due and watch.has_backlog:
            self._watch_pass_due = True
            self._loop.call_soon(self._watch_pass)

    # ---- turns

    async def _turns(self) -> None:
        # Alternate between maintenance (`run_exclusive`) and applying committed
        # entries, so that neither starves.
        entries_are_next = False
        while True:
            await self._work.wait()
            self._work.clear()
            while True:
                await self._gather()
                if not self.engine.is_applying:
                    if self._exclusive and not entries_are_next:
                        self.engine.begin_exclusive(_reporting(*self._exclusive.pop(0)))
                    entries_are_next = self.engine.is_applying
                if (ready := self.engine.ready()) is not None:
                    await self._turn(ready)
                elif not (self.engine.is_applying or self._exclusive):
                    break
                if self.engine.is_applying and not await self._step_apply():
                    continue
                if not self._serving.done() and self.engine.is_serving:
                    self._serving.set_result(None)
                self._wake_compaction()
                if self.engine.is_snapshot_due:
                    await self._snapshot()
            self._wake_compaction()

    def _wake_compaction(self) -> None:
        """Wake the compaction task if it has work.

        Call this after every turn, because under load the raft loop is never idle.
        """
        if self.engine.store.compaction_pending:
            self._compaction.set()

    async def _step_apply(self) -> bool:
        """Yield to other tasks, then apply one step; return True if none remain."""
        await pause()
        # Writes may wait for the watch streams. Loading the store must not, because the
        # streams are themselves waiting for the load.
        if not self.engine.store.is_loading and self.watch_turns.defers_write():
            return False
        self._apply_steps_total += 1
        self.engine.step_apply()
        self.kick_watchers()
        if self.engine.is_applying:
            return False
        if self.link is not None:
            self.link.end_turn()
        # Let the callers of `wait_idle` run before another multi-step apply can begin.
        self._idle.set()
        await sleep(0)
        return True

    async def _gather(self) -> None:
        """Delay the next turn briefly to batch requests, if several clients wait.

        A turn is one iteration of the raft loop. There is no delay if nothing was
        proposed since the last turn. The clients are then waiting for responses, which
        the next turn may produce.
        """
        seen = self._proposed_total
        is_alone = self._unanswered_count < 2 or seen == self._gathered_total
        if not is_alone and not self._has_large:
            until_s = self._loop.time() + _GATHER_S_MAX
            quiet_rounds = 0
            while quiet_rounds < _GATHER_QUIET_ROUNDS and self._loop.time() < until_s:
                await sleep(0)
                quiet_rounds = quiet_rounds + 1 if self._proposed_total == seen else 0
                seen = self._proposed_total
        self._has_large = False
        self._gathered_total = seen

    async def _turn(self, ready: Ready) -> None:
        engine, link = self.engine, self.link
        leads = engine.is_leader
        if link is not None and leads:
            # Send first, so that the followers write their WALs in parallel.
            link.send(ready.messages)
        if ready.snapshot is not None:
            await self._install(ready, ready.snapshot)
            engine.begin_apply(ready)
        else:
            await self._write_and_apply(ready)
        if link is not None:
            if not leads:
                # A follower sends only after the WAL write, because its messages
                # acknowledge state that must be durable. Committed membership changes
                # have also been applied at this point, so the follower cannot vote for
                # a removed member.
                link.send(ready.messages)
            engine.persisted(ready)
            link.end_turn()
        else:
            engine.persisted(ready)

    async def _install(self, ready: Ready, snapshot: Snapshot) -> None:
        """Persist a leader's snapshot and the rest of `ready`, then install it."""
        assert self.link is not None
        log, run = self._log, self._loop.run_in_executor
        try:
            await run(self._executor, log.save_snapshot, snapshot)
        except OSError as error:
            raise DataError(
                f"cannot save the leader's snapshot: {error.strerror}",
                remedy="free up space or repair the disk, then restart",
            ) from error
        log.append(ready.hard_state, ready.entries)
        await run(self._executor, log.flush, True)
        await self.link.install(snapshot)

    async def _write_and_apply(self, ready: Ready) -> None:
        engine, log = self.engine, self._log
        log.append(ready.hard_state, ready.entries)
        if ready.entries:
            checkpoint()
        if not (ready.must_sync and log.is_durable):
            # No fsync is needed. If only the commit index changed, the next fsync
            # persists it.
            engine.begin_apply(ready)
        elif (
            self._unanswered_count < 2
            and log.last_sync_s < _SYNC_HERE_S_MAX
            and not _overlaps(ready)
            # A leader with peers never syncs on the event loop, because that would
            # delay its outgoing messages.
            and not (self.link is not None and engine.is_leader)
        ):
            log.flush(True)
            engine.begin_apply(ready)
        else:
            # The thread mostly waits for the disk, and does not hold the GIL meanwhile.
            durable = self._loop.run_in_executor(self._executor, log.flush, True)
            if _overlaps(ready):
                # An entry must be durable before it is applied, so wait for the fsync.
                # This case, in which a `Ready` both writes and applies an entry, occurs
                # only at the first startup.
                await durable
                engine.begin_apply(ready)
            else:
                if self.link is not None and engine.is_leader:
                    # Let the raft messages go out first, because applying blocks the
                    # event loop. Sending takes two loop iterations: one to write the
                    # messages to their streams, and one to transmit them.
                    await sleep(0)
                    await sleep(0)
                engine.begin_apply(ready)
                # Keep applying during the fsync. Otherwise an entry that takes many
                # apply steps would advance by only one step per fsync.
                while engine.is_applying and not durable.done():
                    await self._step_apply()
                await durable

    async def _snapshot(self) -> None:
        begun_s = monotonic()
        snapshot = self.engine.make_snapshot()
        try:
            await self._loop.run_in_executor(
                self._executor, self._log.save_snapshot, snapshot
            )
        except OSError as error:
            # Keep running, although etcd would exit here. The log keeps the entries
            # that the snapshot would have released. The next attempt follows after a
            # full snapshot interval.
            logger.error(
                "cannot save raft snapshot index=%d error=%s", snapshot.index, error
            )
            return
        self._durations.snap_save_s.observe(monotonic() - begun_s)
        self.engine.snapshot_saved(snapshot)
        logger.info("saved raft snapshot index=%d", snapshot.index)

    # ---- periodic work

    async def _every(self, period_s: float, step: Callable[[], None]) -> None:
        while True:
            await sleep(period_s)
            step()

    async def _expire_leases(self) -> None:
        while True:
            await sleep(_LEASE_PERIOD_S)
            await self.run(self.engine.lease_steps())

    def _tick(self) -> None:
        self.engine.tick()
        self._work.set()

    def _commit(self) -> None:
        self.engine.step_commit()

    def _watch_pass(self) -> None:
        self._watch_pass_due = False
        watch = self.engine.watch
        watch.step_backlog()
        self.kick_watchers()
        watch.step_progress()

    async def _catch_up(self) -> None:
        # Use a separate pacer: if other long reads slowed the watchers down, they might
        # never catch up with the writes.
        watch, pacer, due_s = self.engine.watch, Pacer(), 0.0
        while True:
            await self._unsynced.wait()
            self._unsynced.clear()
            await self._delay_new_watchers(due_s)
            await self._wait_for_streams()
            await self._gather_watchers()
            await self.may_catch_up.wait()
            revision = watch.current_revision
            if await self.read(lambda _: watch.unsynced_steps(), pacer):
                self._unsynced.set()
            # If writes ran during this catch-up pass, the pass slowed them down.
            # Protect further writes by delaying the catch-up of new watchers.
            if watch.current_revision != revision:
                due_s = self._loop.time() + _WATCH_PERIOD_S

    async def _delay_new_watchers(self, until_s: float) -> None:
        """Sleep until `until_s` if the oldest unsynced watcher is still new.

        A watcher is new until it advances past its start revision. The delay keeps a
        client that reconnects endlessly from starving writes. In etcd, every new
        unsynced watcher waits for the next periodic sync.
        """
        oldest = next(iter(self.engine.watch.places.unsynced), None)
        if oldest is not None and oldest.min_revision == oldest.start_revision:
            await sleep(until_s - self._loop.time())

    async def _wait_for_streams(self) -> None:
        """Wait until the watch streams catch up on sending, or a write progresses."""
        seen = self._apply_steps_total
        while self.watch_turns.is_behind and seen == self._apply_steps_total:
            await pause()
        await pause()

    async def _gather_watchers(self) -> None:
        """Wait while more watchers become unsynced, so they share a history scan."""
        unsynced = self.engine.watch.places.unsynced
        until_s = self._loop.time() + _BURST_S_MAX
        seen = _BURST_WATCHERS_MIN
        while len(unsynced) > seen and self._loop.time() < until_s:
            seen = len(unsynced)
            await sleep(_BURST_POLL_S)

    def _slow_steps(self) -> None:
        if self.link is not None:
            self.engine.step_publication()
        self.engine.step_auto_compaction()
        self.engine.auth.tokens.expire()
        self._work.set()

    async def _compact(self) -> None:
        while True:
            await self._compaction.wait()
            self._compaction.clear()
            if not self.engine.store.compaction_pending:
                # The event was set for a compaction that has already finished.
                continue
            begun_s = monotonic()
            while await self._compact_batch():
                if self.engine.store.is_compaction_pause_due:
                    self._pauses_begun += 1
                    await sleep(self._compaction_pause_s)
                    self._pauses_ended += 1
                else:
                    await self._wait_turn()
            total_ms = (monotonic() - begun_s) * 1000
            self._durations.compaction_total_ms.observe(total_ms)
            self._durations.compacted_unix_s = time()

    async def _compact_batch(self) -> bool:
        """Run one compaction batch; return True if compaction work remains."""
        store = self.engine.store
        # Let a memory trace record the start of the compaction, before anything is
        # freed.
        checkpoint()
        begun_s, finished = monotonic(), store.finished_compact_revision
        while True:
            await self.wait_idle()
            if store.is_compacting_index:
                # Restart the timer, because etcd's batch duration metric excludes
                # compacting the key index.
                begun_s = monotonic()
            is_more = self.engine.step_compaction()
            has_ended = not is_more or store.finished_compact_revision != finished
            if has_ended or store.is_compaction_pause_due:
                break
            await self._wait_turn()
        batch_ms = (monotonic() - begun_s) * 1000
        self._durations.compaction_batch_ms.observe(batch_ms)
        return is_more


def _reporting(steps: Steps[None], done: asyncio.Future[None]) -> Steps[None]:
    """Run `steps`; pass errors to `done`, so that they do not stop the raft loop."""
    try:
        yield from steps
        settle(done, None)
    except Exception as error:
        if not done.done():
            done.set_exception(error)
    finally:
        settle(done, StoppedError())


def _overlaps(ready: Ready) -> bool:
    """Return whether `ready` has an entry that must be both written and applied."""
    committed, entries = ready.committed_entries, ready.entries
    return bool(committed and entries) and committed[-1].index >= entries[0].index


def settle(future: asyncio.Future[Any], outcome: object) -> None:
    """Set the outcome of a future; do nothing if it is already done or cancelled."""
    if future.done():
        return
    if isinstance(outcome, RequestError):
        # Drop the traceback: its frames refer back to the error, which forms a
        # reference cycle.
        future.set_exception(outcome.with_traceback(None))
    else:
        future.set_result(outcome)
