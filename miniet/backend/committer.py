"""`Committer`: begins and ends LMDB's write transactions, optionally on a thread."""

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Any, Final

import lmdb

from miniet.backend.mapped_file import begin, commit
from miniet.clock import monotonic

_EARLY_BYTES: Final = 8 << 20
_LARGE_BYTES: Final = 512 << 10
"""A background commit starts without waiting for the timer if the uncommitted writes
average at least this many bytes."""


class Committer:
    """Begins, commits and aborts the write transactions of one backend.

    LMDB's write lock belongs to a thread. So one thread begins and ends every write
    transaction, although another thread may read and write in the transaction.

    Args:
        in_background: whether `start` returns before the commit has ended.
    """

    def __init__(self, *, in_background: bool) -> None:
        self.in_background = in_background
        self._executor: Executor = (
            ThreadPoolExecutor(1, "miniet-backend") if in_background else _Inline()
        )
        # The running commit: its duration in seconds, and the next transaction.
        self._running: Future[tuple[float, lmdb.Transaction[memoryview]]] | None = None

    @property
    def is_busy(self) -> bool:
        """Whether `finish` would have to wait."""
        return self._running is not None and not self._running.done()

    def is_due(self, count: int, put_bytes: int) -> bool:
        """Whether the uncommitted writes are large enough to commit before the timer.

        Committing early lets the disk work while the next large values arrive, so it
        helps only if commits run in the background. Small values are committed less
        often, because a commit blocks reads.
        """
        enough_bytes = min(count * _LARGE_BYTES, _EARLY_BYTES)
        return self.in_background and put_bytes >= enough_bytes

    def begin(self, env: lmdb.Environment) -> "lmdb.Transaction[memoryview]":
        """Begin a write transaction."""
        txn: lmdb.Transaction[memoryview] = self._executor.submit(begin, env).result()
        return txn

    def start(self, txn: "lmdb.Transaction[memoryview]", env: lmdb.Environment) -> None:
        """Start committing `txn`; the next transaction begins right after it."""
        self._running = self._executor.submit(_commit, txn, env)

    def finish(self) -> "tuple[float, lmdb.Transaction[memoryview]] | None":
        """Wait for the commit that was started.

        Returns:
            (duration in seconds, next transaction), or None if no commit was started.
        Raises:
            lmdb.Error: the commit failed.
        """
        running = self._running
        if running is None:
            return None
        running.exception()  # waits; after an interrupt here, the commit still runs
        self._running = None
        return running.result()

    def abort(self, txn: "lmdb.Transaction[memoryview]") -> None:
        """Discard the writes of a transaction."""
        self._executor.submit(txn.abort).result()

    def close(self) -> None:
        """Stop the background thread."""
        self._executor.shutdown()


class _Inline(Executor):
    """An executor that runs each call immediately, on the caller's thread."""

    def submit(
        self, work: Callable[..., Any], /, *args: Any, **kwargs: Any
    ) -> Future[Any]:
        done: Future[Any] = Future()
        try:
            done.set_result(work(*args, **kwargs))
        except lmdb.Error as error:
            done.set_exception(error)
        return done


def _commit(
    txn: "lmdb.Transaction[memoryview]", env: lmdb.Environment
) -> "tuple[float, lmdb.Transaction[memoryview]]":
    started_s = monotonic()
    following = commit(txn, env)
    return monotonic() - started_s, following
