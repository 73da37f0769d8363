"""What the toy node leaves to `Server`, and the errors that say so."""

from dataclasses import fields
from typing import TYPE_CHECKING, Any, ClassVar

from miniet.backend.errors import BackendFailedError, BackendFullError

# Listed here, because `hasattr(node, name)` must not import grpcio and the server.
# tests/node/test_calls.py compares the lists with the real classes.
_SERVER_ATTRIBUTES = """
    black_hole cancel_watches capture certificates client client_urls config
    drop_connections dump endpoint failing hold holding_calls host inspect is_running
    load losing_responses memory_budget metrics_urls no_space port recording reset save
    second_endpoint set_tracing slow start statistics stop trace_memory unreachable url
"""
_CLIENT_ATTRIBUTES = """
    add_learner attach_all begin_range credentials detach grant_all leases members
    put_all put_together remove_member result revoke_all server_thread sibling snapshot
    status
"""
_SERVER_ARGUMENTS = {"clock", "config", "process", "snapshot", "tls", "users"}


def unsupported(feature: str) -> str:
    """Return the message for something that only the full server has."""
    return f"the toy node does not support {feature}; use miniet.Server"


def unknown_argument(name: str) -> TypeError:
    """Return the error for a keyword argument that `ToyNode` lacks."""
    from miniet.server.settings.config import Config  # slow, and rarely needed

    if name in _SERVER_ARGUMENTS | {each.name for each in fields(Config)}:
        return TypeError(unsupported(f"the argument {name}"))
    return TypeError(f"ToyNode.__init__() got an unexpected keyword argument {name!r}")


def adapt_remedy(error: Exception) -> None:
    """Replace a backend's advice for a server, which has a quota and a WAL."""
    if isinstance(error, BackendFullError):
        error.remedy = "store less, or raise the limit on address space (ulimit -v)"
    elif isinstance(error, BackendFailedError) and error.remedy:
        error.remedy = error.remedy.removesuffix(", then restart")


class PointsToServer:
    """Suggests `Server` in the `AttributeError` for a server-only feature."""

    _only_on_server: ClassVar = frozenset(
        (_SERVER_ATTRIBUTES + _CLIENT_ATTRIBUTES).split()
    )

    if not TYPE_CHECKING:  # a type checker should still report unknown names

        def __getattr__(self, name: str) -> Any:
            if name in self._only_on_server:
                raise AttributeError(unsupported(repr(name)), name=name, obj=self)
            return object.__getattribute__(self, name)  # raises Python's usual error
