"""The ways to run one member, each as a function that returns a context manager."""

import asyncio
import inspect
import shutil
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from threading import Thread
from typing import Any

import miniet

type Start = Callable[..., AbstractContextManager[Any]]

ETCD = Path.home() / ".cache/miniet/etcd/3.6.14/etcd"


def etcd_binary() -> str:
    """Return the path of the real etcd that the rows compare with."""
    if not shutil.which(ETCD):
        raise FileNotFoundError(f"no {ETCD}; run tests/conformance/api/install_etcd")
    return str(ETCD)


def node() -> AbstractContextManager[Any]:
    return miniet.ToyNode()


def thread(**settings: Any) -> AbstractContextManager[Any]:
    return miniet.Server(**settings)


def process(**settings: Any) -> AbstractContextManager[Any]:
    return miniet.Server(process=True, **settings)


@contextmanager
def asynchronous(**settings: Any) -> Iterator[Any]:
    """Run an `AsyncServer`, and offer its methods as blocking calls."""
    loop = asyncio.new_event_loop()
    runner = Thread(target=loop.run_forever)
    runner.start()
    try:
        with _Blocking(miniet.AsyncServer(**settings), loop) as server:
            yield server
    finally:
        loop.call_soon_threadsafe(loop.stop)
        runner.join()
        loop.close()


@contextmanager
def real_etcd() -> Iterator[Any]:
    """Run a real etcd that, like `Server`, does not sync its temporary data."""
    with miniet.Cluster(1, command=[etcd_binary()], has_gates=False) as cluster:
        yield cluster.leader


SERVERS = {"Server": thread, "Server process": process, "AsyncServer": asynchronous}


def client_of(member: Any) -> Any:
    """Return the object with `put` and `get`, and make its first, slower call."""
    client = member.client() if hasattr(member, "client") else member
    client.get("warm-up")
    return client


class _Blocking:
    """Calls an object's methods on an event loop that runs on another thread."""

    def __init__(self, target: Any, loop: asyncio.AbstractEventLoop) -> None:
        self._target, self._loop = target, loop

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        return partial(self._call, found) if callable(found) else found

    def __enter__(self) -> Any:
        entered = self._wait(self._target.__aenter__())
        return self if entered is self._target else entered

    def __exit__(self, *error: object) -> Any:
        return self._wait(self._target.__aexit__(*error))

    def _call(self, method: Callable[..., Any], *args: Any, **options: Any) -> Any:
        async def call() -> Any:
            result = method(*args, **options)
            return await result if inspect.isawaitable(result) else result

        result = self._wait(call())
        is_block = hasattr(result, "__aenter__")
        return _Blocking(result, self._loop) if is_block else result

    def _wait(self, coroutine: Awaitable[Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()
