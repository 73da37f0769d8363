"""`Link`: the interface through which the blocking API calls a running server."""

import _thread
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import count
from threading import get_ident
from typing import Any

from miniet.errors import MinietError
from miniet.server.errors import NotRunningError

_numbers = count()
"""Unique numbers for calls and `with` blocks. The caller assigns them, so that after
Ctrl-C it can tell the server which one to end, even without having had a reply."""
_END_CALL_S = 10.0
"""How long an interrupted caller waits for the server to end its call."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Listeners:
    """Where a running server listens; see `Server` for the fields."""

    client_urls: tuple[str, ...]
    metrics_urls: tuple[str, ...]
    host: str
    port: int
    endpoint: str


class Link(ABC):
    """Calls the methods of a `HostedServer` by name; any thread may use it."""

    @property
    @abstractmethod
    def is_open(self) -> bool:
        """Whether the server can be reached. Always False in a forked child."""

    @abstractmethod
    def call(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        """Call a method and return its result."""

    def probe(self, timeout_s: float, name: str, /, *arguments: Any) -> Any:
        """Like `call`, but return None if the server is down or does not reply."""
        return self.call(name, *arguments)

    def call_or_queue(self, name: str, /, *arguments: Any) -> Any:
        """Like `call`, but a paused server runs it when it resumes."""
        return self.call(name, *arguments)

    def wait(self, block: int, count: int, timeout_s: float) -> None:
        """Wait until a `holding_calls` or `recording` block has `count` calls.

        Raises:
            TimeoutError: `timeout_s` has passed. Time during which the server was
                paused counts too.
        """
        self.call("call_block", block, "wait", count, timeout_s=timeout_s)

    def update_values(self) -> None:  # noqa: B027
        """Fetch the latest state of the objects that `with` blocks have yielded.

        If the server is in a child process, this process has only copies of those
        objects. Call this before the server pauses or stops, because the copies cannot
        be refreshed after that.
        """

    @contextmanager
    def block(self, name: str, /, *arguments: Any, **keywords: Any) -> Iterator[int]:
        """Enter the context manager that a method returns; a stop exits it early.

        Yields a number that identifies this `with` block in later calls.
        """
        block = next(_numbers)
        try:
            self.call("enter_block", block, name, arguments, keywords)
            yield block
            if self.is_open:
                self._exit(block, has_failed=False)
        except GeneratorExit:
            # The block was abandoned, as when Ctrl-C arrives inside `contextlib`. The
            # garbage collector may be closing it on any thread, with any lock held.
            if self.is_open and not sys.is_finalizing():
                _thread.start_new_thread(self._exit_abandoned, (block,))
            raise
        except BaseException:
            # Ctrl-C may have interrupted the entry or the exit, so always send an exit.
            # The server ignores the exit of a block that is not open.
            if self.is_open:
                self._exit(block, has_failed=True)
            raise

    @contextmanager
    def within(self, name: str, /, *arguments: Any, **keywords: Any) -> Iterator[Any]:
        """Like `block`, but yield the `as` value instead of the block number."""
        with self.block(name, *arguments, **keywords) as block:
            yield self.value_of(block)

    def value_of(self, block: int) -> Any:
        """Return the `as` value of an open block; call this at most once per block."""
        return self.call("read_block", block)

    def _exit_abandoned(self, block: int) -> None:
        with suppress(MinietError, OSError):  # the server may have stopped
            self._exit(block, has_failed=True)

    def _exit(self, block: int, *, has_failed: bool) -> None:
        self.call("exit_block", block, has_failed, False)


class HostedLink(Link):
    """A link to a `HostedServer`. After Ctrl-C, it asks the server to end the call."""

    def call(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        number = next(_numbers)
        try:
            return self._ask((name, arguments, keywords, get_ident(), number), None)
        except BaseException:
            # After Ctrl-C, the call may still be running on the server.
            self.probe(_END_CALL_S, "end_call", number)
            raise

    def probe(self, timeout_s: float, name: str, /, *arguments: Any) -> Any:
        with suppress(NotRunningError, TimeoutError):
            return self._ask((name, arguments, {}), timeout_s)
        return None

    @abstractmethod
    def _ask(self, request: tuple[Any, ...], timeout_s: float | None) -> Any:
        """Run `HostedServer.dispatch(*request)`; raise `TimeoutError` if it is late."""


class ServerLink(Link):
    """A link that owns the server's thread or process."""

    @property
    def has_failed(self) -> bool:
        """Whether the member has stopped by itself, for example on a full disk."""
        return False

    @abstractmethod
    def close(self) -> None:
        """Stop the server and free its resources; re-raise any disk write error.

        It may be called again, for example after Ctrl-C has interrupted it.
        """
