"""A function whose body would never run is rejected, and every other is accepted."""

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


class Timer(ContextDecorator):
    def __init__(self, position):
        pass


REJECTED_BEFORE_A_CALL = {
    "async def": coroutine,
    "generator": generator,
    "async generator": async_generator,
    "partial": partial(partial(coroutine)),
    "async __call__": AsyncCallable(),
    "async method": AsyncCallable().__call__,
    "AsyncMock": AsyncMock(),
    "context manager": contextmanager(generator)(0),
    "not callable": 5,
}
REJECTED_AFTER_A_CALL = {
    "coroutine": lambda position: coroutine(position),
    "generator": lambda position: generator(position),
    "generator expression": lambda position: (each for each in range(position)),
    "decorated generator expression": wraps(query)(lambda position: query(position)),
    "decorator's generator expression": wraps(plain)(
        lambda n: (plain(n) for _ in "ab")
    ),
    "async generator": lambda position: async_generator(position),
    "awaitable": lambda position: Awaitable(),
    "@contextmanager": contextmanager(generator),
    "@asynccontextmanager": asynccontextmanager(async_generator),
}
ACCEPTED = {
    "function": plain,
    "built-in": id,
    "wrapper that runs a coroutine": runs_the_coroutine,
    "class": Timer,
    "returns a future": lambda position: Future(),
    "returns the results of a query": lambda position: query(position),
    "cached function that returns them": cache(lambda position: query(position)),
    "returns an iterator": lambda position: iter([]),
    "Mock": Mock(spec=plain),
    "MagicMock": MagicMock(spec=plain),
    "autospec": create_autospec(plain),
}


@pytest.mark.parametrize("name", REJECTED_BEFORE_A_CALL)
def test_function_that_cannot_run_is_rejected_without_calling_it(name):
    with pytest.raises(TypeError, match=r"^after (must not be|takes a function)"):
        check_function("after", REJECTED_BEFORE_A_CALL[name])


@pytest.mark.parametrize("name", REJECTED_AFTER_A_CALL)
def test_function_that_returns_its_work_is_rejected(name):
    function = REJECTED_AFTER_A_CALL[name]
    with pytest.raises(TypeError, match=r"^after returned an? "):
        check_result("after", function(0), function=function)


@pytest.mark.parametrize("name", ACCEPTED)
def test_function_that_runs_is_accepted(name):
    assert check_function("after", ACCEPTED[name]) is None
    assert check_result("after", ACCEPTED[name](0), function=ACCEPTED[name]) is None


def test_task_is_accepted_because_it_runs_by_itself():
    async def main():
        task = asyncio.create_task(coroutine(0))
        check_result("after", task)
        return await task

    assert asyncio.run(main()) is None


def test_caller_that_iterates_accepts_only_plain_generators():
    check_function("read", generator, may_yield=True)
    check_result("read", generator(0), may_yield=True)
    with pytest.raises(TypeError, match="async"):
        check_function("read", async_generator, may_yield=True)
