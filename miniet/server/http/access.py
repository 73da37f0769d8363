"""`Access`: which hosts and web pages may use the HTTP routes of the client port.

`--host-whitelist` blocks a web page whose host name was changed to resolve to this
server (DNS rebinding, CVE-2018-5702). `--cors` lists the origins whose pages may read
responses.

Source: etcd v3.6.14 server/embed/serve.go, accessController; tested against etcd.
"""

from collections.abc import Callable, Collection
from http import HTTPStatus

from miniet.server.http.messages import Request, Response, error_response

_WRONG_HOST = """
etcd received your request, but the Host header was unrecognized.

To fix this, choose one of the following options:
- Enable TLS, then any HTTPS request will be allowed.
- Add the hostname you want to use to the whitelist in settings.
  - e.g. etcd --host-whitelist "{}"

This requirement has been added to help prevent "DNS Rebinding" attacks (CVE-2018-5702).

"""

_COMMON_NAME = (
    "CommonName of client sending a request against gateway will be ignored and not "
    "used as expected\n"
)

Headers = tuple[tuple[str, str], ...]


class Access:
    """The rules of `--cors` and `--host-whitelist`; in either, `*` allows everything.

    Args:
        rejects_names: returns whether a path currently rejects client certificates
            that have a common name.
    """

    def __init__(
        self,
        origins: Collection[str],
        hosts: Collection[str],
        rejects_names: Callable[[str], bool] = lambda path: False,
    ) -> None:
        self._origins = origins
        self._hosts = hosts
        self._rejects_names = rejects_names

    def early_response(
        self, request: Request, *, is_secure: bool, common_name: str = ""
    ) -> Response | None:
        """Return the response to a request that must not reach its route, or None.

        Args:
            is_secure: the client uses TLS, so it has checked the server's name.
            common_name: from the client's certificate.
        """
        if not is_secure and "*" not in self._hosts:
            host = _name_of(request.headers.get("host", ""))
            if host not in self._hosts:
                text = _WRONG_HOST.format(host)
                return error_response(HTTPStatus.MISDIRECTED_REQUEST, text)
        if common_name and self._rejects_names(request.path):
            return error_response(HTTPStatus.BAD_REQUEST, _COMMON_NAME)
        if request.method == "OPTIONS":
            return Response(b"", headers=self.headers(request))
        return None

    def allows_websocket(self, request: Request, *, is_secure: bool) -> bool:
        """Check host and origin: browsers do not apply CORS to WebSockets."""
        if "origin" in request.headers and not self.headers(request):
            return False
        return self.early_response(request, is_secure=is_secure) is None

    def headers(self, request: Request) -> Headers:
        """Return the CORS response headers; empty if the origin is not allowed."""
        origin = request.headers.get("origin", "")
        if "*" in self._origins:
            origin = "*"
        elif origin not in self._origins:
            return ()
        return (
            ("Access-Control-Allow-Headers", "accept, content-type, authorization"),
            ("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE"),
            ("Access-Control-Allow-Origin", origin),
        )


def _name_of(host: str) -> str:
    """Strip the port from a host; as in Go, a host without a port is unchanged."""
    name, colon, _ = host.rpartition(":")
    if not colon or (":" in name and not name.startswith("[")) or host.endswith("]"):
        return host
    return name.removeprefix("[").removesuffix("]")
