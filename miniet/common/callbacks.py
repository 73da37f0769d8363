"""Rejects async and generator functions where miniet needs a plain callback.

Calling an async function, a generator function or a `@contextmanager` function only
creates an object. If nothing awaits, iterates or enters that object, the function's
assertions never run, and a test passes without them.
"""

import inspect
from collections.abc import AsyncGenerator, Awaitable, Coroutine, Generator
from contextlib import AsyncContextDecorator, ContextDecorator
from functools import partial
from types import CodeType, GeneratorType


def is_async(function: object) -> bool:
    """Return whether a callable is defined with `async def`."""
    return bool(_flags(function) & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR))


def check_function(
    name: str,
    function: object,
    *,
    may_yield: bool = False,
    advice: str = "pass a plain function",
) -> None:
    """Raise `TypeError` unless calling `function` runs its body.

    A wrapper, such as a lambda, can hide the kind of a function. So also pass each of
    its results to `check_result`.

    Args:
        name: the argument's name, for the error.
        may_yield: accept a generator function, because the caller iterates over it.
        advice: what to do instead, for the error.
    """
    if not callable(function) or _is_block(function):
        raise TypeError(f"{name} takes a function, not {function!r:.80}")
    if is_async(function):
        raise TypeError(
            f"{name} must not be async, because nothing would await it; {advice}"
        )
    if _flags(function) & inspect.CO_GENERATOR and not may_yield:
        raise TypeError(
            f"{name} must not be a generator function, because its body would never "
            f"run; {advice}"
        )


def check_result(
    name: str, result: object, *, function: object = None, may_yield: bool = False
) -> None:
    """Raise `TypeError` if a function has returned its work instead of doing it.

    A task or a future is accepted, because it runs by itself. So is a generator
    expression that `function` got from another function: that is how some clients
    return the results of a request that they have already sent.
    """
    may_yield = may_yield or _is_foreign_expression(result, function)
    if isinstance(result, Coroutine):
        result.close()  # otherwise Python also warns that it was never awaited
        problem = "a coroutine, which nothing would await"
    elif isinstance(result, Awaitable) and not hasattr(result, "add_done_callback"):
        problem = "an awaitable, which nothing would await"
    elif isinstance(result, AsyncGenerator):
        problem = "an async generator, which would never run"
    elif isinstance(result, Generator) and not may_yield:
        problem = "a generator, which would never run"
    elif _is_block(result):
        problem = "a context manager, which nothing would enter"
    else:
        return
    raise TypeError(f"{name} returned {problem}; it must do its work before it returns")


def _is_block(value: object) -> bool:
    """Return whether a value is the result of a `@contextmanager` function."""
    is_decorator = isinstance(value, ContextDecorator | AsyncContextDecorator)
    return is_decorator and hasattr(value, "gen")


def _is_foreign_expression(result: object, function: object) -> bool:
    """Return whether `result` is a generator expression from outside `function`."""
    if not (isinstance(result, GeneratorType) and callable(function)):
        return False
    if result.gi_code.co_name != "<genexpr>":
        return False
    codes = filter(None, map(_code, (function, inspect.unwrap(function))))
    return all(result.gi_code not in code.co_consts for code in codes)


def _flags(function: object) -> int:
    code = _code(function)
    return code.co_flags if code else 0


def _code(function: object) -> CodeType | None:
    """Return the code that a call runs, or None if it is unknown.

    `inspect.iscoroutinefunction` misses an object with an async `__call__`, and fails
    on a mock that has a function as its `spec`.
    """
    while isinstance(function, partial):
        function = function.func
    for each in (function, inspect.getattr_static(type(function), "__call__", None)):
        if isinstance(code := getattr(each, "__code__", None), CodeType):
            return code
    return None
