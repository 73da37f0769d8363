"""What a stranger may do to the peer port, and what a member's answer may do.

Each row costs the connection that brings it, and nothing else: the members go on.
"""

import asyncio
from pathlib import Path

import pytest

from miniet.peer import Identity, encode_framed, encode_message
from miniet.raft import Message, MessageType, RaftInvariantError, Snapshot
from miniet.server.peers.pages import MESSAGE_BYTES_MAX
from tests.support.raft_member import wait_until
from tests.unit.server.peers.listeners import CLUSTER_ID, Listener, pair, talk

SENDER = Identity(3, CLUSTER_ID, "3.6.14", ("http://127.0.0.1:1",))
HEARTBEAT = Message(MessageType.HEARTBEAT, to=2, sender=1, term=5, entries=[])
FOR_ANOTHER = Message(MessageType.SNAP, to=7, sender=3, snapshot=Snapshot(9, 5))


def ask(
    line: str, body: bytes = b"", to: int | None = None, **headers: str | None
) -> bytes:
    """Return a request of member 3, which is none; a header of None is left out."""
    sent = {"Host": "x", "Connection": "close", **SENDER.request_headers(to)}
    sent |= {"Content-Length": str(len(body))} if body else {}
    sent |= {name.replace("_", "-"): value for name, value in headers.items()}  # type: ignore[misc]
    lines = [f"{name}: {value}" for name, value in sent.items() if value is not None]
    return "\r\n".join([f"{line} HTTP/1.1", *lines, "", ""]).encode() + body


REQUESTS: dict[str, tuple[bytes, bytes]] = {
    "no HTTP": (b"\x00\x01\x02" * 1000, b"400 Bad Request"),
    "endless headers": (b"GET / HTTP/1.1\r\nA: " + b"a" * 100_000, b"431 "),
    "no path": (ask("GET /nothing"), b"404 page not found\n"),
    "method of streams": (ask("POST /raft/stream/message/3"), b"405 Method"),
    "method of messages": (ask("GET /raft"), b"405 Method"),
    "other cluster": (
        ask("GET /raft/stream/message/3", X_Etcd_Cluster_ID="1"),
        b"412 Precondition Failed|cluster ID mismatch\n",
    ),
    "no version": (
        ask("POST /raft", b"x", X_Server_Version=None),
        b"412 Precondition Failed|incompatible version\n",
    ),
    "stranger": (
        ask("GET /raft/stream/message/3", to=2),
        b"404 Not Found|error sender not found\n",
    ),
    "former member": (
        ask("GET /raft/stream/message/99", to=2),
        b"410 Gone|removed member\n",
    ),
    "no message": (
        ask("POST /raft", b"\xff\xff"),
        b"400 Bad Request|error unmarshalling raft message\n",
    ),
    "message of a former member": (
        ask("POST /raft", encode_message(Message(MessageType.APP, 2, 0x99))),
        b"500 Internal Server Error|error processing raft message\n",
    ),
    "too long": (
        ask("POST /raft", Content_Length=str(MESSAGE_BYTES_MAX + 1)),
        b"413 ",
    ),
    "no snapshot": (
        ask("POST /raft/snapshot", bytes(8) + encode_message(HEARTBEAT)),
        b"400 Bad Request|wrong raft message type\n",
    ),
    "snapshot for another": (
        ask("POST /raft/snapshot", encode_framed(FOR_ANOTHER)),
        b"500 Internal Server Error|error processing raft message\n",
    ),
    "endless snapshot message": (
        ask("POST /raft/snapshot", b"\x7f" * 5000),
        b"400 Bad Request|failed to decode raft message (",
    ),
    "empty snapshot": (
        ask("POST /raft/snapshot"),
        b"400 Bad Request|failed to decode raft message (unexpected EOF)\n",
    ),
    "nonsense chunks": (
        ask("POST /raft/snapshot", Transfer_Encoding="chunked") + b"xyz\r\n",
        b"",
    ),
    "no lease": (ask("POST /leases", b"\xff"), b"400 "),
    "no revision": (ask("GET /members/hashkv", b"[]"), b"400 "),
    "no member": (ask("POST /members/promote/x"), b"404 "),
}


