"""Rejects a callback that returns its work instead of doing it.

Calling an async function, a generator function or a `@contextmanager` function only
creates an object. If nothing awaits, iterates or enters that object, the function's
assertions never run, and a test passes without them. A decorator can change what a call
does, so only the call's result is judged.
"""

import inspect
from collections.abc import AsyncGenerator, Awaitable, Coroutine
from contextlib import AsyncContextDecorator, ContextDecorator


def check_function(name: str, function: object) -> None:
    """Raise `TypeError` unless the argument `name` is a function or acts as one."""
    # The result of a `@contextmanager` function is callable, but only as a decorator.
    if not callable(function) or _is_block(function):
        raise TypeError(f"{name} takes a function, not {function!r:.80}")


def check_result(name: str, result: object, *, may_yield: bool = False) -> None:
    """Raise `TypeError` if a function has returned its work instead of doing it.

    A task or a future is accepted, because it runs by itself. So is a generator
    expression: that is how some clients return the results of a finished request.

    Args:
        name: the function's name, for the error.
        may_yield: accept any generator, because the caller iterates over it.
    """
    is_generator = inspect.isgenerator(result) and result.__name__ != "<genexpr>"
    if isinstance(result, Coroutine):
        result.close()  # otherwise Python also warns that it was never awaited
        problem = "a coroutine, as an async function does, but nothing would await it"
    elif isinstance(result, Awaitable) and not hasattr(result, "add_done_callback"):
        problem = "an awaitable, which nothing would await"
    elif isinstance(result, AsyncGenerator):
        problem = "an async generator, which would never run"
    elif is_generator and not may_yield:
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
