"""Guards and error messages for features that `Server` has and the toy node lacks."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import fields
from threading import get_native_id
from typing import TYPE_CHECKING, Any, ClassVar

from miniet.backend.temporary import TemporaryBackend, adapt_remedy
from miniet.client.calls import REQUEST_NAMES
from miniet.client.errors import ClientError
from miniet.common import system
from miniet.errors import MinietError, RequestError

# Attributes and arguments that only `Server` and its client have. They are spelled out
# because `hasattr(node, name)` must not import grpcio and the server.
# tests/integration/node/test_calls.py compares the lists with the real classes.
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
_suggestions = ["use miniet.Server"]  # the last one applies


def unsupported(feature: str) -> str:
    """Return the message for something that only the full server has."""
    return f"the toy node does not support {feature}; {_suggestions[-1]}"


@contextmanager
def suggesting(text: str) -> Iterator[None]:
    """During a block, end the messages of `unsupported` with `text`, in all threads."""
    _suggestions.append(text)
    try:
        yield
    finally:
        _suggestions.remove(text)


def check_method(method: str) -> None:
    """Reject a gRPC method name that the node would mistake for another method.

    The node dispatches on the request's type, so `KV/RangeStream` would run as
    `KV/Range`.
    """
    name = method.removeprefix("/etcdserverpb.")
    if name not in REQUEST_NAMES:
        raise NotImplementedError(
            f"the toy node has no method {method!r}; use a name such as 'KV/Range'"
        )
    if name == "KV/RangeStream":
        raise NotImplementedError(unsupported(name))


def check_can_start(unknown_arguments: Iterable[str]) -> None:
    """Reject arguments that `ToyNode` lacks, and platforms that it cannot run on."""
    for name in unknown_arguments:
        raise unknown_argument(name)
    if reason := system.unsupported("the toy node"):
        raise MinietError(reason)


def unknown_argument(name: str) -> TypeError:
    """Return the error for a keyword argument that `ToyNode` lacks."""
    from miniet.server.settings.config import Config  # slow, and rarely needed

    if name in _SERVER_ARGUMENTS | {each.name for each in fields(Config)}:
        return TypeError(unsupported(f"the argument {name}"))
    return TypeError(f"ToyNode.__init__() got an unexpected keyword argument {name!r}")


class CallGuard:
    """Wraps each call to a node, and rejects it if the node may have lost a write.

    A call that did not finish may have left a write half applied, and a commit that did
    not finish may have lost earlier ones. The node has no WAL to recover from.
    """

    def __init__(self, file: TemporaryBackend) -> None:
        self._file = file
        self._failure = ""  # why the last call did not finish

    def require_open(self) -> None:
        """Raise an error if the node is closed, or belongs to another thread."""
        if not self._file.discard.alive:
            raise ClientError("the toy node is closed; create a new one", "UNAVAILABLE")
        if get_native_id() != self._file.thread_id:
            raise RuntimeError(unsupported("other threads or processes"))

    def __enter__(self) -> None:
        self.require_open()
        if self._failure:
            raise RuntimeError(
                f"an earlier call {self._failure}; create a new toy node"
            )
        backend = self._file.backend
        if backend.failure:  # in a commit between two calls, such as for `print(node)`
            raise RuntimeError(
                f"the backend has failed ({backend.failure}); create a new toy node"
            )
        self._failure = "was interrupted"  # stays after Ctrl-C and the like
        backend.is_in_call = True

    def __exit__(
        self, kind: object, error: BaseException | None, trace: object
    ) -> None:
        self._file.backend.is_in_call = False
        # A rejected request leaves the node consistent, so later calls may proceed.
        if error is None or isinstance(error, RequestError | NotImplementedError):
            self._failure = ""
        elif isinstance(error, Exception):
            adapt_remedy(error)
            self._failure = f"failed ({type(error).__name__}: {error})"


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
