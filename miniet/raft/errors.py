"""Errors of raft; the texts are etcd's where etcd has the same error."""

from miniet.errors import InvariantError, RequestError


class RaftInvariantError(InvariantError):
    """The log or the state machine is in a state that must never occur.

    etcd's raft panics here, with the same text. The node must stop: its state in
    memory can no longer be trusted.
    """


class StorageError(RequestError):
    """The storage cannot serve the request. The log is unchanged."""


class CompactedError(StorageError):
    """The entry was compacted. Read from `first_index` onward, or use a snapshot."""

    def __init__(self) -> None:
        super().__init__("requested index is unavailable due to compaction")


class UnavailableError(StorageError):
    """The entry is not in the log yet. Request entries only up to `last_index`."""

    def __init__(self) -> None:
        super().__init__("requested entry at index is unavailable")


class SnapshotOutOfDateError(StorageError):
    """The storage already has this snapshot or a newer one. There is nothing to do."""

    def __init__(self) -> None:
        super().__init__("requested index is older than the existing snapshot")


class ProposalDroppedError(RequestError):
    """The proposal is not in the log and never will be. Propose again later."""

    def __init__(self) -> None:
        super().__init__("raft proposal dropped")


class StepLocalMessageError(RequestError):
    """A message of a local-only type arrived from outside the node. Discard it."""

    def __init__(self) -> None:
        super().__init__("raft: cannot step raft local message")


class StepPeerNotFoundError(RequestError):
    """The message's sender is not part of the configuration. Discard the message."""

    def __init__(self) -> None:
        super().__init__("raft: cannot step as peer not found")
