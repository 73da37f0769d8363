"""`Endpoint`: the address of a server, parsed from a user's text."""

from dataclasses import dataclass
from ipaddress import ip_address
from typing import Self
from urllib.parse import urlsplit

from miniet.client.errors import ClientError

DEFAULT_PORT = 2379
_SCHEMES = ("http", "https")


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Host and port of a server's client URL; `str()` returns etcdctl's spelling."""

    host: str
    port: int
    is_tls: bool = False

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `localhost:2379`, `https://[::1]:2379` or a host alone.

        Raises:
            ClientError: `text` has none of these forms.
        """
        url = text if "://" in text else f"http://{text}"
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError:
            host, port, parts = None, None, urlsplit("")
        if parts.scheme not in _SCHEMES or not host or parts.path.strip("/"):
            raise ClientError(f"{text!r} is not an endpoint such as localhost:2379")
        port = DEFAULT_PORT if port is None else port
        return cls(host, port, parts.scheme == "https")

    def __str__(self) -> str:
        return self.url if self.is_tls else self.address

    @property
    def is_local(self) -> bool:
        """Whether traffic to this endpoint cannot leave the machine."""
        try:
            return ip_address(self.host).is_loopback
        except ValueError:
            return self.host == "localhost"

    @property
    def address(self) -> str:
        """Host and port, in the form that gRPC expects."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def url(self) -> str:
        """Root of the status pages."""
        return f"http{'s' if self.is_tls else ''}://{self.address}"
