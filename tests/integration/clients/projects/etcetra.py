import asyncio

from etcetra import EtcdClient, HostPortPair


def test_lease(etcd):
    async def main():
        async with EtcdClient(HostPortPair(etcd.host, etcd.port)).connect() as client:
            await client.put("key", "value", lease=await client.grant_lease(60))
            assert await client.get("key") == "value"
            etcd.advance(60)
            assert await client.get("key") is None

    asyncio.run(main())
