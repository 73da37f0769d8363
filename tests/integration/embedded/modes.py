"""Every way to run a server, behind the blocking API of `Server`."""

import asyncio
import threading
from contextlib import AbstractAsyncContextManager, contextmanager
from inspect import isawaitable

import pytest

import miniet
from miniet.embedded.cluster.real_etcd import RealEtcd
from tests.support.binaries import find_binary

MINIET = ["thread", "process", "member", "async"]
REAL = pytest.param("etcd", marks=pytest.mark.etcd)


class Blocking:
    """Uses an object of the async API, whose event loop runs on another thread."""

    def __init__(self, target, loop):
        self._target, self._loop = target, loop

    def __getattr__(self, name):
        found = getattr(self._target, name)
        if not callable(found):
            return found
        return lambda *arguments, **keywords: self._run(found, *arguments, **keywords)

    def __iter__(self):
        return iter(self._target)

    def __enter__(self):
        value = self.__aenter__()
        return None if value is None else Blocking(value, self._loop)

    def __exit__(self, *error):
        return self.__aexit__(*error)

    def _run(self, method, *arguments, **keywords):
        async def call():
            result = method(*arguments, **keywords)
            return await result if isawaitable(result) else result

        result = asyncio.run_coroutine_threadsafe(call(), self._loop).result()
        is_block = isinstance(result, AbstractAsyncContextManager)
        return Blocking(result, self._loop) if is_block else result


@contextmanager
def started(mode, **settings):
    """Yield a running server, and its `reset`."""
    if mode == "member":
        with miniet.Cluster(1, has_gates=False, **settings) as cluster:
            member = cluster.members[0]
            member.advance = cluster.advance
            yield member, cluster.reset
    elif mode == "async":
        with running_loop() as loop:
            server = Blocking(miniet.AsyncServer(**settings), loop)
            with server:
                yield server, server.reset
    elif mode == "etcd":
        binary = find_binary("etcd", "3.6") or pytest.skip("needs etcd 3.6")
        with RealEtcd(str(binary), **settings) as server:
            yield server, server.reset
    else:
        with miniet.Server(process=mode == "process", **settings) as server:
            yield server, server.reset


@contextmanager
def running_loop():
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield loop
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.run_until_complete(loop.shutdown_default_executor())
        loop.close()
