"""`AsyncServer`: an etcd server on the caller's event loop, with controls for tests."""

import asyncio
import threading
import tracemalloc
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, overload

from miniet.backend.errors import BackendBusyError
from miniet.embedded import time_travel
from miniet.embedded.data import RootClient, restore
from miniet.embedded.faults import Failure, Faults
from miniet.embedded.security import Certificates, can_log_in, enable_auth, with_root
from miniet.errors import RequestError
from miniet.server.errors import ConfigError, StartError
from miniet.server.node import DataDir, Node
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import has_default_address, with_settings
from miniet.server.transport.listening import Listening

if TYPE_CHECKING:
    from miniet.client.etcd import EtcdClient, SharedClient
    from miniet.embedded.trace import MemoryTrace

_BCRYPT_COST_MIN = 4


class AsyncServer(Node):
    """An etcd v3 server on the running event loop.

        async with miniet.AsyncServer() as etcd:
            ...  # connect an asyncio client to etcd.endpoint

    It has the arguments and methods of `Server`, where they are documented. Use them
    with `await` and `async with`. Stop the server before its event loop ends.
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
        if clock not in ("real", "frozen"):
            raise ConfigError(f'clock must be "real" or "frozen", not {clock!r}')
        self.certificates = Certificates() if tls else None
        self._users = with_root(users)
        self._given_users = dict(users or {})
        self._default_user = "root" if users else ""
        if users and config is None:
            settings.setdefault("bcrypt_cost", _BCRYPT_COST_MIN)
        if emulate:
            settings["emulate"] = emulate
        self._movable_clock = time_travel.MovableClock(is_frozen=clock == "frozen")
        super().__init__(
            data_dir,
            config=_configure(config or Config(), settings, self.certificates),
            timer_clock=self._movable_clock,
            seed=partial(restore, Path(snapshot).absolute()) if snapshot else None,
        )
        if snapshot and self.data_dir is not None:
            raise ConfigError(
                "snapshot and data_dir cannot be combined; to restore onto disk, run "
                "`etcdutl snapshot restore` and pass its directory as data_dir"
            )
        self._clients: dict[tuple[str, str], SharedClient] = {}
        self._generation = 0  # rises with each startup and reset
        self._had_outage = False

    def client(
        self, user: str | None = None, password: str | None = None
    ) -> "EtcdClient":
        """Return a blocking client; do not call it on the event loop's thread."""
        from miniet.client.credentials import Credentials
        from miniet.client.etcd import SharedClient

        self._check_running()
        if user is None:
            user = self._default_user
        login = user, self._users.get(user, "") if password is None else password
        if login not in self._clients:
            url, own = self.client_urls[0], self.certificates
            credentials = Credentials(
                cacert=own.ca if own else "",
                cert=own.cert if own else "",
                key=own.key if own else "",
                # The port is this process's own, whoever signed its certificate.
                insecure_skip_tls_verify=not own and url.startswith("https:"),
                user=login[0],
                password=login[1],
            )
            self._clients[login] = SharedClient(url, credentials=credentials)
        self._clients[login].server_thread = self._loop_thread
        return self._clients[login]

    async def reset(self) -> None:
        """Return to the state after the first startup; see `Server.reset`."""
        self._check_running()
        if self.data_dir is not None:
            raise StartError(
                f"only a memory-only server can be reset; {self.data_dir} is unchanged"
            )
        self._movable_clock.reset()
        if not await self._reset_in_place():
            await self.stop()
            await self.start()
        if self._had_outage and self.client_urls[0].startswith("http:"):
            from miniet.client.channel import wait_out_backoff

            await asyncio.to_thread(wait_out_backoff, self.endpoint)
        self._had_outage = False

    async def advance(self, seconds: float | timedelta) -> None:
        """Move the clock forward and run what is due; see `Server.advance`."""
        self._check_running()
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        await time_travel.advance(self._driver, self._movable_clock, seconds)

    # ---- data

    async def load(self, data: Mapping[Any, str | bytes], *, lease: int = 0) -> None:
        """Put each key of a mapping; see `Server.load`."""
        self._check_running()
        await self._root.load(data, lease)

    @overload
    async def dump(self, prefix: str = "") -> dict[str, str]: ...
    @overload
    async def dump(self, prefix: bytes) -> dict[bytes, bytes]: ...
    async def dump(self, prefix: Any = "") -> dict[Any, Any]:
        """Return the keys under a prefix with their values; see `Server.dump`."""
        self._check_running()
        return await self._root.dump(prefix)

    async def save(self, path: DataDir) -> None:
        """Write a snapshot file; see `Server.save`."""
        self._check_running()
        await self._root.save(Path(path))

    # ---- faults

    @asynccontextmanager
    async def unreachable(self) -> AsyncIterator[None]:
        """Drop current and new connections; see `Server.unreachable`."""
        self._check_running()
        self._had_outage = True
        try:
            async with self._faults.unreachable():
                yield
        finally:
            self._disconnect_clients()

    def slow(self, seconds: float) -> AbstractAsyncContextManager[None]:
        """Delay each new call; see `Server.slow`."""
        self._check_running()
        return self._faults.slow(seconds)

    def failing(
        self,
        method: str,
        code: str = "UNAVAILABLE",
        *,
        times: int | None = None,
        message: str | None = None,
    ) -> AbstractAsyncContextManager[Failure]:
        """Fail calls of a gRPC method; see `Server.failing`."""
        self._check_running()
        return self._faults.failing(method, code, times, message)

    def no_space(self) -> AbstractAsyncContextManager[None]:
        """Raise the NOSPACE alarm; see `Server.no_space`."""
        self._check_running()
        return self._faults.no_space()

    async def drop_connections(self) -> None:
        """Drop all client connections once; see `Server.drop_connections`."""
        self._check_running()
        await self._grpc.clients.drop()
        self._disconnect_clients()

    # ---- memory

    @asynccontextmanager
    async def trace_memory(self) -> "AsyncIterator[MemoryTrace]":
        """Trace the server's allocations in a block; see `Server.trace_memory`."""
        from miniet.embedded.trace import MemoryTrace

        was_tracing = tracemalloc.is_tracing()
        await self._commit()
        await self.set_tracing(True)
        try:
            trace = MemoryTrace(await self.capture())
            yield trace
            await self._commit()
            trace.after = await self.capture()
            if trace.after.traced is None:
                raise RuntimeError(
                    "tracing was turned off inside trace_memory(); keep tracing on "
                    "until the block ends"
                )
        finally:
            if self.is_running and not was_tracing:
                await self.set_tracing(False)

    @asynccontextmanager
    async def memory_budget(self, limit: str | int) -> AsyncIterator[None]:
        """Limit how much a block would grow etcd; see `Server.memory_budget`."""
        from miniet.embedded.budget import Budget

        await self._commit()
        generation = self._generation
        budget = Budget(limit, self._member, self.config.emulate)
        yield
        await self._commit()
        if generation != self._generation:
            raise RuntimeError(
                "a memory budget cannot span a reset or restart; enter "
                "memory_budget() after the reset or restart"
            )
        if violation := budget.violation():
            raise AssertionError(violation)

    async def _commit(self) -> None:
        self._check_running()
        await time_travel.settle(self._driver)
        self._member.backend.commit()

    # ---- lifecycle

    async def _start(self, listening: Sequence[Listening] | None) -> None:
        self._disconnect_clients()
        self._loop_thread = threading.current_thread()
        await super()._start(listening)
        self._had_outage |= self._generation > 0
        self._generation += 1
        self._root = RootClient(each.method for each in self._calls.values())
        self._faults = Faults(self._driver, self._calls, self._grpc.clients)
        self._to_stop.push_async_callback(self._release)
        await self._add_users()
        self._initial_members = [*self._member.engine.membership.members]

    async def _release(self) -> None:
        with suppress(RequestError):  # a failed member cannot disarm an alarm
            await self._faults.clear()
        self._disconnect_clients()
        del self._root, self._faults

    async def _add_users(self) -> None:
        """Create `users`; if the data has its own, check them and change nothing."""
        if not self._users:
            return
        if not self._member.engine.auth.is_enabled:
            await enable_auth(self._root, self._users)
            self._default_user = "root"
            return
        for name, password in self._given_users.items():
            if not await can_log_in(self._root, name, password):
                raise ConfigError(
                    "the existing data has authentication enabled, and rejects the "
                    f"user {name!r} with this password; set users= to the existing "
                    "users and their passwords"
                )
        if not await can_log_in(self._root, "root", self._users["root"]):
            self._default_user = next(iter(self._given_users))

    def _disconnect_clients(self) -> None:
        """Make our own clients reconnect without waiting for gRPC's backoff."""
        for client in [*self._clients.values()]:
            client.close()

    def _can_reset_in_place(self) -> bool:
        engine = self._member.engine
        return not (
            self._seed
            or self._cluster_port
            or self._driver.failed
            or engine.versions.downgrade_target
            or [*engine.membership.members] != self._initial_members
        )

    async def _reset_in_place(self) -> bool:
        """Reset without closing connections; return False if it takes a restart."""
        if not self._can_reset_in_place():
            return False
        self._generation += 1
        if self._grpc.clients.is_refusing or self._member.engine.auth.is_enabled:
            self._disconnect_clients()
        await self._faults.clear()
        await self._grpc.end_streams()
        await sleep(0)  # a cancelled lock request deletes its key
        await time_travel.settle(self._driver)
        try:
            self._member.engine.reset()
        except BackendBusyError:  # a snapshot or hash is being read
            return False
        self._driver.wake()
        await self._add_users()
        return True


def _configure(
    config: Config, settings: Mapping[str, Any], certificates: Certificates | None
) -> Config:
    """Apply settings on top of a free loopback port and generated certificates."""
    defaults: dict[str, Any] = {}
    if has_default_address(config):
        is_tls = certificates or settings.get("cert_file") or settings.get("auto_tls")
        defaults["listen_client_urls"] = f"http{'s' if is_tls else ''}://127.0.0.1:0"
    if certificates:
        defaults |= {"cert_file": certificates.cert, "key_file": certificates.key}
        if settings.get("client_cert_auth", config.client_cert_auth):
            defaults["trusted_ca_file"] = certificates.ca
    config = with_settings(config, {**defaults, **settings})
    if certificates and not config.https_urls:
        raise ConfigError("tls=True needs an https:// URL in listen_client_urls")
    return config
