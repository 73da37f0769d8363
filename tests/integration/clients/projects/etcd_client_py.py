import asyncio

import pytest
from etcd_client import Client, GRPCStatusError


def test_put_and_fault(etcd):
    async def main():
        async with Client([*etcd.client_urls]).connect() as client:
            await client.put(b"key", b"value")
            with (
                etcd.no_space(),
                pytest.raises(GRPCStatusError, match="space exceeded"),
            ):
                await client.put(b"key", b"lost")

    asyncio.run(main())
    assert etcd.dump() == {"key": "value"}
