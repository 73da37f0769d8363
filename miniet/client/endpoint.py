"""`Endpoint`: the address of a server, parsed from a user's text."""

import os
import re
import socket
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Self
from urllib.parse import urlsplit

from miniet.client.errors import ClientError

DEFAULT_PORT = 2379
_SCHEMES = ("http", "https")
_UNIX = re.compile(r"unix(s?):(?://)?(?!\d+$)(/?[^/].*)")
_USERINFO = re.compile(r"(^|,)(?!\s*unixs?:)(\s*\w+://)?[^/?#,]*@")
_URL = re.compile(r"\s*(?:\w\w+://|unixs?:)")
_HOST_AND_PORT = re.compile(r"\s*(?:\w[\w.-]*|\[[\w:.%]+\]):\d+\s*(?:$|[/,])")
_FILE_NAME = re.compile(
    r"[/\\*]|^[~.]|^(?:metrics|heap|logs?|db|snapshot|backup|data|member)$"
    r"|\.(?:txt|log|jsonl?|ya?ml|conf|cfg|toml|env|service|db|snap|snapshot|bak|backup|"
    r"gz|tgz|tar|zip|xz|zst|pb|p?prof|prom|metrics|heap|out|dump|bin|csv)(?:[.-]\d+)?$"
    r"|^default\.etcd$",
    re.IGNORECASE,
)


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Host and port of a server's client URL; `str()` returns etcdctl's spelling."""

    host: str
    port: int
    is_tls: bool = False
    path: str = ""
    """Path of a Unix socket; `host` is then only the name that TLS verifies."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `localhost:2379`, `https://[::1]:2379`, `unix://PATH` or a host.

        Raises:
            ClientError: `text` has none of these forms.
        """
        text = text.strip()
        if found := _UNIX.fullmatch(text):
            # etcd names its Unix sockets `host:port`, so take the host name for TLS
            # from the file name.
            name, colon, _ = found[2].rpartition("/")[2].partition(":")
            return cls(name if colon else "localhost", 0, bool(found[1]), found[2])
        url = text if "://" in text else f"http://{text}"
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError:
            host, port, parts = None, None, urlsplit("")
        if parts.scheme not in _SCHEMES or not host or parts.path.strip("/"):
            shown = re.sub(r"(?s)^(\w+://)?.*@", r"\1***@", text)
            raise ClientError(f"{shown!r} is not an endpoint such as localhost:2379")
        port = DEFAULT_PORT if port is None else port
        return cls(host, port, parts.scheme == "https")

    def __str__(self) -> str:
        return self.url if self.is_tls or self.path else self.address

    @property
    def is_local(self) -> bool:
        """Whether traffic to this endpoint cannot leave the machine.

        The host is resolved, because `127.1` or a name can also mean loopback. A
        connection to 0.0.0.0 goes to loopback too.
        """
        host = self.host.removesuffix(".")
        if self.path or f".{host}".endswith(".localhost"):  # reserved for loopback
            return True
        try:
            found = [ip_address(each[4][0]) for each in socket.getaddrinfo(host, None)]
        except OSError, UnicodeError:
            return False
        return all(each.is_loopback or each.is_unspecified for each in found)

    @property
    def address(self) -> str:
        """Host and port, in the form that gRPC expects."""
        if self.path:
            return f"unix:{self.path}"
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def url(self) -> str:
        """The endpoint with its scheme."""
        if self.path:
            return f"unix{'s' if self.is_tls else ''}://{self.path}"
        return f"http{'s' if self.is_tls else ''}://{self.address}"


def split_endpoints(text: str) -> list[str]:
    """Split a comma-separated list, as in `--endpoints`, and drop repeats.

    If one endpoint uses TLS, so do those without a scheme.
    """
    words = [word.strip() for word in text.split(",") if word.strip()] or [text]
    if any(word.lower().startswith("https://") for word in words):
        words = [word if has_scheme(word) else f"https://{word}" for word in words]
    return list(dict.fromkeys(words))


def without_userinfo(text: str) -> str:
    """Remove `user:password@` from each endpoint of a comma-separated list."""
    return _USERINFO.sub(r"\1\2", text)


def has_scheme(text: str) -> bool:
    """Return whether an endpoint has a scheme, such as `http://` or `unix:`."""
    return "://" in text or bool(_UNIX.fullmatch(text))


def is_path(source: str | os.PathLike[str]) -> bool:
    """Return whether a source names a file, existing or not, rather than a server.

    A name that looks like a file name is taken as a host only if it has a port or a
    scheme.
    """
    if not isinstance(source, str) or source == "-":
        return True
    if _URL.match(source):
        return False
    if os.path.lexists(source):
        return True
    return not _HOST_AND_PORT.match(source) and bool(_FILE_NAME.search(source))
