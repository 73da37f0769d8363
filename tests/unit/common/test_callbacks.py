"""A callback that returns its work is rejected, and every other is accepted."""

import asyncio
from concurrent.futures import Future
from contextlib import ContextDecorator, asynccontextmanager, contextmanager
from functools import cache, partial, wraps
from unittest.mock import AsyncMock, MagicMock, Mock, create_autospec

import pytest

from miniet.common.callbacks import check_function, check_result


def plain(position):
    pass


async def coroutine(position):
    pass


def generator(position):
    yield


async def async_generator(position):
    yield


def query(position):
    """Return the results of finished work lazily, as a client's `get_prefix` does."""
    return (each for each in range(position))


@wraps(coroutine)
def runs_the_coroutine(position):
    asyncio.run(coroutine(position))


class AsyncCallable:
    async def __call__(self, position):
        pass


class Awaitable:
    def __await__(self):
        yield


class BlockingProxy:
    """Like a wrapt decorator, it forwards `__code__` and `__class__` to a function."""

    def __init__(self, function):
        self.__wrapped__ = function

    def __getattr__(self, name):
        return getattr(self.__wrapped__, name)

    @property
    def __class__(self):
        return type(self.__wrapped__)

    def __call__(self, *arguments):
        return asyncio.run(self.__wrapped__(*arguments))


class Timer(ContextDecorator):
    def __init__(self, position):
        pass


NOT_FUNCTIONS = {"context manager": contextmanager(generator)(0), "number": 5}
REJECTED = {
    "async def": coroutine,
    "generator function": generator,
    "async generator function": async_generator,
    "partial": partial(partial(coroutine)),
    "async __call__": AsyncCallable(),
    "async method": AsyncCallable().__call__,
    "AsyncMock": AsyncMock(),
    "coroutine": lambda position: coroutine(position),
    "generator": lambda position: generator(position),
    "async generator": lambda position: async_generator(position),
    "awaitable": lambda position: Awaitable(),
    "@contextmanager": contextmanager(generator),
    "@asynccontextmanager": asynccontextmanager(async_generator),
}
ACCEPTED = {
    "function": plain,
    "built-in": id,
    "wrapper that runs a coroutine": runs_the_coroutine,
    "proxy that runs a coroutine": BlockingProxy(coroutine),
    "class": Timer,
    "returns a future": lambda position: Future(),
    "returns the results of a query": lambda position: query(position),
    "cached function that returns them": cache(lambda position: query(position)),
    "returns its own generator expression": query,
    "returns an iterator": lambda position: iter([]),
    "returns a list of generators": lambda position: [generator(position)],
    "Mock": Mock(spec=plain),
    "MagicMock": MagicMock(spec=plain),
    "autospec": create_autospec(plain),
}


@pytest.mark.parametrize("name", NOT_FUNCTIONS)
def test_argument_that_is_not_a_function_is_rejected(name):
    with pytest.raises(TypeError, match=r"^after takes a function"):
        check_function("after", NOT_FUNCTIONS[name])


@pytest.mark.parametrize("name", REJECTED)
def test_function_that_returns_its_work_is_rejected(name):
    with pytest.raises(TypeError, match=r"^after returned an? "):
        check_result("after", REJECTED[name](0))


@pytest.mark.parametrize("name", ACCEPTED)
def test_function_that_runs_is_accepted(name):
    assert check_function("after", ACCEPTED[name]) is None
    assert check_result("after", ACCEPTED[name](0)) is None


def test_task_is_accepted_because_it_runs_by_itself():
    async def main():
        task = asyncio.create_task(coroutine(0))
        check_result("after", task)
        return await task

    assert asyncio.run(main()) is None


def test_caller_that_iterates_accepts_only_plain_generators():
    check_result("read", generator(0), may_yield=True)
    with pytest.raises(TypeError, match="async"):
        check_result("read", async_generator(0), may_yield=True)
