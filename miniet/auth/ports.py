"""`AuthBackend`: the part of the backend's interface that the auth store uses."""

from collections.abc import Iterator
from typing import Protocol


class AuthTx(Protocol):
    """The open write transaction; its reads see its own writes."""

    def get(self, bucket: bytes, key: bytes) -> memoryview | None:
        """Return the value of `key`, or None; valid until the next write."""
        ...

    def range(
        self, bucket: bytes, start: bytes
    ) -> Iterator[tuple[memoryview, memoryview]]:
        """Yield the key-value pairs from `start` onward, in key order."""
        ...

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Write one key-value pair."""
        ...

    def delete(self, bucket: bytes, key: bytes) -> None:
        """Delete one key-value pair."""
        ...


class AuthBackend(Protocol):
    """The backend, in which the auth store keeps users and roles."""

    @property
    def batch_tx(self) -> AuthTx:
        """The open write transaction."""
        ...
