"""`ChildLink`: reaches a server in a child process, which runs `child`."""

import signal
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from threading import RLock
from typing import Any

from miniet.clock import monotonic
from miniet.embedded.faults.results import Live
from miniet.embedded.link import HostedLink, ServerLink
from miniet.embedded.processes.launch import python_command
from miniet.embedded.processes.process import Process, ProcessGroup
from miniet.embedded.setup.options import Options
from miniet.embedded.setup.own_clients import Disconnects, OwnClients
from miniet.errors import MinietError
from miniet.server.errors import NotRunningError

COMMAND = python_command("miniet.embedded.hosting.child")
_PAUSE_POLL_S = 0.1
_PROBE_S = 1.0


class ChildLink(HostedLink):
    """Sends calls through the pipe of a process; results and errors are copies.

    Args:
        name: the server's name in error messages.
        setup: the first message; see `child`.
    """

    def __init__(
        self, process: Process, clients: OwnClients, name: str, setup: object
    ) -> None:
        self._process = process
        self._clients = clients
        self._name = name
        self._disconnects, self._disconnecting = Disconnects(), RLock()
        # The `as` values of `with` blocks, by block number. A value that can still
        # change is kept after its block has ended.
        self._values: dict[int, Any] = {}
        self._ended: set[int] = set()
        self._adopting = RLock()
        # If the child has already exited, a later `call` raises the error.
        with suppress(OSError):
            process.pipe.send(setup)

    @property
    def is_open(self) -> bool:
        return self._process.is_running

    def call_or_queue(self, name: str, /, *arguments: Any) -> Any:
        if not self._process.is_paused:
            return self.call(name, *arguments)
        self._process.pipe.send((name, arguments, {}))
        return None

    def wait(self, block: int, count: int, timeout_s: float) -> None:
        # Time out here only if the server is paused. Otherwise the server reports the
        # timeout, with a list of the calls that it received.
        def is_late() -> bool:
            return self._process.is_paused and monotonic() >= deadline_s

        deadline_s = monotonic() + timeout_s
        request = "call_block", (block, "wait", count), {"timeout_s": timeout_s}
        try:
            self._ask(request, _PAUSE_POLL_S, is_late)
        except TimeoutError as error:
            paused = f"{self._name} was paused, and did not respond in {timeout_s:g} s"
            raise TimeoutError(str(error) or paused) from None

    def begin(self) -> None:
        """Tell a cluster member's process to start serving; do not wait for a reply."""
        with suppress(OSError):  # the next call reports that the process has ended
            self._process.pipe.send(("begin", (), {}))

    def update_values(self) -> None:
        for block, value in [*self._values.items()]:
            if isinstance(value, Live):
                self._update(block)

    def _ask(
        self,
        request: object,
        timeout_s: float | None,
        is_late: Callable[[], bool] = lambda: True,
    ) -> Any:
        process = self._process
        if process.is_paused and self.is_open:
            raise NotRunningError(f"{self._name} is paused; call resume() first")
        try:
            if not self.is_open:
                raise BrokenPipeError
            error, result, disconnects = process.pipe.ask(request, timeout_s, is_late)
        except TimeoutError:
            raise
        except OSError:
            process.end(signal.SIGKILL)
            raise NotRunningError(
                f"the process of {self._name} has {process.ending}; call start()"
            ) from None
        self._catch_up(disconnects)
        if error is not None:
            raise error
        return result

    def _catch_up(self, wanted: Disconnects) -> None:
        """Disconnect the clients if the child has requested it since the last reply.

        `wanted` is the number of disconnects that the child has requested so far.
        Threads may handle replies out of order. Comparing the counts under a lock
        carries out each request only once, so a late reply cannot close a newer
        connection.
        """
        with self._disconnecting:
            if wanted.total > (done := self._disconnects).total:
                self._clients.disconnect(is_outage=wanted.outages > done.outages)
                self._disconnects = wanted

    def value_of(self, block: int) -> Any:
        value = self._values[block] = super().value_of(block)
        if isinstance(value, Live):
            value.update = partial(self._update, block)
        return value

    def _update(self, block: int) -> None:
        if (value := self._values.get(block)) is None:
            return
        try:
            self._adopt(value, self.call("read_block", block))
        # The server is paused or stopped, so keep the last fetched state.
        except NotRunningError:
            if not self.is_open:
                value.abandon()
            return
        if block in self._ended and not value.is_open:
            self._forget(block)

    def _adopt(self, value: Live, newer: Live) -> None:
        # Without the lock, two threads could both append a recording's new calls.
        with self._adopting:
            value.adopt(newer)

    def _exit(self, block: int, *, has_failed: bool) -> None:
        value = self._values.get(block)
        try:
            final = self.call_or_queue(
                "exit_block", block, has_failed, value is not None
            )
        except BaseException as error:
            if self.is_open or not isinstance(error, NotRunningError):
                self._values.pop(block, None)
                raise
            return  # the process has just been killed, which ended the block
        if isinstance(value, Live):
            if final is not None:
                self._adopt(value, final)
            self._ended.add(block)
            if final is not None and not value.is_open:
                self._forget(block)
        elif self._values.pop(block, None) is not None and final is not None:
            vars(value).update(vars(final))

    def _forget(self, block: int) -> None:
        self._ended.discard(block)
        if self._values.pop(block, None) is not None:
            with suppress(NotRunningError):
                self.call("forget_block", block)


class ServerProcess(ChildLink, ServerLink):
    """The child process of a `Server`."""

    def __init__(self, options: Options, clients: OwnClients) -> None:
        # Do not send the `Certificates` object to the child, because this process owns
        # the certificate files and deletes them.
        setup = replace(options, certificates=None)
        with ExitStack() as to_end:
            group = to_end.enter_context(closing(ProcessGroup()))
            process = Process(COMMAND, group.id, has_pipe=True)
            to_end.callback(process.end, signal.SIGKILL)
            super().__init__(process, clients, "the server", setup)
            self._to_end = to_end.pop_all()

    @property
    def has_failed(self) -> bool:
        return bool(self.probe(_PROBE_S, "_has_failed"))

    def close(self) -> None:
        try:
            if self.is_open:
                self._process.send_signal(signal.SIGCONT)
                # End the clients' calls first, so that recordings get each call's final
                # status.
                if self._values:
                    # Ignore a failure here; the `shut_down` call below reports it.
                    with suppress(MinietError):
                        self.call("close_client_port")
                self.update_values()
                with suppress(NotRunningError):
                    self.call("shut_down")
        finally:
            self._to_end.close()