def test_malformed_request_affects_only_its_own_connection(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            two._removed.add(0x99)
            for name, (request, answer) in REQUESTS.items():
                said = await talk(two.url, request)
                for part in answer.split(b"|"):
                    assert part in said, f"{name}: {said!r}"
            one.network.send([HEARTBEAT])
            await wait_until(lambda: two.messages)
            assert two.messages == [HEARTBEAT]
            assert not [*tmp_path.joinpath("two").iterdir()]

    asyncio.run(main())


@pytest.mark.extended
@pytest.mark.parametrize(
    "answer",
    [
        b"\x00" * 100,
        b"HTTP/1.1 200 OK\r\n" + b"A: " + b"a" * 1_000_000,
        b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc",
        b"HTTP/1.1 200 OK\r\nX-Server-Version: 3.6.14\r\nX-Etcd-Cluster-Id: c1\r\n"
        b"Content-Length: 99999\r\n\r\n" + b"\x7f" * 999,
        b"",
    ],
    ids=["no HTTP", "endless headers", "no stream", "no messages", "nothing"],
)
def test_peer_with_a_malformed_response_is_redialed(
    tmp_path: Path, answer: bytes
) -> None:
    asked: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(await reader.readuntil(b"\r\n"))
        writer.write(answer)
        writer.close()

    async def main() -> None:
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        async with server, Listener(tmp_path) as one:
            one.join(1, CLUSTER_ID, {2: (f"http://127.0.0.1:{port}",)})
            await wait_until(lambda: len(asked) > 4)
            assert one.network.active_since_s(2) is None
            assert one.messages == []

    asyncio.run(main())


def test_message_with_a_forged_sender_is_dropped(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            forged = Message(MessageType.HEARTBEAT, to=2, sender=7, term=9)
            await wait_until(lambda: len(one.network._peers[2]._outgoing) == 2)
            one.network.send([forged, HEARTBEAT])
            await wait_until(lambda: two.messages)
            assert two.messages == [HEARTBEAT]

    asyncio.run(main())


def test_number_of_remembered_unknown_peers_is_bounded(tmp_path: Path) -> None:
    async def main() -> None:
        async with Listener(tmp_path) as one:
            one.join(1, CLUSTER_ID, {})
            for number in range(100):
                line, sender = "GET /raft/stream/message/3", f"{number + 2:x}"
                await talk(one.url, ask(line, to=1, X_Server_From=sender))
            assert len(one.network._strangers) < 50

    asyncio.run(main())


@pytest.mark.parametrize(
    "url", ["http://a:99999", "ftp://a:1", "http://[", "http://" + 70 * "ä" + ":1"]
)
def test_peer_with_an_undialable_url_is_reported_unreachable(
    tmp_path: Path, url: str
) -> None:
    async def main() -> None:
        async with Listener(tmp_path) as one:
            one.join(1, CLUSTER_ID, {2: (url,)})
            one.network.send([HEARTBEAT])
            await wait_until(lambda: one.unreachable == [2])

    asyncio.run(main())


def test_a_message_that_contradicts_the_log_ends_its_stream(tmp_path: Path) -> None:
    async def main() -> None:
        async with pair(tmp_path) as (one, two):
            two.error = RaftInvariantError("tocommit(9) is out of range")
            await wait_until(lambda: len(one.network._peers[2]._outgoing) == 2)
            one.network.send([HEARTBEAT])
            await wait_until(lambda: one.network.statistics().peers[0].lost_total)
            assert two.messages == [HEARTBEAT]
            await wait_until(lambda: len(one.network._peers[2]._outgoing) == 2)
            assert not two.failure
            # Said again, it is true: this member has lost entries.
            one.network.send([HEARTBEAT])
            await wait_until(lambda: two.failure == "tocommit(9) is out of range")

    asyncio.run(main())
