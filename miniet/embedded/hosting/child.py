"""The program of a child process: a `HostedServer` with a pipe as standard input.

The first message on the pipe is the setup. Each further message is a method call.

For a `Server`, the setup is its `Options`.

For a cluster member, the setup is only the state of its clock, and whether to preload
the HTTP modules. A member takes the flags of `miniet serve`, and starts, logs and stops
as that command does. It waits for the call `begin` before it starts, so that a
recording can see its first client.
"""

import asyncio
import gc
import os
import pickle
import socket
import sys
import traceback
from collections.abc import Sequence
from typing import Any, NoReturn

from miniet.common.system import raise_open_files_limit
from miniet.common.terminal import escape
from miniet.embedded.hosting.hosted import HostedServer
from miniet.embedded.processes.pipe import HEADER, encode
from miniet.embedded.setup.options import Options
from miniet.embedded.setup.own_clients import Disconnects, OwnClients
from miniet.embedded.setup.preload import preload_http
from miniet.embedded.setup.security import Users
from miniet.errors import MinietError
from miniet.server import serve
from miniet.server.node import NEW_EVENT_LOOP
from miniet.server.settings.keywords import DataDir
from miniet.server.transport.listening import Listening


class _ParentsClients(OwnClients):
    """Counts requests to disconnect clients; each reply tells the parent the counts."""

    are_local = False

    def __init__(self) -> None:
        super().__init__(Users(), None)
        self.disconnects = Disconnects()
        self.is_counting = True

    def disconnect(self, is_outage: bool = False) -> None:
        if self.is_counting:
            total, outages = self.disconnects
            self.disconnects = Disconnects(total + 1, outages + is_outage)


class _Child(HostedServer):
    def __init__(self, options: Options, pipe: socket.socket) -> None:
        self._parents_clients = _ParentsClients()
        super().__init__(options, self._parents_clients)
        self._pipe = pipe

    async def serve_parent(self) -> None:
        """Run calls concurrently until the parent closes the pipe."""
        reader, writer = await asyncio.open_connection(sock=self._pipe)
        running: set[asyncio.Task[None]] = set()
        try:
            while True:
                number, size = HEADER.unpack(await reader.readexactly(HEADER.size))
                task = asyncio.create_task(
                    self._reply(number, await reader.readexactly(size), writer)
                )
                running.add(task)
                task.add_done_callback(running.discard)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()

    async def _reply(
        self, number: int, request: bytes, writer: asyncio.StreamWriter
    ) -> None:
        clients = self._parents_clients
        try:
            result = await self.dispatch(*pickle.loads(request))
            reply = encode(number, (None, result, clients.disconnects))
        except Exception as error:
            reply = _error_reply(number, error, clients.disconnects)
        if not writer.is_closing():
            writer.write(reply)


class _Member(_Child):
    def __init__(self, options: Options, pipe: socket.socket) -> None:
        super().__init__(options, pipe)
        self._may_begin = asyncio.Event()
        # Ignore requests to disconnect the parent's clients for now, because the parent
        # may use those clients while this member starts.
        self._parents_clients.is_counting = False

    def begin(self) -> None:
        self._may_begin.set()

    async def start(self, listening: Sequence[Listening] | None = None) -> None:
        # Begin handling the parent's calls before the startup, because the startup may
        # have to wait for the other members.
        self._serving_parent = asyncio.create_task(self.serve_parent())
        await self._may_begin.wait()
        await super().start(listening)
        self._parents_clients.is_counting = True


def _error_reply(number: int, error: Exception, disconnects: Disconnects) -> bytes:
    try:
        reply = encode(number, (error, None, disconnects))
        pickle.loads(reply[HEADER.size :])
    except Exception:
        text = "".join(traceback.format_exception(error))
        return encode(number, (RuntimeError(text), None, disconnects))
    return reply


def _run_server(options: Options, pipe: socket.socket) -> NoReturn:
    async def run() -> None:
        server = _Child(options, pipe)
        await server.serve_parent()
        await server.shut_down()

    gc.freeze()  # Let later garbage collections skip the imported modules.
    gc.set_threshold(*serve.GC_THRESHOLDS)
    raise_open_files_limit()
    with asyncio.Runner(loop_factory=NEW_EVENT_LOOP) as runner:
        runner.run(run())
    sys.exit()


def _run_member(is_frozen: bool, advanced_s: float, pipe: socket.socket) -> NoReturn:
    from miniet.server.settings.command_line import read_config, split_arguments

    def new_member(data_dir: DataDir | None, **keywords: Any) -> _Member:
        options = Options(data_dir=data_dir, is_frozen=is_frozen, **keywords)
        member = _Member(options, pipe)
        member._movable_clock.advance(advanced_s)
        return member

    try:
        config, warnings = read_config(split_arguments(sys.argv[1:]), os.environ)
        sys.stderr.writelines(f"miniet: {escape(each)}\n" for each in warnings)
        sys.exit(serve.run(config, new_member))
    except MinietError as error:
        sys.exit(f"miniet: {escape(str(error))}")


def main() -> NoReturn:
    """Read the setup from the pipe, and run the server."""
    # Use a duplicate, so that the pipe stays open until this process exits.
    pipe = socket.socket(fileno=os.dup(sys.stdin.fileno()))
    _, size = HEADER.unpack(pipe.recv(HEADER.size, socket.MSG_WAITALL))
    setup = pickle.loads(pipe.recv(size, socket.MSG_WAITALL))
    if isinstance(setup, Options):
        _run_server(setup, pipe)
    is_frozen, advanced_s, preloads_http = setup
    if preloads_http:
        preload_http()
    _run_member(is_frozen, advanced_s, pipe)


if __name__ == "__main__":
    main()
