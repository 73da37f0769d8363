"""`Server`: an etcd server on a background thread, with controls for tests."""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    contextmanager,
)
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, Self, TypeVar, overload

from miniet.embedded.async_server import AsyncServer
from miniet.embedded.faults import Failure
from miniet.embedded.security import Certificates
from miniet.server.errors import NotRunningError, StartError
from miniet.server.node import NEW_EVENT_LOOP, DataDir
from miniet.server.rpc.statistics import ServerStatistics
from miniet.server.settings.config import Config

if TYPE_CHECKING:
    from miniet.client.etcd import EtcdClient
    from miniet.embedded.trace import MemoryTrace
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
    """An etcd v3 server on a background thread, for tests and development.

        with miniet.Server() as etcd:
            etcd.client().put("key", "value")  # or connect any client to etcd.endpoint

    It listens on a free port of 127.0.0.1, and stops at the latest when Python exits.
    Methods that need a running server raise `NotRunningError` without one.

    Args:
        data_dir: where to keep the data. By default it is discarded on `stop`.
        emulate: the etcd release to behave as, such as `"3.5"`.
        config: a `Config` to start from.
        clock: with `"frozen"`, the server's time moves only when you call `advance`.
        snapshot: a file from `save` or `etcdctl snapshot save` to start from. It is
            never modified, and `reset` loads it again.
        tls: serve HTTPS with generated `certificates`. Add `client_cert_auth=True` to
            require client certificates.
        users: passwords by user name; enables authentication. Each user may read and
            write all keys. `root` is added if it is missing. If the data already has
            authentication enabled, these users must exist with these passwords.
        **settings: any field of `Config`, such as `snapshot_count=500`.
    Raises:
        ConfigError: a setting is unknown or invalid.
    """

    def __init__(
        self,
        data_dir: DataDir | None = None,
        *,
        emulate: str | None = None,
        config: Config | None = None,
        clock: Literal["real", "frozen"] = "real",
        snapshot: DataDir | None = None,
        tls: bool = False,
        users: Mapping[str, str] | None = None,
        **settings: Any,
    ) -> None:
        self._server = AsyncServer(
            data_dir,
            emulate=emulate,
            config=config,
            clock=clock,
            snapshot=snapshot,
            tls=tls,
            users=users,
            **settings,
        )
        self._thread: threading.Thread | None = None

    def __repr__(self) -> str:
        return f"<miniet.Server {self.endpoint if self.is_running else 'stopped'}>"

    @property
    def config(self) -> Config:
        """The server's settings."""
        return self._server.config

    @property
    def certificates(self) -> Certificates | None:
        """With `tls=True`, the PEM files for clients: `.ca`, `.cert` and `.key`."""
        return self._server.certificates

    @property
    def is_running(self) -> bool:
        """Whether the server has started and not stopped."""
        return self._thread is not None and self._server.is_running

    @property
    def host(self) -> str:
        """The host of the first client URL."""
        return self._server.host

    @property
    def client_urls(self) -> tuple[str, ...]:
        """URLs for clients, with the real ports; empty while the server is stopped."""
        return self._server.client_urls

    @property
    def endpoint(self) -> str:
        """`host:port` of the first client URL, or `unix:PATH`."""
        return self._server.endpoint

    @property
    def port(self) -> int:
        """The port of the first client URL."""
        return self._server.port

    @property
    def metrics_urls(self) -> tuple[str, ...]:
        """URLs of the status pages, with the real ports; empty while stopped."""
        return self._server.metrics_urls

    def start(self) -> None:
        """Start the server, and return when it accepts requests.

        A stopped server restarts on the same port, with the data of its `data_dir`.

        Raises:
            DataError: the data is damaged; the message names the file and a remedy.
            StartError: an address or file is unusable, or the server is running.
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
        """Stop the server, and wait until its data is written and its files closed.

        Do nothing if the server is not running. Raise the error if a write failed.
        """
        thread, self._thread = self._thread, None
        if thread is not None:
            self._stop_asked.set_result(None)
            thread.join()
            _running.discard(self)
            self._ended.result()

    def statistics(self) -> ServerStatistics:
        """Return exact counts of what each component holds."""

        async def read() -> ServerStatistics:
            return self._server.statistics()

        return self._call(read)

    def capture(self, label: str = "") -> "Capture":
        """Return the counts, the process's memory and any traced memory."""
        return self._call(partial(self._server.capture, label))

    def set_tracing(self, on: bool) -> None:
        """Turn tracemalloc on or off for the whole process, until reset or stop."""
        self._call(partial(self._server.set_tracing, on))

    def client(
        self, user: str | None = None, password: str | None = None
    ) -> "EtcdClient":
        """Return a client for this server, with its TLS settings.

        The server keeps one client per user and closes it on `stop`.

        Args:
            user: defaults to `root` if the server has `users`, or to the first user if
                root's password is unknown; `""` does not log in.
            password: defaults to the one in `users`.
        """
        return self._server.client(user, password)

    def reset(self) -> None:
        """Return the server to its state after the first startup.

        This undoes writes, leases, authentication, alarms, faults and clock changes,
        and ends all streams. Connections and tracing stay on, unless the server has to
        restart: after a membership change, or to reload a `snapshot`.

        Raises:
            StartError: the server has a `data_dir`, or the restart failed.
        """
        try:
            self._call(self._server.reset)
        finally:
            if not self.is_running:
                self.stop()

    def advance(self, seconds: float | timedelta) -> None:
        """Move the server's clock forward.

        On return, due leases and auth tokens have expired, automatic compaction has
        run, and watch events are queued. Clients get no chance to renew a lease during
        the jump.
        """
        self._call(partial(self._server.advance, seconds))

    # ---- data

    def load(self, data: Mapping[Any, str | bytes], *, lease: int = 0) -> None:
        """Put each key of a mapping in order, with one revision per key.

        Keys and values are `str` or `bytes`. Like `dump` and `save`, this needs no
        login and works while the server is `unreachable`, `slow` or `failing`.

        Raises:
            RequestError: a put was rejected; other keys may have been written.
        """
        self._call(partial(self._server.load, data, lease=lease))

    @overload
    def dump(self, prefix: str = "") -> dict[str, str]: ...
    @overload
    def dump(self, prefix: bytes) -> dict[bytes, bytes]: ...
    def dump(self, prefix: Any = "") -> dict[Any, Any]:
        """Return the keys under a prefix with their values, in key order.

        As with `os.listdir`, a `str` prefix returns `str`, and `bytes` returns `bytes`.
        """
        return self._call(partial(self._server.dump, prefix))

    def save(self, path: DataDir) -> None:
        """Write a file for `Server(snapshot=path)` or `etcdutl snapshot restore`."""
        self._call(partial(self._server.save, path))

    # ---- faults; each lasts until its block ends, or until `reset` or `stop`

    def unreachable(self) -> AbstractContextManager[None]:
        """Drop current and new connections; gRPC clients see UNAVAILABLE.

        The server keeps its data, and leases keep expiring.
        """
        return self._within(self._server.unreachable())

    def slow(self, seconds: float) -> AbstractContextManager[None]:
        """Delay each new call (in wall-clock seconds); open streams are unaffected."""
        return self._within(self._server.slow(seconds))

    def failing(
        self,
        method: str,
        code: str = "UNAVAILABLE",
        *,
        times: int | None = None,
        message: str | None = None,
    ) -> AbstractContextManager[Failure]:
        """Fail new calls of a method without running them.

        With `as failure`, `failure.count` is the number of failed calls.

        Args:
            method: a gRPC method, such as `Put`, `Range`, `Txn` or `Watch`.
            code: the name of a gRPC status code.
            times: how many calls fail; by default, all.
            message: defaults to a text that etcd sends with this code.
        """
        fault = self._server.failing(method, code, times=times, message=message)
        return self._within(fault)

    def no_space(self) -> AbstractContextManager[None]:
        """Raise the NOSPACE alarm: puts and grants fail, reads and deletes work."""
        return self._within(self._server.no_space())

    def drop_connections(self) -> None:
        """Drop all client connections once; open calls fail with UNAVAILABLE."""
        self._call(self._server.drop_connections)

    # ---- memory

    def trace_memory(self) -> "AbstractContextManager[MemoryTrace]":
        """Trace the server's allocations in a block with tracemalloc.

            with etcd.trace_memory() as trace:
                ...
            print(trace)

        Tracing slows down the whole process and covers all servers in it.

        Raises:
            RequestError: miniet is compiled, so tracemalloc cannot attribute memory.
        """
        return self._within(self._server.trace_memory(), needs_server=True)

    def memory_budget(self, limit: str | int) -> AbstractContextManager[None]:
        """Assert that a block's writes would grow a real etcd by at most `limit`.

        Args:
            limit: bytes, or a size such as `"20 MiB"`.
        Raises:
            AssertionError: the estimated growth exceeds `limit`. The message lists
                the growth by component and key prefix.
        """
        return self._within(self._server.memory_budget(limit), needs_server=True)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def _call(self, function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        if self._thread is None:
            raise NotRunningError("the server is not running; call start() first")
        return asyncio.run_coroutine_threadsafe(function(), self._loop).result()

    @contextmanager
    def _within(
        self,
        context: AbstractAsyncContextManager[Result],
        *,
        needs_server: bool = False,
    ) -> Iterator[Result]:
        """Enter and exit a context on the server's loop; a stop exits it early."""
        thread = self._thread
        value = self._call(context.__aenter__)
        try:
            yield value
        except GeneratorExit:
            raise  # abandoned; the garbage collector may be on the server's thread
        except BaseException:
            if self._thread is thread:
                # A stand-in: KeyboardInterrupt or SystemExit would end the loop.
                self._call(partial(context.__aexit__, Exception, Exception(), None))
            raise
        if self._thread is thread:
            self._call(partial(context.__aexit__, None, None, None))
        elif needs_server:
            raise NotRunningError("the server stopped while its memory was measured")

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
