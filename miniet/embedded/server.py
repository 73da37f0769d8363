"""`Server`: an etcd server on a thread or in a child process, with test controls."""

import threading
from collections.abc import Mapping
from concurrent.futures import thread as _registers_its_exit_hook  # noqa: F401
from contextlib import nullcontext
from datetime import timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any, Literal, Self

from miniet.clock import to_seconds
from miniet.common.system import green_library
from miniet.embedded.controls import Controls
from miniet.embedded.interrupts import finish
from miniet.embedded.link import Link, Listeners, ServerLink
from miniet.embedded.processes.process import check_can_start
from miniet.embedded.setup.options import Options
from miniet.embedded.setup.own_clients import OwnClients
from miniet.embedded.setup.preload import preload_thread, restore_unloaded
from miniet.embedded.setup.security import Certificates
from miniet.server.errors import NotRunningError, StartError
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import DataDir

if TYPE_CHECKING:
    from miniet.client.etcd import EtcdClient
    from miniet.embedded.hosting.hosted import HostedServer

_running: "set[Server]" = set()
"""Servers that have a thread or a process."""


def _stop_all() -> None:
    for server in list(_running):
        server.stop()


# Stop all servers before Python exits. Python does not wait for daemon threads, and a
# thread that is in C code at exit may crash the process. Stopping a server needs thread
# pools, which are closed before `atexit` functions run. So use the hook through which
# the pools are closed. It calls the last registered function first, so `_stop_all` runs
# while the pools still work.
threading._register_atexit(_stop_all)  # type: ignore[attr-defined]


