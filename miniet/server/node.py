"""`MemberServer`: assembles a member, its services and its ports on an event loop."""

import asyncio
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Self
from urllib.parse import urlsplit

from miniet.clock import Clock, SystemClock
from miniet.common.compiled import CompiledError
from miniet.common.directories import TemporaryDirectory
from miniet.common.system import unsupported
from miniet.engine.errors import StoppedError
from miniet.errors import RequestError
from miniet.server.errors import NotRunningError, StartError
from miniet.server.member.bootstrap import (
    BuiltMember,
    build_member,
    describe_failure,
    has_log,
    wal_directory_of,
)
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.member.takeover import check_directory
from miniet.server.member.tracing import TracingSwitch, read_memory
from miniet.server.rpc.admission import admit
from miniet.server.rpc.calls import MethodCalls, calls_by_path
from miniet.server.rpc.local_calls import LocalClient
from miniet.server.rpc.method import Method
from miniet.server.rpc.recorders import CallMetrics, Durations
from miniet.server.rpc.statistics import ServerStatistics
from miniet.server.rpc.workers import in_thread
from miniet.server.services.auth import AuthService
from miniet.server.services.callers import Callers
from miniet.server.services.cluster import ClusterService
from miniet.server.services.election import ElectionService
from miniet.server.services.health import HealthService
from miniet.server.services.kv import KvService
from miniet.server.services.lease import LeaseService
from miniet.server.services.lock import LockService
from miniet.server.services.maintenance import MaintenanceService
from miniet.server.services.memory import MemoryService
from miniet.server.services.range_stream import RangeStreamService
from miniet.server.services.watch import WatchService
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import DataDir, data_dir_of
from miniet.server.transport.clients import Clients
from miniet.server.transport.listening import Listening, listen
from miniet.server.transport.own_certificate import with_own_certificate
from miniet.server.transport.port import Port
from miniet.server.transport.tls import tls_of
from miniet.server.transport.wire_server import WireServer

try:
    import uvloop
except ImportError:  # uvloop is not available on every platform
    NEW_EVENT_LOOP = asyncio.new_event_loop
else:
    NEW_EVENT_LOOP = uvloop.new_event_loop

if TYPE_CHECKING:
    from miniet.memory.capture import Capture
    from miniet.memory.inspection.model import Inspection
    from miniet.memory.process import ProcessMemory
    from miniet.server.cluster import ClusterPort, Joined
    from miniet.server.member.memory import MemoryReader
    from miniet.server.web import Web

_STOP_GRACE_S = 1.0


