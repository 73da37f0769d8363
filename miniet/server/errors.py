"""Startup and lifecycle errors of a server; they are never sent to clients."""

from miniet.errors import DataError, MinietError


class ConfigError(MinietError):
    """A setting is invalid, or two settings conflict."""


class UsageError(ConfigError):
    """The command line is wrong: an unknown flag, or a value of the wrong type."""


class NotRunningError(MinietError):
    """The server was not started, or has stopped. Start it first."""


class StartError(MinietError):
    """The server cannot start now, for example because an address is in use."""


class UnsupportedError(MinietError):
    """A feature that only miniet has was requested from a real etcd."""


class RemovedError(MinietError):
    """The member was removed from the cluster. To rejoin, add it again without data."""

    def __init__(self) -> None:
        super().__init__("the member has been permanently removed from the cluster")


class LostEntriesError(DataError):
    """This member's log lacks entries that it acknowledged to the leader.

    The data directory is an outdated copy. Remove the member, and add a new one.
    """

    def __init__(self, reason: str) -> None:
        super().__init__(
            reason,
            remedy="the data directory lacks entries that this member acknowledged; "
            "remove the member and add it again with an empty data directory",
        )