class Server(Controls):
    """An etcd v3 server for tests and development.

        with miniet.Server() as etcd:
            etcd.client().put("key", "value")  # or connect any client to etcd.endpoint

    It listens on a free port of 127.0.0.1, and stops at the latest when Python exits.
    Methods that need a running server raise `NotRunningError` if it is stopped.

    If you configure protobuf through environment variables, set them before miniet
    imports it. miniet imports protobuf for a server on a thread, the `etcd_cluster`
    fixture, `client()`, and methods that return calls, statistics or memory usage. When
    testing against a real etcd, `tls`, `users` and methods like `load` import it too.

    If pyfakefs prevents a startup, restart or reset, the call raises `StartError`, and
    a running server keeps running.

    Args:
        data_dir: where to keep the data. By default it is discarded on `stop`. A real
            etcd's directory is refused, unless you pass `convert_etcd_data=True`.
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
        process: run the server in a child process, out of reach of the test's mocks.
            By default it runs on a thread, except under gevent or eventlet.
        **settings: `host` and `port`, or any field of `Config`, such as
            `snapshot_count=500`.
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
        process: bool | None = None,
        **settings: Any,
    ) -> None:
        self._options = Options.of(
            data_dir, emulate, config, clock, snapshot, tls, users, settings
        )
        self._is_frozen = self._options.is_frozen
        self._wants_process = process
        self._clients = OwnClients(self._options.users, self._options.certificates)
        self._run: ServerLink | None = None
        self._stopping: ServerLink | None = None  # until `stop` has closed it
        # Whether the current server thread or process (`_run`) has finished its
        # startup.
        self._has_started = False
        self._last_listeners: Listeners | None = None
        # Keeps restarts, resets and stops from running concurrently.
        self._restarting = threading.RLock()

    def __repr__(self) -> str:
        return f"<miniet.Server {self.endpoint if self.is_running else 'stopped'}>"

    @property
    def config(self) -> Config:
        """The server's settings."""
        return self._options.config

    @property
    def certificates(self) -> Certificates | None:
        """With `tls=True`, the PEM files for clients: `.ca`, `.cert` and `.key`."""
        return self._options.certificates

    @property
    def is_running(self) -> bool:
        """Whether the server has started, and has neither stopped nor failed."""
        run = self._run
        return (
            self._has_started and run is not None and run.is_open and not run.has_failed
        )

    @property
    def host(self) -> str:
        """The host of the first client URL."""
        return self._listeners().host

    @property
    def client_urls(self) -> tuple[str, ...]:
        """URLs for clients, with the real ports; empty while the server is stopped."""
        return self._listeners().client_urls if self._has_started else ()

    @property
    def endpoint(self) -> str:
        """`host:port` of the first client URL, or `unix:PATH`."""
        return self._listeners().endpoint

    @property
    def url(self) -> str:
        """The first client URL, such as `http://127.0.0.1:40123`."""
        return self._client_url()

    @property
    def port(self) -> int:
        """The port of the first client URL."""
        return self._listeners().port

    @property
    def metrics_urls(self) -> tuple[str, ...]:
        """URLs for /metrics and /health, with the real ports; empty while stopped."""
        return self._listeners().metrics_urls if self._has_started else ()

    def start(self) -> None:
        """Start the server, and return when it accepts requests.

        A stopped server restarts on the same port, with the data of its `data_dir`.

        Raises:
            DataError: the data is damaged; the message names the file and a remedy.
            StartError: an address or file is unusable, or the server is running.
        """
        if (run := self._run) and run.is_open and not run.has_failed:
            raise StartError("the server is already running")
        self.stop()  # Clean up after a previous run that has failed or was killed.
        run = self._run = self._launch()
        try:
            _running.add(self)
            for recording in [*self._recordings.values()]:
                recording.follow(run)
            started = run.call("start_up", self._last_listeners)
        # Stop the half-started server on any error, including KeyboardInterrupt.
        except BaseException as error:
            was_stopped = self._run is not run
            self.stop()
            if not isinstance(error, NotRunningError):
                raise
            raise StartError(
                "the server was stopped during startup"
                if was_stopped
                else "the server's process ended during startup; see its error output"
            ) from error
        self._last_listeners, self._options.users.default = started
        self._has_started = True

    def stop(self) -> None:
        """Stop the server, and wait until its data is written and its files closed.

        Do nothing if the server is not running. If writing the data failed, raise that
        error.
        """
        finish(self._stop)

    def _stop(self) -> None:
        # Skip the lock unless the server is running: a forked child may have inherited
        # it in the locked state.
        run = self._run or self._stopping
        with self._restarting if run and run.is_open else nullcontext():
            run = self._stopping = self._run or self._stopping
            self._run, self._has_started = None, False
            if run is not None:
                run.close()
            self._stopping = None
            _running.discard(self)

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
        return self._clients.get(self._client_url(), user, password)

    def reset(self) -> None:
        """Return the server to its state after the first startup.

        This undoes writes, leases, authentication, alarms, faults and clock changes,
        and ends all streams. Connections and tracing stay on, unless the server has to
        restart: after a membership change, or to reload a `snapshot`.

        Raises:
            StartError: the server has a `data_dir`, or the restart failed.
        """
        self._call_or_stop("reset")
        self._reset_total += 1
        self._end_recordings()

    def restart(self) -> None:
        """Stop the server and start it again, with its data and on its ports.

        Clients lose their connections and streams, and may fail until their reconnect
        backoff ends. As in etcd, leases start over, and simple auth tokens become
        invalid. Faults, holds and tracing end; recordings continue.

        Without a `data_dir`, there is no WAL to replay. The raft log then keeps only
        the entries since its last snapshot in memory. The estimates for etcd still
        count the older entries that etcd reads back.

        During the restart, other threads' controls raise `NotRunningError`. Like
        `reset`, this waits for grpcio's reconnect backoff to end, but only for
        plaintext clients with default options.

        Raises:
            StartError: the server could not start again; it is stopped then.
        """
        self._call_or_stop("restart")

    def advance(self, seconds: float | timedelta) -> None:
        """Move the server's clock forward.

        On return, due leases and auth tokens have expired, automatic compaction has
        run, and watch events are queued. Clients get no chance to renew a lease during
        the jump.

        A jump of at least the backend's batch interval (100 ms by default) also commits
        the backend, except under `hold("commit")`. The database size is then current.
        """
        seconds = to_seconds(seconds)
        self._link().call("advance", seconds)
        self._advanced_s += seconds

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def _call_or_stop(self, name: str) -> None:
        """Call a method that may restart the server; clean up if it stays down."""
        with self._restarting:
            link = self._link()
            try:
                link.call(name)
            except Exception:
                if not (link.is_open and link.call("is_up")):
                    self.stop()
                raise
            # Fetch the final state of recordings whose streams have just ended, so that
            # the server can drop them.
            link.update_values()
            self._clients.wait_out_backoff(self.client_urls[0])

    def _link(self) -> Link:
        restore_unloaded()
        run = self._run
        if run is None or not (self._has_started and run.is_open):
            raise NotRunningError("the server is not running; call start() first")
        return run

    def _client_url(self) -> str:
        return self._listeners().client_urls[0]

    def _listeners(self) -> Listeners:
        # Do not check `is_running`: it is False in a forked child, which may still
        # connect to its parent's server.
        if not self._has_started or self._last_listeners is None:
            raise NotRunningError("the server is not running; call start() first")
        return self._last_listeners

    def _launch(self) -> ServerLink:
        """Start the server's thread or child process, importing only what it needs."""
        library = green_library()
        if self._wants_process or (library and self._wants_process is None):
            from miniet.embedded.hosting.child_link import ServerProcess

            return ServerProcess(self._options, self._clients)
        if library:
            raise StartError(
                f"{library} has replaced this process's threads, so the server cannot "
                "run on one; use process=True"
            )
        check_can_start("the server")
        preload_thread()
        from miniet.embedded.hosting.thread_link import ThreadLink

        return ThreadLink(self._server)

    @cached_property
    def _server(self) -> "HostedServer":
        """The server object in thread mode; it and its clock survive a stop."""
        from miniet.embedded.hosting.hosted import HostedServer

        return HostedServer(self._options, self._clients)
