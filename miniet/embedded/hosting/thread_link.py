"""`ThreadLink`: runs a server on a background thread of this process."""

import asyncio
import os
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from miniet.embedded.hosting.hosted import HostedServer
from miniet.embedded.link import ServerLink
from miniet.server.errors import NotRunningError
from miniet.server.node import NEW_EVENT_LOOP


class ThreadLink(ServerLink):
    """An event loop on a new thread; only that thread touches the server."""

    def __init__(self, server: HostedServer) -> None:
        self._server = server
        self._owner_pid: int | None = os.getpid()
        self._loop = NEW_EVENT_LOOP()
        self._stop_asked: Future[None] = Future()
        self._ended: Future[None] = Future()
        # Keeps calls from being submitted after the loop stops; they would never
        # return.
        self._submitting = threading.RLock()
        self._thread = threading.Thread(target=self._run, name="miniet", daemon=True)
        self._thread.start()

    @property
    def is_open(self) -> bool:
        return self._owner_pid == os.getpid()

    def call(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        return self._submit(name, arguments, keywords).result()

    def probe(self, timeout_s: float, name: str, /, *arguments: Any) -> Any:
        with suppress(NotRunningError, TimeoutError):
            return self._submit(name, arguments, {}).result(timeout_s)
        return None

    def _submit(
        self, name: str, arguments: Sequence[Any], keywords: Mapping[str, Any]
    ) -> Future[Any]:
        # Check before taking the lock: a forked child may have inherited it in the
        # locked state.
        self._check_open()
        caller = threading.get_ident()
        with self._submitting:
            self._check_open()
            work = self._server.dispatch(name, arguments, keywords, caller)
            return asyncio.run_coroutine_threadsafe(work, self._loop)

    def close(self) -> None:
        if self.is_open:
            with self._submitting:
                self._owner_pid = None
            self._stop_asked.set_result(None)
            self._thread.join()
            self._ended.result()

    def _check_open(self) -> None:
        if not self.is_open:
            raise NotRunningError("the server is not running; call start() first")

    def _run(self) -> None:
        loop = self._loop
        try:
            with ThreadPoolExecutor() as pool:
                loop.set_default_executor(pool)
                # Make the pool start a worker thread now. Stopping the server at
                # interpreter exit needs one, and Python 3.12 cannot start threads then.
                pool.submit(int)
                try:
                    loop.run_until_complete(self._main())
                finally:
                    _close(loop)
        except BaseException as error:
            self._ended.set_exception(error)
        else:
            self._ended.set_result(None)

    async def _main(self) -> None:
        await asyncio.wrap_future(self._stop_asked)
        await self._server.shut_down()


def _close(loop: asyncio.AbstractEventLoop) -> None:
    """Close a loop as `asyncio.Runner` does, but without starting a thread.

    The Runner waits for the loop's thread pool on a new thread, and Python 3.12 starts
    no threads while it exits.
    """
    left = asyncio.all_tasks(loop)
    for task in left:
        task.cancel()
    if left:
        loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
    loop.run_until_complete(loop.shutdown_asyncgens())
    loop.close()