class MemberServer:
    """A complete server; `miniet serve` runs one, and `AsyncServer` extends it.

    Args:
        data_dir: the data directory; overrides `config.data_dir`. If neither is set,
            the data is discarded when the server stops.
        timer_clock, seed: see `build_member`.
        stop_grace_s: how long `stop` waits for running calls; by default one second.
    """

    def __init__(
        self,
        data_dir: DataDir | None,
        *,
        config: Config,
        timer_clock: Clock | None = None,
        seed: Callable[[Path], None] | None = None,
        stop_grace_s: float | None = None,
    ) -> None:
        if reason := unsupported("the server"):
            raise StartError(reason)
        self.config = config
        self._timer_clock = timer_clock
        self._seed = seed
        self._stop_grace_s = stop_grace_s
        self.data_dir = data_dir_of(data_dir, config)
        self.client_urls: tuple[str, ...] = ()
        """URLs for clients, with the real ports; empty while the server is stopped."""
        self.metrics_urls: tuple[str, ...] = ()
        """URLs for /metrics and /health, with the real ports; empty while stopped."""
        # The configured URLs; after the first start, the real port replaces port 0.
        self._listen_client_urls = self.config.listen_client_urls
        self._listen_metrics_urls = self.config.listen_metrics_urls
        self._is_started = self._is_serving = False
        # During a memory-only restart, the stopped member whose files are reused.
        self._restarting: BuiltMember | None = None
        self._to_stop = AsyncExitStack()

    @property
    def is_running(self) -> bool:
        """Whether the server has started, and has neither stopped nor failed."""
        return self._is_serving and not self._has_failed()

    def _has_failed(self) -> bool:
        """Return whether a fatal error or a removal has stopped the member.

        Unlike most methods, this one is safe to call from another thread.
        """
        return self._is_serving and self.failed.done()

    @property
    def host(self) -> str:
        """The host of the first client URL."""
        self._check_running()
        return urlsplit(self.client_urls[0]).hostname or ""

    @property
    def endpoint(self) -> str:
        """`host:port` of the first client URL, or `unix:PATH`.

        Raises:
            NotRunningError: the server is not running.
        """
        self._check_running()
        scheme, _, address = self.client_urls[0].partition("://")
        return f"unix:{address}" if scheme == "unix" else address

    @property
    def port(self) -> int:
        """The port of the first client URL.

        Raises:
            NotRunningError: the server is not running.
        """
        self._check_running()
        url = self.client_urls[0]
        return 0 if url.startswith("unix") else urlsplit(url).port or 0

    async def start(self, listening: Sequence[Listening] | None = None) -> None:
        """Open the data and start to serve; return when clients can send requests.

        A stopped server can be started again. It keeps its ports, so that clients can
        reconnect, and its data if that is on disk.

        Args:
            listening: sockets that already listen on the client URLs; the server takes
                them over.
        Raises:
            ConfigError: the settings for the initial cluster are inconsistent.
            DataError: the data is damaged, or is a real etcd's; the error names the
                file and what to do.
            StartError: an address or file cannot be used, the server is already
                running, or `memory_trace` is set while miniet runs compiled.
        """
        if self._has_failed():
            await self.stop()
        if self._is_started:
            raise StartError("the server is already running")
        self._is_started = True
        try:
            await self._start(listening)
        except BaseException as error:
            await self.stop()
            if isinstance(error, (OSError, CompiledError)):
                message = describe_failure(error, self.config, self.data_dir)
                raise StartError(message) from error
            raise

    async def stop(self) -> None:
        """Stop the server; do nothing if it is not running.

        Cancel calls that could run forever, such as watches, and let other calls
        finish. Then transfer leadership and close the files.
        """
        try:
            await self._to_stop.aclose()
        finally:
            self.client_urls = self.metrics_urls = ()
            self._is_started = self._is_serving = False

    @property
    def cluster_version(self) -> str:
        """The release line that all members support, such as `3.6`."""
        self._check_running()
        return self._member.engine.versions.oldest.line

    def statistics(self) -> ServerStatistics:
        """Return exact counts of each component's items, such as keys and leases.

        Raises:
            NotRunningError: the server is not running.
        """
        self._check_running()
        return self._member.statistics()

    async def inspect(
        self, key: str | bytes | None = None, prefix: bool = False, *, limit: int = 5
    ) -> "Inspection":
        """Return the contents of the storage structures; see `Server.inspect`.

        Raises:
            NotRunningError: the server is not running.
        """
        # The first import takes too long for the event loop.
        await in_thread(partial(import_module, "miniet.server.member.inspector"))
        from miniet.memory.inspection.selection import Selection
        from miniet.server.member.inspector import inspect_member

        with self._while_running():
            selection = Selection.of(key, prefix, limit)
            return await inspect_member(
                self.config,
                self._member,
                self._driver,
                self._memory_reader(),
                selection,
            )

    async def capture(
        self, label: str = "", *, with_snapshot: bool = False
    ) -> "Capture":
        """Return a `Capture`: item counts, process memory, and any tracemalloc totals.

        While tracing is on, a forked process attributes allocations to components. This
        takes seconds for millions of allocations, but the server keeps responding. If
        the program uses grpcio with fork support enabled (the default), the server does
        this work without forking, and requests wait until it is done.

        Args:
            label: a description that is stored in the capture.
            with_snapshot: fill `Traced.packed_snapshot`.
        Raises:
            NotRunningError: the server is not running.
            RequestError: the process that reads the traces failed.
        """
        self._check_running()
        return await self._memory_reader().capture(label, with_snapshot=with_snapshot)

    async def set_tracing(self, on: bool) -> None:
        """Turn tracemalloc on or off; do nothing if it is already in that state.

        Tracing covers the whole process and makes puts much slower. A server
        that switched tracing on switches it off when it stops.

        Raises:
            NotRunningError: the server is not running.
        """
        self._check_running()
        await self._memory_reader().set_tracing(on)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.stop()

    async def _restart(self) -> None:
        """Stop and start; a memory-only member keeps its temporary files and log."""
        if self._member.temporary_directory is not None:
            self._restarting = self._member
        try:
            await self.stop()
            await self.start()
        finally:
            # If `_restarting` is still set, the restart failed before a new member took
            # over the old member's files. Delete those files.
            if self._restarting is not None:
                self._restarting.discard()
            self._restarting = None

    def _check_running(self) -> None:
        if not self._is_serving:
            raise NotRunningError("the server is not running; call start() first")

    @contextmanager
    def _while_running(self) -> Iterator[None]:
        """Raise `NotRunningError` if the server stops before or during the block.

        A member that has failed, as on a full disk, keeps raising `RequestError`.
        """
        self._check_running()
        driver = self._driver  # a restart replaces it
        try:
            yield
        except RequestError as error:
            # A call to one of the server's own handlers wraps the engine's error.
            if isinstance(error.__cause__ or error, StoppedError) and not driver.failed:
                raise NotRunningError("the server stopped during the call") from error
            raise

    async def _start(self, listening: Sequence[Listening] | None) -> None:
        """Open the ports and the data, and register the cleanup of each for `stop`."""
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """A future that receives the exception if the member fails after startup."""
        # asyncio complains about an error that nobody has read; this reads it.
        self.failed.add_done_callback(lambda failed: failed.exception())
        self._durations = Durations()
        self._call_metrics = CallMetrics()
        self._switch = TracingSwitch()
        self._to_stop.callback(self._switch.close)
        if self.config.memory_trace:
            self._switch.set(True)
        self._calls: dict[str, MethodCalls] = {}
        self._baseline: asyncio.Future[ProcessMemory | None] | None = None
        # Created on first use, which also defers their imports.
        self._memory: MemoryReader | None = None
        self._web: Web | None = None
        config = self.config
        is_new = self._check_data()
        if config.makes_certificate:
            config = with_own_certificate(config, self._certificate_directory())
        tls = tls_of(config)
        self._grpc = WireServer(config, self._call_metrics, tls)
        self._to_stop.push_async_callback(self._grpc.stop, _STOP_GRACE_S)
        listening = listening or listen(self._listen_client_urls)
        self._grpc.take(listening)
        self._listen_client_urls = tuple(each.url for each in listening)
        metrics = Port(tls)
        self._to_stop.push_async_callback(metrics.stop, _STOP_GRACE_S)
        metrics_listening = listen(self._listen_metrics_urls)
        metrics.take(metrics_listening)
        self._listen_metrics_urls = tuple(each.url for each in metrics_listening)
        joined = None
        if is_new and len(config.founders) > 1:
            from miniet.server.cluster import find_cluster

            joined = await find_cluster(config, self._certificate_directory())
        await self._start_member(joined, is_new=is_new)
        # Register the ports' cleanup a second time. Cleanups run in reverse order, so
        # open calls then end while the member can still respond.
        self._grace_s = self._stop_grace_s or _STOP_GRACE_S
        self._to_stop.push_async_callback(self._grpc.stop, self._grace_s)
        self._to_stop.push_async_callback(metrics.stop, _STOP_GRACE_S)
        await self._wait_serving()
        bytes_max = self.config.receive_bytes_max
        self._calls = calls_by_path(
            self._methods(), self._call_metrics, bytes_max, self.config.release
        )
        if self._cluster_port is not None:
            admit(self._calls, self._driver.engine)
        self._grpc.serve(self._calls, partial(self._serve_http, only_status=False))
        metrics.start(partial(self._serve_http, only_status=True))
        self._baseline = self._baseline or self._read_baseline()
        self.client_urls = self._listen_client_urls
        self.metrics_urls = self._listen_metrics_urls
        self._is_serving = True

    def _check_data(self) -> bool:
        """Check the data before anything is written; return whether it is new."""
        config = self.config
        if self.data_dir is not None:
            root = Path(self.data_dir)
            wal = wal_directory_of(config, root)
            check_directory(config, root / "member/snap/db", wal)
        is_new = not (self._restarting or has_log(config, self.data_dir))
        if is_new:
            config.check_initial_cluster()
        return is_new

    def _read_baseline(self) -> "asyncio.Future[ProcessMemory | None]":
        return asyncio.ensure_future(in_thread(partial(read_memory, None)))

    async def _wait_serving(self) -> None:
        await self._driver.wait_serving()
        if self._seed is not None and self._restarting is None:
            # The initial data from `seed` is not in the raft log. Truncate the log, so
            # that members that join later receive that data in a snapshot.
            await self._driver.wait_idle()
            self._member.engine.truncate_log()

    async def _start_member(self, joined: "Joined | None", *, is_new: bool) -> None:
        if not is_new or self._seed is not None:
            # Read the baseline memory before loading the data, so that it excludes the
            # replayed raft log and the rebuilt index.
            self._baseline = self._read_baseline()
            await self._baseline
        config = self.config
        self._member = build_member(
            config,
            self.data_dir,
            self._listen_client_urls
            if config.advertise_client_urls is None
            else config.advertise_client_urls,
            SystemClock(),
            random.Random(),
            self._durations,
            self._call_metrics,
            None if joined is None else joined.ids,
            self._check_peer_port,
            timer_clock=self._timer_clock,
            seed=self._seed,
            previous=self._restarting,
        )
        self._member.backend.commit_in_background()
        self._driver = Driver(
            self._member.engine,
            self._member.log,
            self._durations,
            tick_s=config.heartbeat_interval_ms / 1000,
            commit_interval_s=config.backend_batch_interval_s,
            compaction_pause_s=config.compaction_sleep_interval_s,
            on_failure=self.failed.set_exception,
        )
        self._leader_calls = LeaderCalls(self._driver)
        self._cluster_port: ClusterPort | None = None
        self._driver.start()
        self._to_stop.push_async_callback(self._stop_member)
        self._to_stop.push_async_callback(self._hand_over)
        if joined is not None or self._member.engine.has_peers:
            port = self._new_cluster_port()
            if joined is not None:
                port.introduce(joined.peers)
            if config.has_feature("InitialCorruptCheck"):
                await port.compare_data()
            self._open_cluster_port(port)
        elif config.initial_election_tick_advance:
            self._member.engine.campaign_soon()

    def _certificate_directory(self) -> Path:
        """Return where certificates are kept that the server makes for itself."""
        return Path(self.data_dir or self._to_stop.enter_context(TemporaryDirectory()))

    def _check_peer_port(self) -> None:
        from miniet.server.cluster import check_peer_port

        check_peer_port(self.config, self._certificate_directory())

    def _new_cluster_port(self) -> "ClusterPort":
        """Prepare the connections to the other members.

        Raises:
            OSError: a certificate cannot be used.
        """
        from miniet.server.cluster import ClusterPort

        return ClusterPort(
            self.config,
            self._certificate_directory(),
            self._driver,
            self._member,
            self._leader_calls,
        )

    def _open_cluster_port(self, port: "ClusterPort | None" = None) -> None:
        """Connect to the other members, if this was not done before.

        Raises:
            StartError: a peer URL cannot be used.
            OSError, ConfigError: a certificate cannot be read or made.
        """
        if self._cluster_port is None:
            port = port or self._new_cluster_port()
            port.open()
            self._cluster_port = port
            admit(self._calls, self._driver.engine)

    def _memory_reader(self) -> "MemoryReader":
        if self._memory is None:
            from miniet.server.member.memory import MemoryReader

            assert self._baseline is not None
            clients = self._grpc.clients
            self._memory = MemoryReader(
                self.config,
                self._member,
                self._driver,
                self._switch,
                self._baseline,
                count_connections=lambda: clients.count,
            )
        return self._memory

    def _serve_http(self, clients: Clients, *, only_status: bool) -> asyncio.Protocol:
        """Make the protocol object of an HTTP/1.1 client."""
        if self._web is None:
            from miniet.server.web import Web

            self._web = Web(
                self.config,
                self._member,
                self._driver,
                self._durations,
                self._memory_reader(),
                self._calls,
            )
        return self._web.serve(clients, only_status=only_status)

    async def _hand_over(self) -> None:
        if self._cluster_port is not None:
            await self._cluster_port.hand_over()

    async def _stop_member(self) -> None:
        driver, member, memory = self._driver, self._member, self._memory
        baseline, cluster_port = self._baseline, self._cluster_port
        # The program may keep the stopped server for long; free the memory it used.
        del self._driver, self._member, self._grpc, self._memory, self._baseline
        del self._calls, self._web, self._cluster_port, self._leader_calls
        if memory is not None:
            await memory.close()
        if baseline is not None:
            await baseline
        if cluster_port is not None:
            await cluster_port.close()
        try:
            await driver.stop()
        finally:
            member.close(commit=not driver.failed, keep=member is self._restarting)

    def _methods(self) -> list[Method]:
        driver = self._driver
        is_durable = self._member.temporary_directory is None
        methods = [
            *KvService(driver, self.config.max_txn_ops).methods(),
            *RangeStreamService(driver, self.config.max_request_bytes).methods(),
            *WatchService(driver).methods(),
            *LeaseService(driver, self._durations, self._leader_calls).methods(),
            *ClusterService(
                driver, self._leader_calls, self._open_cluster_port
            ).methods(),
            *MaintenanceService(
                driver, self._member.backend, self._durations, is_durable=is_durable
            ).methods(),
            *AuthService(driver, self.config.bcrypt_cost_used).methods(),
            *HealthService().methods(),
            *MemoryService(
                self._memory_reader, self.inspect, Callers(driver.engine)
            ).methods(),
        ]
        # Locks and elections are built on the other services.
        client = LocalClient(methods)
        methods += LockService(client).methods()
        methods += ElectionService(client).methods()
        return methods
