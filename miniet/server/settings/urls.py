"""Parsers for the URLs in etcd's settings: scheme, host and port, but no path."""

from ipaddress import ip_address
from urllib.parse import SplitResult, urlsplit

SCHEMES = ("http", "https", "unix", "unixs")
_FILE_SCHEMES = ("unix", "unixs")


def parse_url(text: str) -> str:
    """Validate one URL, and return it without surrounding whitespace.

    Raises:
        ValueError: the URL is invalid; the message is etcd's if etcd has the same
            error.
    Source: etcd v3.4.9 pkg/types/urls.go, NewURLs.
    """
    text = text.strip()
    parts = _split(text)
    if parts.scheme not in SCHEMES:
        raise ValueError(f"URL scheme must be http, https, unix, or unixs: {text}")
    if parts.scheme in _FILE_SCHEMES:
        return text
    if not has_port(text):
        raise ValueError(f'URL address does not have the form "host:port": {text}')
    port = parts.netloc.rpartition(":")[2]
    if port and not (port.isascii() and port.isdigit()):
        raise ValueError(f'invalid port ":{port}": {text}')
    if parts.path or parts.query or parts.fragment:
        raise ValueError(f"URL must not contain a path: {text}")
    return text


def has_port(url: str) -> bool:
    """Return whether a URL has a colon after its host, even with an empty port."""
    _, colon, port = _split(url).netloc.rpartition("@")[2].rpartition(":")
    return bool(colon) and not port.endswith("]")


def parse_urls(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list of URLs; an empty text gives an empty list.

    Returns:
        Each URL once, sorted.
    Raises:
        ValueError: as `parse_url`.
    """
    return tuple(sorted({parse_url(url) for url in text.split(",")})) if text else ()


def parse_initial_cluster(text: str) -> dict[str, tuple[str, ...]]:
    """Parse `name=url,name=url`; the name repeats for a member with several URLs.

    Raises:
        ValueError: as `parse_url`.
    Source: etcd v3.4.9 pkg/types/urlsmap.go, NewURLsMap.
    """
    members: dict[str, list[str]] = {}
    for pair in filter(None, text.split(",")):
        name, _, url = pair.partition("=")
        members.setdefault(name, []).append(parse_url(url))
    return {name: tuple(sorted(urls)) for name, urls in members.items()}


def check_binding(url: str) -> None:
    """Reject a well-formed URL that a server cannot listen on.

    Raises:
        ValueError: the host is a name other than localhost, or the port is invalid.
    """
    parts = _split(url)
    if parts.scheme in _FILE_SCHEMES:
        return
    try:
        if parts.hostname != "localhost":
            ip_address(parts.hostname or "")
    except ValueError:
        raise ValueError(f"expected IP in URL for binding ({url})") from None
    try:
        parts.port  # noqa: B018 (reading it checks its range)
    except ValueError:
        raise ValueError(f"invalid port: {url}") from None


def _split(text: str) -> SplitResult:
    try:
        return urlsplit(text)
    except ValueError as error:  # brackets without an IPv6 address inside
        raise ValueError(f"{error}: {text}") from None
