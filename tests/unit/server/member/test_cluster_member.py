"""A follower whose peer port gets databases: twice, too late, damaged, or none."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from miniet import AsyncServer, Config, Server
from miniet.backend import mapped_file
from miniet.common.schema import META_BUCKET
from miniet.common.steps import step_items
from miniet.embedded.cluster.ports import free_ports
from miniet.engine import Engine
from miniet.peer import Identity, encode_framed, encode_message
from miniet.raft import ConfState, Message, MessageType, Snapshot
from miniet.server.member.cluster_member import ClusterMember
from miniet.server.peers.client import request
from tests.support.api_client import ApiClient
from tests.support.proc import needs_proc
from tests.support.raft_member import wait_until
from tests.support.stores import pairs

INDEX, TERM = 100, 5


@pytest.fixture(scope="module")
def database() -> bytes:
    """A bbolt file with one key, of a cluster of two."""
    config = Config(
        listen_client_urls=("http://127.0.0.1:0",),
        listen_peer_urls=(f"http://127.0.0.1:{free_ports(1)[0]}",),
    )
    with Server(config=config) as server, ApiClient(server.endpoint) as client:
        client.call("MemberAdd", peerURLs=["http://127.0.0.1:1"], isLearner=True)
        client.put(b"key", b"value")
        *parts, _checksum = client.snapshot()
    return b"".join(part.blob for part in parts)


class Follower:
    """One member of two; the test speaks for the other one, the leader."""

    def __init__(self, directory: Path) -> None:
        self._url, other_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        config = Config(
            name="follower",
            listen_client_urls=("http://127.0.0.1:0",),
            listen_peer_urls=(self._url,),
            # The default URL gives it the id of the member that made the database.
            initial_cluster=f"follower=http://localhost:2380,leader={other_url}",
        )
        self.server = AsyncServer(directory, config=config)
        self._snap_dir = directory / "member" / "snap"
        self._own_id = config.member_id
        (leader_id,) = config.founders.keys() - {self._own_id}
        self._leader = Identity(leader_id, config.cluster_id, "3.6.14", (other_url,))

    @property
    def engine(self) -> Engine:
        return self.server._member.engine

    @property
    def databases(self) -> list[str]:
        """Names of its databases, besides the backend's own files."""
        names = {path.name for path in self._snap_dir.glob("*db*")}
        return sorted(names - {"db", "db-lock"})

    async def post(self, database: bytes | None) -> int:
        """Post the leader's SNAP message; return the HTTP status."""
        ids = self._own_id, self._leader.member_id
        snapshot = Snapshot(INDEX, TERM, ConfState(voters=tuple(sorted(ids))))
        message = Message(MessageType.SNAP, *ids, TERM, snapshot=snapshot)
        if database is None:
            path, body = "/raft", encode_message(message)
        else:
            path, body = "/raft/snapshot", encode_framed(message) + database
        headers = self._leader.request_headers()
        head, _ = await request(self._url, None, "POST", path, headers, body)
        return head.status

    async def wait_installed(self) -> None:
        await wait_until(lambda: self.engine.applied_index == INDEX)
        assert pairs(self.engine.store) == {b"key": b"value"}


def run(claim: Callable[[Follower], Awaitable[None]], directory: Path) -> None:
    """Run a claim on a member that waits for its first leader."""

    async def main() -> None:
        follower = Follower(directory)
        server = follower.server
        starting = asyncio.create_task(server.start())

        def is_listening() -> bool:
            if starting.done():
                starting.result()
            return hasattr(server, "_driver") and server._driver.link is not None

        try:
            await wait_until(is_listening)
            await claim(follower)
        finally:
            starting.cancel()
            await asyncio.wait([starting])

    asyncio.run(main())


def test_snapshot_received_several_times_concurrently_is_installed(
    tmp_path: Path, database: bytes
) -> None:
    async def claim(follower: Follower) -> None:
        statuses = await asyncio.gather(*(follower.post(database) for _ in range(4)))
        assert statuses == [204] * 4
        await follower.wait_installed()

    run(claim, tmp_path)


def test_corrupt_snapshot_is_rejected_and_the_pending_snapshot_installs(
    tmp_path: Path, database: bytes
) -> None:
    async def claim(follower: Follower) -> None:
        statuses = []

        def maintenance():  # the switch waits for its end
            while len(statuses) < 2:
                yield step_items()

        busy = asyncio.create_task(follower.server._driver.run_exclusive(maintenance()))
        await wait_until(lambda: follower.engine.is_applying)
        statuses.append(await follower.post(database))
        statuses.append(await follower.post(bytes(len(database))))
        await busy
        await follower.wait_installed()
        assert (statuses, follower.databases) == ([204, 500], [])

    run(claim, tmp_path)


@needs_proc
@pytest.mark.patching
def test_follower_preloads_the_pages_of_a_database_received_from_the_leader(
    tmp_path, database, monkeypatch
):
    """RSS cannot show this, because rebuilding the index also reads every value."""

    async def claim(follower):
        preloaded, path = [], follower.engine.backend.path

        def populate(address, length):
            preloaded.append((address, path.stat().st_ino))

        monkeypatch.setattr(mapped_file, "populate", populate)
        await follower.post(database)
        await follower.wait_installed()
        await wait_until(lambda: preloaded)
        assert preloaded == [(mapped_file.map_address(path), path.stat().st_ino)]

    run(claim, tmp_path)


def test_a_stalled_backup_does_not_delay_the_leaders_snapshot(tmp_path, database):
    async def claim(follower):
        backend = follower.engine.backend
        backend.batch_tx.put(META_BUCKET, b"marker", b"old")
        backend.commit()
        with backend.read_tx() as backup:
            await follower.post(database)
            await follower.wait_installed()
            assert backup.get(META_BUCKET, b"marker") == b"old"

    run(claim, tmp_path)


def test_snapshot_database_that_raft_does_not_need_is_removed(
    tmp_path: Path, database: bytes
) -> None:
    async def claim(follower: Follower) -> None:
        await follower.post(database)
        await follower.wait_installed()
        assert await follower.post(database) == 204
        await wait_until(lambda: not follower.databases)

    run(claim, tmp_path)


def test_a_snapshot_without_a_database_is_ignored(
    tmp_path: Path, database: bytes
) -> None:
    async def claim(follower: Follower) -> None:
        await follower.post(None)
        assert follower.engine.statistics().raft.committed < INDEX
        await follower.post(database)
        await follower.wait_installed()

    run(claim, tmp_path)


def test_member_restarts_with_a_consistent_index_below_its_snapshot(
    tmp_path: Path, database: bytes
) -> None:
    """etcd 3.4 does not count membership changes in the index of its database."""

    async def install(follower: Follower) -> None:
        await follower.post(database)
        await follower.wait_installed()

    run(install, tmp_path)
    run(Follower.wait_installed, tmp_path)


@pytest.mark.parametrize("stops_first", [False, True])
def test_stop_closes_read_transactions_of_outgoing_snapshots(
    tmp_path: Path, stops_first: bool
) -> None:
    async def claim(follower: Follower) -> None:
        member, engine = follower.server._driver.link, follower.engine
        assert isinstance(member, ClusterMember)
        await wait_until(lambda: engine.applied_index)
        engine.peers.snapshot_requests.append(Message(MessageType.SNAP, to=7))
        if stops_first:
            await member.stop()
        member.end_turn()
        if not stops_first:
            await member.stop()
        assert not follower.server._member.backend._open_read_txs

    run(claim, tmp_path)
