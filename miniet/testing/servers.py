"""Starts throwaway servers from a command that takes etcd's flags."""

import json
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from miniet.client import ClientError, EtcdClient
from miniet.client.endpoint import without_userinfo
from miniet.common.directories import TemporaryDirectory
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.ports import free_ports, release_ports
from miniet.embedded.processes.process import ProcessGroup
from miniet.errors import MinietError
from miniet.testing.api import Restart
from miniet.testing.embedded_host import EXIT_S
from miniet.testing.properties import CrashError, UndecidedError
from miniet.testing.remote import TIMEOUT_S
from miniet.testing.targets import UNUSED_KEY, is_empty

START_S_MAX = 20.0
_NAME = "server"
_DATA_BYTES = 512 << 20
_LINE_CHARACTERS_MAX = 200
_FORBIDDEN = re.compile(
    r"--?(config-file|data-dir|wal-dir|name|endpoints?|force-new-cluster|proxy"
    r"|(listen|advertise|initial-advertise|discovery|auto-compaction)(-[\w-]+)?"
    r"|initial-cluster(-state)?)(=|$)"
)
"""Flags that a server's command must not contain. They could make the server use real
data, contact another cluster, or compact automatically."""
_ENDPOINT = re.compile(r"\w+://.*|[^/]*:\d+(,.*)?")


class CommandError(MinietError):
    """The command does not start a usable server."""


def check_command(command: Sequence[str]) -> None:
    """Raise `CommandError` if a command could affect an existing server or its data."""
    if _ENDPOINT.fullmatch(command[0]):
        raise CommandError(
            f"{without_userinfo(command[0])} looks like an endpoint. This check "
            "deletes data and can crash a server, so it starts its own; pass a "
            "program, as in `-- etcd`"
        )
    for word in command[1:]:
        if found := _FORBIDDEN.match(word):
            raise CommandError(
                f"remove --{found[1]} from the command; the check sets up each "
                "server's data, addresses and compactions itself"
            )


@contextmanager
def new_server(command: Sequence[str]) -> Iterator[ServerProcess]:
    """Run an empty server on loopback; then kill it and remove its data.

    Raises:
        CommandError: it did not start, or it is not empty.
    """
    with ExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory(_DATA_BYTES)))
        ports = free_ports(2)
        stack.callback(release_ports, ports)
        server = ServerProcess(command, directory, *ports)
        stack.callback(server.close)
        server.start()
        if not is_empty(server.client()):
            raise CommandError(
                "the server is not empty at startup, so it cannot be checked, and "
                "nothing was written to it. Some servers, such as kine, always start "
                "with keys of their own; others must keep all their data in --data-dir"
            )
        yield server


class ServerProcess:
    """One server, which keeps its ports and data across restarts."""

    def __init__(
        self, command: Sequence[str], directory: Path, port: int, peer_port: int
    ) -> None:
        url, peer_url = (f"http://127.0.0.1:{each}" for each in (port, peer_port))
        self._command = [
            *command,
            f"--data-dir={directory / _NAME}",  # a wrapper script may read it as $1
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--initial-cluster=default={peer_url}",
        ]
        self._port = port
        self._directory = directory
        self._running = ExitStack()
        self._client: EtcdClient | None = None

    def client(self) -> EtcdClient:
        assert self._client is not None
        return self._client

    def start(self) -> None:
        """Start the server and wait until it has a leader, or raise `CommandError`."""
        # Use a process group, so that cleanup also kills the server if the command is a
        # wrapper script.
        group = ProcessGroup()
        self._running.callback(group.close)
        member = self._member = Member(
            _NAME,
            self._command,
            f"127.0.0.1:{self._port}",
            self._directory,
            {},
            group.id,
            can_serve=lambda _: True,
        )
        self._running.callback(member.kill)
        try:
            member.spawn()
        except MinietError as error:
            reason = getattr(error.__cause__, "strerror", error)
            raise CommandError(f"cannot run {self._command[0]}: {reason}") from None
        try:
            member.wait_serving(self._connect, START_S_MAX)
        except MinietError:
            raise CommandError(
                self.last_output(0)
                or f"the server did not respond on its --listen-client-urls within "
                f"{START_S_MAX:g} s; its last output: {self._last_line()}"
            ) from None

    def _connect(self) -> bool:
        try:
            # gRPC would back off for a second after a refused connection.
            socket.create_connection(("127.0.0.1", self._port), TIMEOUT_S).close()
        except OSError:
            return False
        client = EtcdClient(f"127.0.0.1:{self._port}", timeout_s=TIMEOUT_S)
        try:
            client.get(UNUSED_KEY)
        except ClientError:
            client.close()
            return False
        self._client = self._running.enter_context(client)
        return True

    def close(self) -> None:
        """Kill the server and its child processes."""
        self._running.close()

    def restart(self, request: Restart) -> None:
        if ending := self.last_output(0):
            raise CrashError(ending)
        with self._running:
            if request.kill:
                self._member.kill()
            else:
                self.client().close()  # a graceful stop waits for open connections
                self._member.stop()
        try:
            self.start()
        except CommandError as error:
            if self.last_output(0):
                raise CrashError(str(error)) from None
            raise UndecidedError(request, str(error)) from None

    def last_output(self, wait_s: float = EXIT_S) -> str | None:
        """Describe how the server exited; None if it does not exit by itself."""
        if not self._member.has_crashed(wait_s):
            return None
        return f"the server {self._member.state.partition(':')[0]}: {self._last_line()}"

    def _last_line(self) -> str:
        """Return the message in the log's fatal error, or else in its last line."""
        line = self._member.exit_line()
        with suppress(ValueError, KeyError, TypeError):
            entry = json.loads(line)
            line = (
                f"{entry['msg']}: {entry['error']}"
                if "error" in entry
                else entry["msg"]
            )
        return str(line)[:_LINE_CHARACTERS_MAX]
