"""Parses the TCP sockets in the network namespace of a process."""

import struct
from collections.abc import Collection
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address

from miniet.diagnosis.evidence.node.access import PROC, HostFiles, text_of

# States of Linux's include/net/tcp_states.h, in hex
ESTABLISHED = "01"
LISTEN = "0A"


@dataclass(frozen=True, slots=True)
class TcpSocket:
    """A row of `/proc/PID/net/tcp` or `tcp6`."""

    local_host: str
    remote_host: str
    send_queue_bytes: int
    inode: str


def tcp_sockets(
    node: HostFiles, pid: int, state: str, ports: Collection[int]
) -> list[TcpSocket]:
    """Return the sockets that are in `state` and have one of `ports` as local port."""
    # The kernel may list a socket twice if other sockets open or close during the read.
    found: dict[tuple[str, str, str], TcpSocket] = {}
    for table in ("tcp", "tcp6"):
        for line in text_of(node, PROC / str(pid) / "net" / table).splitlines()[1:]:
            _, local, remote, own_state, queues, _, _, _, _, inode, *_ = line.split()
            if own_state == state and int(local.partition(":")[2], 16) in ports:
                queued = int(queues.partition(":")[0], 16)
                socket = TcpSocket(_host(local), _host(remote), queued, inode)
                found[local, remote, inode] = socket
    return [*found.values()]


def _host(text: str) -> str:
    """Return the IP address in a /proc/net/tcp field such as `0100007F:094B`.

    The field has 32-bit words in the host's byte order, then the port.
    """
    words = struct.iter_unpack(">I", bytes.fromhex(text.partition(":")[0]))
    address = ip_address(b"".join(struct.pack("=I", *word) for word in words))
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return str(mapped or address)
