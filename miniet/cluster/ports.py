"""`free_ports`: ports for servers that are started soon."""

import atexit
import random
import socket
from collections import deque
from contextlib import suppress

from miniet.system import reserve_port

_PORTS = (10_000, 32_768)


def free_ports(count: int) -> list[int]:
    """Return distinct free ports, reserved against other callers of this function.

    The ports are below the range that the system uses for connections and for port 0.
    A port in that range could be taken before the server listens on it.
    """
    ports: list[int] = []
    while len(ports) < count:
        port = random.randrange(*_PORTS)
        with suppress(OSError):
            _held.append(reserve_port(port))
            ports.append(port)
    _release(_HELD_MAX)
    return ports


@atexit.register
def _release(kept: int = 0) -> None:
    while len(_held) > kept:
        _held.popleft().close()


# Without `maxlen`, which would drop sockets without closing them.
_held: deque[socket.socket] = deque()
_HELD_MAX = 64
