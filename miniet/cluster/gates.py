"""`Gates`: runs the `PeerGate`s and `ClientGate`s of a cluster in a child process.

In the test's process, they would stall under gevent whenever the test blocks, and its
forked children would keep their connections open.
"""

import os
import pickle
import signal
import socket
import sys
from collections.abc import Collection, Mapping
from contextlib import suppress

from miniet.cluster.gate import ClientGate, PeerGate
from miniet.embedded.hosting.launch import python_command
from miniet.embedded.hosting.pipe import Pipe
from miniet.embedded.hosting.process import Process
from miniet.server.errors import NotRunningError, StartError


class Gates:
    """The process with the gates."""

    def __init__(
        self,
        ports: Mapping[int, int],
        process_group: int,
        client_ports: Mapping[int, int] | None = None,
    ) -> None:
        """Forward each advertised port to the port that its member listens on.

        Args:
            ports, client_ports: those for peers, and those for clients.
        Raises:
            StartError: a port is in use.
        """
        command = python_command("miniet.cluster.gates")
        self._process = Process(command, process_group, has_pipe=True)
        try:
            if problem := self._ask((ports, client_ports or {})):
                raise StartError(problem)
        except BaseException:
            self.close()
            raise

    def shut_out(self, senders: Mapping[int, Collection[str]]) -> None:
        """Call `PeerGate.shut_out` for each advertised port."""
        self._ask([(port, "shut_out", (each,)) for port, each in senders.items()])

    def call(self, port: int, method: str, *arguments: object) -> None:
        """Call a method of the gate on an advertised port."""
        self._ask([(port, method, arguments)])

    def close(self) -> None:
        """Stop listening, and drop all connections."""
        self._process.end(signal.SIGKILL)

    def _ask(self, request: object) -> object:
        try:
            return self._process.pipe.ask(request)
        except OSError:
            raise NotRunningError(
                "the process that proxies the traffic has ended; call reset()"
            ) from None


def _serve(pipe: Pipe) -> None:
    number, request = pipe.receive()
    gates: dict[int, PeerGate | ClientGate] = {}
    kinds: list[type[PeerGate | ClientGate]] = [PeerGate, ClientGate]
    for kind, ports in zip(kinds, pickle.loads(request), strict=True):
        for port, member_port in ports.items():
            try:
                gates[port] = kind(port, member_port)
            except OSError as error:
                side = "peer" if kind is PeerGate else "client"
                pipe.send(f"cannot listen on {side} port {port}: {error}", number)
                return
    while True:
        pipe.send("", number)
        number, request = pipe.receive()
        for port, method, arguments in pickle.loads(request):
            getattr(gates[port], method)(*arguments)


if __name__ == "__main__":
    with suppress(OSError):  # the parent has ended
        _serve(Pipe(socket.socket(fileno=os.dup(sys.stdin.fileno()))))
