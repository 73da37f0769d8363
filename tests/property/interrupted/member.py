"""A server without sockets or threads, on real files and a `VirtualLoop`."""

import asyncio
from contextlib import aclosing
from contextvars import copy_context
from random import Random

from miniet.embedded.data import RootClient, _RootCall
from miniet.pb import rpc_pb2
from miniet.server.member.bootstrap import build_member
from miniet.server.member.cluster_member import ClusterMember
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.rpc.recorders import Durations
from miniet.server.services.cluster import ClusterService
from miniet.server.services.kv import KvService
from miniet.server.services.lease import LeaseService
from miniet.server.services.maintenance import MaintenanceService
from miniet.server.settings.config import Config
from tests.simulation.loop import OWNER
from tests.simulation.machine import VirtualClock

SNAPSHOT_COUNT = 8
SETTINGS = {
    "snapshot_count": SNAPSHOT_COUNT,
    "snapshot_catchup_entries": 1,
    "max_wals": 1,
    "max_snapshots": 1,
    "compaction_batch_limit": 5,
    "compaction_sleep_interval_s": 0.1,  # a periodic commit follows each batch
    "backend_batch_limit": 10,
    "max_learners": 4,
    "strict_reconfig_check": False,
}


class Member:
    """A member that starts and stops like the server's `MemberServer`.

    `Wires` can connect it to its peers, in place of a simulated `Machine`.

    error: the fatal error since the last startup, if any.
    on_commit: called after each commit of the backend.
    """

    def __init__(self, directory, wires=None):
        self.directory, self._wires = directory, wires
        self.built = self.peer = self.error = None
        self.on_commit = lambda: None
        self._tasks = []

    def spawn(self, work):
        context = copy_context()
        context.run(OWNER.set, self)
        self._tasks.append(asyncio.create_task(work, context=context))
        return self._tasks[-1]

    def bug(self, text):
        self._fail(AssertionError(text))

    def _fail(self, error):
        self.error = self.error or error

    async def start(self, joined=None, **settings):
        """Open the files and begin to replay the log."""
        self.error = None
        await self.spawn(self._start(Config(**SETTINGS | settings), joined))

    async def _start(self, config, joined):
        clock, durations = VirtualClock(asyncio.get_running_loop()), Durations()
        self.built = build_member(
            config, self.directory, (), clock, Random(0), durations, joined=joined
        )
        self.engine, self.backend = self.built.engine, self.built.backend
        self.backend._on_commit = lambda seconds: self.on_commit()
        driver = self.driver = Driver(
            self.engine,
            _SlowLog(self.built.log),
            durations,
            tick_s=config.heartbeat_interval_ms / 1000,
            commit_interval_s=config.backend_batch_interval_s,
            compaction_pause_s=config.compaction_sleep_interval_s,
            on_failure=self._fail,
        )
        calls = LeaderCalls(driver)
        services = (
            KvService(driver, config.max_txn_ops),
            LeaseService(driver, durations, calls),
            ClusterService(driver, calls, lambda: None),
            MaintenanceService(driver, self.backend, durations, is_durable=True),
        )
        self._client = RootClient(m for each in services for m in each.methods())
        driver.start()
        self.spawn(self._watch_startup())
        if self._wires:
            self.peer = ClusterMember(driver, self.backend, calls, is_durable=True)
            self._wires.join(self, self.built, self.peer)
        else:
            self.engine.campaign_soon()

    async def _watch_startup(self):
        try:
            await self.driver.wait_serving()
        except Exception as error:
            self._fail(error)

    async def call(self, method, request):
        return await self.spawn(self._client.call(method, request))

    async def download_backup(self):
        return await self.spawn(self._download_backup())

    async def _download_backup(self):
        path, content = "/etcdserverpb.Maintenance/Snapshot", b""
        parts = self._client._local.stream(_RootCall(), path, rpc_pb2.SnapshotRequest())
        async with aclosing(parts):
            async for part in parts:
                content += part.blob
                await asyncio.to_thread(int)  # a step at which the client can cancel
        return content

    async def stop(self):
        built, peer, self.built, self.peer = self.built, self.peer, None, None
        if built is None:
            return
        try:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            if peer:
                await peer.stop()
            await self.driver.stop()
        finally:
            built.close(commit=not self.driver.failed)


class _SlowLog:
    """A log proxy that reports a fixed sync duration, to keep the step order fixed."""

    last_sync_s = 1.0

    def __init__(self, log):
        self._log = log

    def __getattr__(self, name):
        return getattr(self._log, name)
