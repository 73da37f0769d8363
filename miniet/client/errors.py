"""The error of a failed call."""

from miniet.errors import MinietError


class ClientError(MinietError):
    """A server refused a request or cannot be reached.

    Args:
        message: one line that tells the user what failed.
        code: name of the gRPC status, such as `UNIMPLEMENTED`; empty without a status.
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class CompactedError(ClientError):
    """A watch needs compacted history; read the keys again and watch from there."""

    def __init__(self, compact_revision: int) -> None:
        super().__init__(
            f"the history before revision {compact_revision} has been compacted",
            "OUT_OF_RANGE",
        )
        self.compact_revision = compact_revision
