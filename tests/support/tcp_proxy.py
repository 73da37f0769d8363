"""A TCP proxy in front of a server, like the one for a container's published port."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import cycle
from socketserver import BaseRequestHandler, ThreadingTCPServer

from miniet.embedded.proxy.gate import forward


@contextmanager
def tcp_proxy(*ports: int) -> Iterator[int]:
    """Forward connections to local ports in turn, and yield the proxy's own port.

    Leaving the block waits until all clients have disconnected.
    """
    turns = cycle(ports)

    class Connection(BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", next(turns))) as server:
                back = threading.Thread(target=forward, args=(server, self.request))
                back.start()
                forward(self.request, server)
                back.join()

    with ThreadingTCPServer(("127.0.0.1", 0), Connection) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.01,)).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()
