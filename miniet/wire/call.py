"""`Call`: the headers that a client sends before the messages of a call."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

Header = tuple[bytes, bytes]

_UNITS_S: Final = {
    b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9,
}  # fmt: skip
_TIMEOUT_DIGITS_MAX: Final = 8


@dataclass(slots=True, frozen=True)
class Call:
    """The validated request headers of a gRPC call.

    Calls whose headers are the same bytes share one `Call`.

    path: `/package.Service/Method`.
    encoding: compression of the messages, `identity` for none.
    timeout_s: seconds until the client's deadline; None without a deadline.
    content_length: bytes of DATA that the client announced; None if it did not.
    metadata: all headers except the pseudo-headers, by lower-case name. A repeated name
        has its first value, as in etcd.
    names_proto: whether the content type ends in `+proto`; if so, the response's does
        too.
    """

    path: str
    encoding: str
    timeout_s: float | None
    content_length: int | None
    metadata: Mapping[str, str] = field(repr=False)
    names_proto: bool = False


def timeout_s(text: bytes) -> float:
    """Return the seconds of a `grpc-timeout` header: up to eight digits and a unit.

    Raises:
        ValueError: `text` is malformed.
    """
    digits, unit = text[:-1], text[-1:]
    if not digits.isdigit() or len(digits) > _TIMEOUT_DIGITS_MAX:
        raise ValueError(f"malformed grpc-timeout: {text.decode('latin-1')!r}")
    try:
        return int(digits) * _UNITS_S[unit]
    except KeyError:
        raise ValueError(
            f"malformed grpc-timeout: {text.decode('latin-1')!r}"
        ) from None
