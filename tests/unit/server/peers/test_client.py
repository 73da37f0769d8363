"""An exchange whose caller has left, at any point of the answer."""

import asyncio
import socket

import pytest

from miniet.server.peers.client import Exchange

HEAD = b"HTTP/1.1 410 Gone\r\nContent-Length: 15\r\n\r\n"
BODY = b"removed member\n"


@pytest.mark.parametrize(
    "arrived_bytes", [0, 10, len(HEAD)], ids=["nothing", "part of the head", "head"]
)
def test_response_to_a_cancelled_request_is_dropped(arrived_bytes: int) -> None:
    taken: list[bytes] = []

    async def main() -> None:
        near, far = socket.socketpair()
        _, exchange = await asyncio.get_running_loop().create_connection(
            lambda: Exchange("member", lambda head: taken.append), sock=near
        )
        with far:
            exchange.data_received(HEAD[:arrived_bytes])
            # A cancelled task cancels its future at once, but closes the connection
            # only in the next round of the loop.
            (exchange.done if exchange.head.done() else exchange.head).cancel()
            try:
                exchange.data_received(HEAD[arrived_bytes:] + BODY)
            finally:
                exchange.close()

    asyncio.run(main())
    assert taken == []
