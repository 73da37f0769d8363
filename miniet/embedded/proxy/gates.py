"""`Gates`: runs the proxies `PeerGate` and `ClientGate` in a child process.

The proxies cannot run in the test's process, for two reasons. Under gevent, they would
stall whenever the test blocks. And any process that the test forks would keep the
proxies' connections open.
"""

import os
import pickle
import signal
import socket
import sys
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from miniet.embedded.processes.launch import python_command
from miniet.embedded.processes.pipe import Pipe
from miniet.embedded.processes.process import Process
from miniet.embedded.proxy.gate import ClientGate, PeerGate
from miniet.server.errors import NotRunningError, StartError


class Gates:
    """The child process that runs the proxies (gates) in front of members' ports."""

    def __init__(
        self,
        ports: Mapping[int, int],
        process_group: int,
        client_ports: Mapping[int, int] | None = None,
        host: str = "127.0.0.1",
    ) -> None:
        """Forward each advertised port to the port that its member listens on.

        Args:
            ports: maps each advertised peer port to the member's real peer port.
            client_ports: maps each advertised client port to the real client port.
            host: where the members listen for clients.
        Raises:
            StartError: a port is in use.
        """
        command = python_command("miniet.embedded.proxy.gates")
        self._process = Process(command, process_group, has_pipe=True)
        try:
            if problem := self._ask((ports, client_ports or {}, host)):
                raise StartError(problem)
        except BaseException:
            self.close()
            raise

    def shut_out(self, senders: Mapping[int, Collection[str]]) -> None:
        """Block the given senders at each peer port, and unblock all others.

        `senders` maps an advertised port to the peer URLs to block there; see
        `PeerGate.shut_out`.
        """
        self._ask([(port, "shut_out", (each,)) for port, each in senders.items()])

    def call(self, port: int, method: str, *arguments: object) -> Any:
        """Call a method of the gate on an advertised port, and return its result."""
        return self._ask([(port, method, arguments)])[0]

    def close(self) -> None:
        """Stop listening, and drop all connections."""
        self._process.end(signal.SIGKILL)

    def _ask(self, request: object) -> Any:
        try:
            return self._process.pipe.ask(request)
        except OSError:
            raise NotRunningError(
                "the process that proxies the traffic has ended; reset() a cluster, "
                "or use a second_endpoint() only inside its block"
            ) from None


def _serve(pipe: Pipe) -> None:
    number, request = pipe.receive()
    gates: dict[int, PeerGate | ClientGate] = {}
    *all_ports, host = pickle.loads(request)
    kinds: list[Callable[[int, int], Any]] = [PeerGate, partial(ClientGate, host=host)]
    for kind, ports in zip(kinds, all_ports, strict=True):
        for port, member_port in ports.items():
            try:
                gates[port] = kind(port, member_port)
            except OSError as error:
                side = "peer" if kind is PeerGate else "client"
                pipe.send(f"cannot listen on {side} port {port}: {error}", number)
                return
    pipe.send("", number)
    while True:
        number, request = pipe.receive()
        results = [
            getattr(gates[port], method)(*arguments)
            for port, method, arguments in pickle.loads(request)
        ]
        pipe.send(results, number)


if __name__ == "__main__":
    with suppress(OSError):  # Exit quietly when the parent ends and its pipe closes.
        _serve(Pipe(socket.socket(fileno=os.dup(sys.stdin.fileno()))))
