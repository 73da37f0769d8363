"""The errors that `EtcdClient` raises when a request fails."""

from miniet.errors import MinietError


class ClientError(MinietError):
    """The server rejected a request, or cannot be reached.

    Args:
        message: a one-line description of the failure, for the user.
        code: name of the gRPC status, such as `UNIMPLEMENTED`; empty without a status.
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class CompactedError(ClientError):
    """A watch asked for revisions that have been compacted.

    Read the keys again, and start a new watch after the revision of that read.
    """

    def __init__(self, compact_revision: int) -> None:
        super().__init__(
            f"the history before revision {compact_revision} has been compacted",
            "OUT_OF_RANGE",
        )
        self.compact_revision = compact_revision
