"""`not_found`: the 404 response, with a hint about why the path is missing.

The first line is etcd's whole response. Without the hint, users look for a typo when a
feature is in fact disabled or not implemented.
"""

from http import HTTPStatus

from miniet.server.http.messages import Response, error_response

_REASONS = {
    "/v2/": "The v2 API is not supported. Use v3: gRPC, or JSON under /v3/.",
    "/v3/": "The JSON gateway is disabled or served on another port.",
    "/v3beta/": "The JSON gateway is disabled or served on another port.",
    "/v3alpha/": "The JSON gateway is under /v3/.",
    "/debug/": "The only debug endpoint is /debug/memory.",
    "/config/": "Set the log level at startup with --log-level.",
    "/members/": "This path is served on the peer port (--listen-peer-urls).",
    "/livez/": "The emulated etcd release lacks this health check; use /health.",
    "/readyz/": "The emulated etcd release lacks this health check; use /health.",
}
"""The hint to add to a 404 response, keyed by the first segment of the path."""

_OTHERS = "Try /health, /metrics, /version, or the JSON API under /v3/."


def not_found(path: str) -> Response:
    """Return a 404 response with a hint: why the path is missing, or what to try."""
    directory = f"/{path[1:].partition('/')[0]}/"
    reason = _REASONS.get(directory, _OTHERS)
    return error_response(HTTPStatus.NOT_FOUND, f"404 page not found\n{reason}\n")
