"""`Compactions`: runs compactions in batches, and proposes automatic compactions."""

from collections import deque

from miniet.engine.compactor import Compactor
from miniet.engine.errors import StoppedError
from miniet.engine.ports import EngineBackend
from miniet.engine.proposals import Proposals
from miniet.engine.requests import CompactionRequest
from miniet.engine.results import ApplyResult, CompactionResult
from miniet.engine.waiters import Answer
from miniet.errors import RequestError
from miniet.mvcc import CompactedError, Store


class Compactions:
    """Runs compactions in batches, and proposes automatic compactions.

    Memory: one entry per client that waits for a physical compaction.
    """

    def __init__(
        self,
        store: Store,
        backend: EngineBackend,
        proposals: Proposals,
        compactor: Compactor | None,
        *,
        batch_limit: int,
    ) -> None:
        self._store = store
        self._backend = backend
        self._proposals = proposals
        self._compactor = compactor
        self._batch_limit = batch_limit
        # (revision, callback, result) of each physical compaction whose client waits
        # for it to finish, oldest first.
        self._waiting: deque[tuple[int, Answer, CompactionResult]] = deque()

    def answer_when_done(self, request_id: int, result: CompactionResult) -> None:
        """Delay the response to a physical compaction until it has finished.

        There is no timeout: as in etcd, only the client's deadline counts.
        """
        answer = self._proposals.take(request_id)
        self._waiting.append((self._store.compact_revision, answer, result))

    def stop(self) -> None:
        """Fail all waiting compaction requests, because the server is stopping."""
        while self._waiting:
            _, answer, _ = self._waiting.popleft()
            answer(StoppedError())

    def step(self) -> bool:
        """Run one step; return True if there is more to do."""
        # Do not commit after each compaction batch, which would block the event loop.
        # The periodic backend commit runs on a thread, and writes these deletions too.
        is_more = self._store.step_compaction(self._batch_limit, commit=False)
        # Respond to each client as soon as its revision is compacted. Waiting until no
        # compaction is left could take forever, because new ones may keep arriving.
        finished, waiting = self._store.finished_compact_revision, self._waiting
        while waiting and (waiting[0][0] <= finished or not is_more):
            self._backend.commit()
            _, answer, result = waiting.popleft()
            answer(result)
        return is_more

    def step_automatic(self, *, is_leader: bool) -> None:
        """Propose a compaction if one is due."""
        compactor = self._compactor
        if compactor is None:
            return
        revision = compactor.step(self._store.current_revision, is_leader=is_leader)
        if revision is None:
            return

        def answer(outcome: ApplyResult | RequestError) -> None:
            if isinstance(outcome, CompactionResult | CompactedError):
                compactor.succeeded(revision)

        self._proposals.propose_own(CompactionRequest(revision), answer)
