"""`ThreadLink`: runs a server on a background thread of this process."""

import asyncio
import os
import threading
from concurrent.futures import Future
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Any

from miniet.embedded.hosting.hosted import HostedServer
from miniet.embedded.link import HostedLink, ServerLink
from miniet.server.errors import NotRunningError
from miniet.server.node import NEW_EVENT_LOOP


class ThreadLink(HostedLink, ServerLink):
    """An event loop on a new thread; only that thread touches the server.

    Callers wait on a `SimpleQueue`. Ctrl-C could leave the lock of a `Future` held,
    which would block the server's thread.
    """

    def __init__(self, server: HostedServer) -> None:
        self._server = server
        self._owner_pid = os.getpid()
        self._is_closing = False
        self._loop = NEW_EVENT_LOOP()
        self._stop_asked = asyncio.Event()
        self._errors: list[BaseException] = []  # for `close` to raise once
        self._running: Future[None] = Future()  # canceled if `close` comes first
        # Keeps calls from being submitted after the loop stops; they would never
        # return.
        self._submitting = threading.RLock()
        self._thread = threading.Thread(target=self._run, name="miniet", daemon=True)
        try:
            self._thread.start()
        except BaseException:
            self.close()
            raise

    @property
    def is_open(self) -> bool:
        return self._owner_pid == os.getpid() and not self._is_closing

    @property
    def has_failed(self) -> bool:
        return self._server._has_failed()

    def _ask(self, request: tuple[Any, ...], timeout_s: float | None) -> Any:
        replies: SimpleQueue[tuple[Exception | None, Any]] = SimpleQueue()
        # Check before taking the lock: a forked child may have inherited it in the
        # locked state.
        self._check_open()
        with self._submitting:
            self._check_open()
            asyncio.run_coroutine_threadsafe(self._reply(request, replies), self._loop)
        try:
            error, result = replies.get(timeout=timeout_s)
        except Empty:
            raise TimeoutError from None
        if error is not None:
            raise error
        return result

    async def _reply(self, request: tuple[Any, ...], replies: SimpleQueue[Any]) -> None:
        try:
            replies.put((None, await self._server.dispatch(*request)))
        except BaseException as error:
            replies.put((error, None))

    def close(self) -> None:
        if self._owner_pid != os.getpid():
            return
        with self._submitting:
            self._is_closing = True
        if (
            self._running.cancel()
        ):  # the thread has not begun to run, and now never will
            self._loop.close()
            return
        with suppress(RuntimeError):  # an earlier call has already closed the loop
            self._loop.call_soon_threadsafe(self._stop_asked.set)
        self._thread.join()
        if self._errors:
            raise self._errors.pop()

    def _check_open(self) -> None:
        if not self.is_open:
            raise NotRunningError("the server is not running; call start() first")

    def _run(self) -> None:
        if not self._running.set_running_or_notify_cancel():
            return
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._main())
        except BaseException as error:
            self._errors.append(error)

    async def _main(self) -> None:
        await self._stop_asked.wait()
        await self._server.shut_down()
