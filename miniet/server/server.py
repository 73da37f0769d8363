"""`Server`: a member on a thread of this process."""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any, Self, TypeVar

from miniet.server.async_server import NEW_EVENT_LOOP, AsyncServer, DataDir
from miniet.server.errors import NotRunningError, StartError
from miniet.server.rpc.statistics import ServerStatistics
from miniet.server.settings.config import Config

if TYPE_CHECKING:
    from miniet.memory.capture import Capture

Result = TypeVar("Result")

_running: "set[Server]" = set()
"""Servers whose thread is running."""


def _stop_all() -> None:
    for server in list(_running):
        server.stop()


# Python does not wait for daemon threads when it exits, and a thread that is in C code
# at that moment may crash the process. So every server is stopped first. An `atexit`
# function would run too late: thread pools, which a stop needs, are closed before it.
# The pools use this same hook, and the hook calls the last registered function first.
threading._register_atexit(_stop_all)  # type: ignore[attr-defined]


def _leave_to_parent() -> None:
    """Forget all servers in a forked child: their threads run only in the parent."""
    for server in _running:
        server._thread = None
    _running.clear()


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_leave_to_parent)


class Server:
    """A member on a thread of its own, for tests and development.

        with miniet.Server() as etcd:
            ...  # connect any client to etcd.endpoint

    Arguments and attributes are those of `AsyncServer`. It stops with the main thread.
    """

    def __init__(
        self,
        data_dir: DataDir | None = None,
        *,
        emulate: str | None = None,
        config: Config | None = None,
    ) -> None:
        self._server = AsyncServer(data_dir, emulate=emulate, config=config)
        self._thread: threading.Thread | None = None

    @property
    def client_urls(self) -> tuple[str, ...]:
        """URLs for clients, with the real ports; empty while the server is stopped."""
        return self._server.client_urls

    @property
    def endpoint(self) -> str:
        """`host:port` of the first client URL; see `AsyncServer.endpoint`."""
        return self._server.endpoint

    @property
    def port(self) -> int:
        """The port of the first client URL; see `AsyncServer.port`."""
        return self._server.port

    @property
    def metrics_urls(self) -> tuple[str, ...]:
        """URLs of the status pages, with the real ports; empty while stopped."""
        return self._server.metrics_urls

    def start(self) -> None:
        """Start the thread and wait until clients can send requests.

        Raises:
            DataError, StartError: as `AsyncServer.start`; the thread has ended.
        """
        if self._thread is not None:
            raise StartError("the server is already running")
        self._started: Future[None] = Future()
        self._stop_asked: Future[None] = Future()
        self._ended: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, name="miniet", daemon=True)
        _running.add(self)
        self._thread.start()
        try:
            self._started.result()
        except BaseException:  # KeyboardInterrupt, too, must stop the thread
            self.stop()
            raise

    def stop(self) -> None:
        """Stop, and wait until everything is written and closed.

        Do nothing if the server is not running. Raise the error if a write failed.
        """
        thread, self._thread = self._thread, None
        if thread is not None:
            self._stop_asked.set_result(None)
            thread.join()
            _running.discard(self)
            self._ended.result()

    def statistics(self) -> ServerStatistics:
        """Count what each component holds; see `AsyncServer.statistics`."""

        async def read() -> ServerStatistics:
            return self._server.statistics()

        return self._call(read)

    def capture(self, label: str = "") -> "Capture":
        """Read the server's counts and memory; see `AsyncServer.capture`."""
        return self._call(partial(self._server.capture, label))

    def set_tracing(self, on: bool) -> None:
        """Switch tracemalloc on or off; see `AsyncServer.set_tracing`."""
        self._call(partial(self._server.set_tracing, on))

    def reset(self) -> None:
        """Remove all keys and leases; see `AsyncServer.reset`."""
        self._call(self._server.reset)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def _call(self, function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        if self._thread is None:
            raise NotRunningError("the server is not running")
        return asyncio.run_coroutine_threadsafe(function(), self._loop).result()

    def _run(self) -> None:
        """Run the server in its thread; three futures tell others how far it is."""
        loop = NEW_EVENT_LOOP()
        try:
            with ThreadPoolExecutor() as pool:
                loop.set_default_executor(pool)
                # Start a thread now: Python 3.12 starts none while it exits, and a
                # stop at that time needs one.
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
        self._loop = asyncio.get_running_loop()
        starting = asyncio.ensure_future(self._server.start())
        stop_asked = asyncio.wrap_future(self._stop_asked)
        # A member of a cluster may wait for the others forever.
        await asyncio.wait((starting, stop_asked), return_when=asyncio.FIRST_COMPLETED)
        if not starting.done():
            starting.cancel()
            await asyncio.wait((starting,))
        if starting.cancelled():
            self._started.set_exception(
                StartError("the server was stopped during startup")
            )
            return
        if error := starting.exception():
            self._started.set_exception(error)
            return
        self._started.set_result(None)
        await stop_asked
        await self._server.stop()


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
