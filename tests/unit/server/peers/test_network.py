"""Two members and their connections, over real sockets."""

import asyncio
import socket
from pathlib import Path

import pytest

from miniet.peer import MessageWriter, PeerRules
from miniet.raft import Entry, Message, MessageType, Snapshot
from miniet.releases import release_of
from miniet.server.peers.outgoing import QUEUE_MESSAGES_MAX, OutgoingStream
from tests.support.raft_member import wait_until
from tests.unit.server.peers.listeners import CLUSTER_ID, Database, Listener, pair

MIB = 1024 * 1024
HEARTBEAT = Message(MessageType.HEARTBEAT, to=2, sender=1, term=5, entries=[])


def append(index: int, data: bytes = b"put") -> Message:
    """Return the message with entry `index + 1` of term 5."""
    return Message(
        MessageType.APP, 2, 1, 5, 5, index, [Entry(5, index + 1, data=data)], index
    )


def database(index: int = 9) -> Message:
    return Message(MessageType.SNAP, 2, 1, 5, snapshot=Snapshot(index, 5, data=b"{}"))


async def streams_stand(*members: Listener) -> None:
    """Wait until all messages of these members have a stream."""
    await wait_until(
        lambda: all(
            len(peer._outgoing) == 2
            for member in members
            for peer in member.network._peers.values()
        )
    )


def test_messages_arrive_in_order_on_streams(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            await streams_stand(one, two)
            large = append(0, bytes(2 * MIB))
            appends = [large, *map(append, range(1, 500))]
            one.network.send(appends)
            one.network.send([HEARTBEAT])
            await wait_until(lambda: len(two.messages) == 501)
            received = [each for each in two.messages if each.type == MessageType.APP]
            assert received == appends
            assert HEARTBEAT in two.messages
            assert one.unreachable == []
            (held,) = one.network.statistics().peers
            assert held.queued_count == 0
            assert held.sent_bytes_total > 2 * MIB

    asyncio.run(main())


def test_announced_release_arrives_before_the_next_message(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            await streams_stand(one, two)
            assert two.heard == {1: PeerRules(release_of("3.6.14"), is_fixed=True)}
            one.network.announce("3.4.9", [2])
            one.network.send([append(0)])
            await wait_until(lambda: two.messages)
            assert two.heard == {1: PeerRules(release_of("3.4.9"), is_fixed=False)}

    asyncio.run(main())


def test_reply_to_an_unknown_peer_goes_to_its_advertised_url(tmp_path: Path) -> None:
    async def main() -> None:
        async with Listener(tmp_path) as leader, Listener(tmp_path) as joining:
            joining.join(2, CLUSTER_ID, {})  # nobody has told it of the leader
            leader.join(1, CLUSTER_ID, {2: (joining.url,)})
            leader.network.send([HEARTBEAT])
            await wait_until(lambda: joining.messages)
            answer = Message(MessageType.HEARTBEAT_RESP, 1, 2, 5, entries=[])
            joining.network.send([answer])
            await wait_until(lambda: leader.messages)
            assert (joining.messages, leader.messages) == ([HEARTBEAT], [answer])

    asyncio.run(main())


def test_full_send_queue_drops_messages_and_reports_the_drop(tmp_path: Path) -> None:
    async def main() -> None:
        async with Listener(tmp_path) as one:
            one.join(1, CLUSTER_ID, {2: ("http://127.0.0.1:1",)})
            one.network.send([HEARTBEAT] * 100)
            await asyncio.sleep(0)
            assert 0 < len(one.unreachable) < 100
            await wait_until(lambda: len(one.unreachable) == 100)
            assert one.network.statistics().peers[0].failures_total == 100

    asyncio.run(main())
    stream = OutgoingStream(MessageWriter(), lambda stream: None)
    assert all(stream.send(HEARTBEAT) for _ in range(QUEUE_MESSAGES_MAX))
    assert not stream.send(HEARTBEAT)


def test_a_member_is_active_while_it_is_connected(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            await streams_stand(one, two)
            assert one.network.active_since_s(2) is not None
            assert one.network.active_since_s(3) is None
            await two.network.stop()
            await wait_until(lambda: one.network.active_since_s(2) is None)
            one.network.set_members({})
            assert one.network.statistics().peers == []

    asyncio.run(main())


def test_snapshot_database_arrives_intact(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            source = Database([bytes((number,)) * 70_000 for number in range(50)])
            one.network.send_snapshot(database(), source)
            await wait_until(lambda: source.closed_count)
            assert one.reports == [(2, True)]
            assert source.closed_count == 1
            ((message, path),) = two.snapshots
            assert message.snapshot == database().snapshot
            assert path.parent == tmp_path / "two"
            assert path.read_bytes() == b"".join(source.chunks())

    asyncio.run(main())


def test_failed_snapshot_transfer_leaves_no_files(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            broken = Database([bytes(3 * MIB)], OSError("disk error"))
            one.network.send_snapshot(database(), broken)
            await wait_until(lambda: one.reports)
            two._removed.add(1)
            refused = Database([bytes(3 * MIB)])
            one.network.send_snapshot(database(), refused)
            await wait_until(lambda: refused.closed_count)
            assert one.reports == [(2, False), (2, False)]
            assert (broken.closed_count, refused.closed_count) == (1, 1)
            await wait_until(lambda: not list(tmp_path.joinpath("two").iterdir()))
            assert two.snapshots == []

    asyncio.run(main())


def test_snapshot_transfer_to_a_stalled_peer_fails_and_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("miniet.server.peers.snapshots.SILENCE_S_MAX", 0.01)

    async def main() -> None:
        # The system takes connections for a member that is stopped.
        with socket.create_server(("127.0.0.1", 0)) as stopped:
            url = f"http://127.0.0.1:{stopped.getsockname()[1]}"
            async with Listener(tmp_path) as one:
                one.join(1, CLUSTER_ID, {2: (url,)})
                source = Database([bytes(MIB)])
                one.network.send_snapshot(database(), source)
                assert one.network.statistics().snapshots_sending_count == 1
                await wait_until(lambda: source.closed_count)
                assert one.reports == [(2, False)], (
                    "the failed transfer to a silent member must be reported to raft"
                )
                assert source.closed_count == 1

    asyncio.run(main())


def test_peer_responds_to_probe_and_lease_requests(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, _):
            status, body = await one.network.fetch(2, "GET", "/raft/probing")
            assert (status, body[:16]) == (200, b'{"OK":true,"Now"')
            renewal = await one.network.fetch(2, "POST", "/leases", b"\x08\x05")
            assert renewal == (404, b"lease not found\n")

    asyncio.run(main())


def test_snapshot_database_is_closed_if_the_member_stops_before_sending_it(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, _):
            source = Database([b"unsent"])
            one.network.send_snapshot(database(), source)
            await one.network.stop()
            assert source.closed_count == 1

    asyncio.run(main())
