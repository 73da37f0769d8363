"""Requests to a member share connections."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import pytest

from miniet.server.peers.pool import CONNECTIONS_MAX, ConnectionPool


@asynccontextmanager
async def echo_server(responses_max=10_000, header=b""):
    """Yield a pool, a function that asks through it, and the accepted connections.

    The server drops a connection at the request after `responses_max` responses.
    """
    accepted = []

    async def serve(reader, writer):
        accepted.append(asyncio.current_task())
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            for number in range(responses_max + 1):
                path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
                if number < responses_max:
                    head = b"HTTP/1.1 200 OK\r\n%bContent-Length: %d\r\n\r\n"
                    writer.write(head % (header, len(path)) + path)

    async def ask(number):
        _, body = await pool.request(url, "GET", f"/{number}", {}, b"")
        assert body == b"/%d" % number

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with closing(ConnectionPool(lambda: None)) as pool:
            yield pool, ask, accepted
        await asyncio.wait_for(asyncio.gather(*accepted), 10)


@pytest.mark.parametrize(
    ("server", "connections"),
    [({}, 1), ({"responses_max": 2}, 3), ({"header": b"Connection: close\r\n"}, 6)],
    ids=["keep-alive", "dropped when reused", "close"],
)
def test_a_connection_is_reused_while_the_member_allows_it(server, connections):
    async def main():
        async with echo_server(**server) as (_, ask, accepted):
            for number in range(6):
                await ask(number)
            assert len(accepted) == connections

    asyncio.run(main())


def test_a_new_connection_that_fails_is_not_retried():
    async def main():
        async with echo_server(responses_max=0) as (_, ask, accepted):
            with pytest.raises(ConnectionError):
                await ask(1)
            assert len(accepted) == 1

    asyncio.run(main())


def test_connection_count_is_limited_and_idle_connections_are_closed():
    async def main():
        async with echo_server() as (pool, ask, accepted):
            await asyncio.gather(*map(ask, range(3 * CONNECTIONS_MAX)))
            pool.close_unused()
            await ask(1)
            assert len(accepted) == CONNECTIONS_MAX
            pool.close_unused()
            while len(left := [task for task in accepted if not task.done()]) > 1:
                await asyncio.wait(left, return_when=asyncio.FIRST_COMPLETED)
            await ask(2)
            assert len(accepted) == CONNECTIONS_MAX

    asyncio.run(asyncio.wait_for(main(), 30))
