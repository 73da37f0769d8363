"""Inspects the `server` and `endpoint` arguments, without importing their classes."""

import inspect
from types import FunctionType, MethodType
from typing import Any


def check_outage_arguments(server: Any, endpoint: Any) -> None:
    """Raise `TypeError` unless an outage can use this server and second endpoint."""
    if not (has_blocking(server, "statistics") and has_blocking(server, "dump")):
        raise TypeError(
            "server takes a miniet.Server, even in an async test, or a member of a "
            f"cluster, not {shown(server)}"
        )
    if not (
        has_blocking(endpoint, "drop_connections") and hasattr(endpoint, "_lookup_port")
    ):
        raise TypeError(
            f"endpoint must come from server.second_endpoint(), not be {endpoint!r:.80}"
        )


def has_blocking(value: Any, name: str) -> bool:
    """Return whether `value` has a method that can be called without `await`."""
    if isinstance(value, type) and inspect.isfunction(
        inspect.getattr_static(value, name, None)
    ):
        return False  # the method needs an instance
    method = getattr(value, name, None)
    return callable(method) and not _is_async(method)


def _is_async(method: Any) -> bool:
    """Return whether a method is an `async def` with nothing wrapped around it."""
    # Compare the types, because `isinstance` also accepts a proxy, which may block.
    function = method.__func__ if type(method) is MethodType else method
    return type(function) is FunctionType and inspect.iscoroutinefunction(function)


def shown(value: object) -> str:
    """Return the end of an error message: what was passed, and what to pass."""
    if isinstance(value, type):
        return f"the class {value.__name__}; pass an instance"
    if isinstance(value, str):
        return f"the endpoint {value!r:.80}; pass the server that listens there"
    if hasattr(value, "credentials"):
        return "a client; pass the server that it connects to"
    return f"an object of type {type(value).__name__}"
