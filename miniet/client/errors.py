"""The errors that `EtcdClient` and `miniet.ToyNode` raise when a request fails."""

from miniet.errors import MinietError


class ClientError(MinietError):
    """A request failed. A write may still have been applied, as after a timeout.

    Args:
        message: a one-line description of the failure, for the user.
        code: name of the gRPC status, such as `UNIMPLEMENTED`; empty without a status.
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class CompactedError(ClientError):
    """A read, a watch or a compaction asked for a revision that has been compacted.

    Read the keys again, and start a new watch after the revision of that read.

    Args:
        compact_revision: the oldest readable revision. etcd reports it only to a watch;
            for any other call, it is 0.
    """

    def __init__(self, compact_revision: int, message: str = "") -> None:
        super().__init__(
            message
            or f"the history before revision {compact_revision} has been compacted",
            "OUT_OF_RANGE",
        )
        self.compact_revision = compact_revision


def error_of(message: str, code: str) -> ClientError:
    """Return the error for a gRPC status; `message` ends with the server's text."""
    # The error for a future revision has the same code, so check the text too.
    if code == "OUT_OF_RANGE" and message.endswith("revision has been compacted"):
        return CompactedError(0, message)
    return ClientError(message, code)
