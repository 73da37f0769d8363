"""`free_ports`: ports for servers that are started soon."""

import atexit
import random
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

from miniet.common.system import EPHEMERAL_PORT_MIN, reserve_port

_PORTS = (10_000, EPHEMERAL_PORT_MIN)
_HELD_MAX = 64
_held: dict[int, socket.socket] = {}  # oldest first


def free_ports(count: int) -> list[int]:
    """Return distinct free ports, reserved against other callers of this function.

    The ports are below the range that the system uses for connections and for port 0.
    A port in that range could be taken before the server listens on it.
    """
    ports: list[int] = []
    while len(ports) < count:
        port = random.SystemRandom().randrange(*_PORTS)  # tests may seed the global RNG
        with suppress(OSError):
            _held[port] = reserve_port(port)
            ports.append(port)
    release_ports([*_held][:-_HELD_MAX])
    return ports


def release_ports(ports: Iterable[int]) -> None:
    """End the reservations of these ports, if they have any."""
    for port in [*ports]:
        if held := _held.pop(port, None):
            held.close()


@contextmanager
def keeping_reserved(ports: Iterable[int]) -> Iterator[None]:
    """Keep the reservations of these ports during a block, even if it releases them."""
    kept = {port: _held.pop(port) for port in ports if port in _held}
    try:
        yield
    finally:
        _held.update(kept)


atexit.register(release_ports, _held)
