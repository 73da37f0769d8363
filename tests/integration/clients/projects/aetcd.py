import asyncio

import aetcd
import pytest


def test_lease_and_fault(etcd):
    async def main():
        async with aetcd.Client(etcd.host, etcd.port) as client:
            await client.put(b"key", b"value", lease=await client.lease(60))
            assert etcd.dump() == {"key": "value"}
            etcd.advance(60)
            assert await client.get(b"key") is None
            with etcd.failing("Put"), pytest.raises(aetcd.ConnectionFailedError):
                await client.put(b"key", b"value")

    asyncio.run(main())
