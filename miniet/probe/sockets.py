"""Parses the TCP sockets in the network namespace of a process."""

import struct
from collections.abc import Collection
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address

from miniet.memory.process import tcp_rows
from miniet.probe.host_files import PROC, HostFiles, text_of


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
    folder = PROC / str(pid) / "net"
    text = "\n".join(text_of(node, folder / table) for table in ("tcp", "tcp6"))
    return [
        TcpSocket(_host(local), _host(remote), int(queued, 16), inode)
        for local, remote, queued, inode in tcp_rows(text, state, ports)
    ]


def _host(text: str) -> str:
    """Return the IP address in a /proc/net/tcp field such as `0100007F:094B`.

    The field has 32-bit words in the host's byte order, then the port.
    """
    words = struct.iter_unpack(">I", bytes.fromhex(text.partition(":")[0]))
    address = ip_address(b"".join(struct.pack("=I", *word) for word in words))
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return str(mapped or address)
