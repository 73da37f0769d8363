"""Requests of one stream overlap; their responses keep the order."""

import asyncio

import pytest

from miniet.server.rpc.pipelining import respond_concurrently


class Stream:
    def __init__(self, requests):
        self._requests = iter(requests)
        self.sent = []

    async def receive(self):
        request = next(self._requests, None)
        if isinstance(request, Exception):
            raise request
        return request

    async def send(self, result):
        self.sent.append(result)


def test_responses_keep_their_order_and_concurrency_is_limited():
    running, counts = set(), []

    async def handle(number):
        running.add(number)
        counts.append(len(running))
        for _ in range(20 - number):
            await asyncio.sleep(0)
        running.remove(number)
        return number

    stream = Stream(range(20))
    asyncio.run(respond_concurrently(stream, handle, 5))
    assert (stream.sent, max(counts)) == (list(range(20)), 5)


@pytest.mark.parametrize("bad", ["x", ValueError()], ids=["handler", "receive"])
def test_an_error_follows_the_earlier_responses_and_leaves_no_task(bad):
    async def handle(text):
        await asyncio.sleep(3600 if text == "3" else 0)
        return int(text)

    async def main():
        with pytest.raises(ValueError):  # noqa: PT011
            await respond_concurrently(stream, handle, 5)
        await asyncio.sleep(0)
        assert len(asyncio.all_tasks()) == 1

    stream = Stream(["1", "2", bad, "3"])
    asyncio.run(main())
    assert stream.sent == [1, 2]
