"""File descriptors: how many connections the limit of open files allows."""

from miniet.common.system import open_files_limit
from miniet.server.errors import StartError

_INT32_MAX = 2**31 - 1

# Descriptors reserved for the WAL, backend, snapshots and status pages. A member that
# ran out of them would have to stop. Source: etcd v3.4.9 embed/config.go.
_RESERVED = 150


def connections_max() -> int:
    """Return how many connections may be open, with descriptors left for files.

    Raises:
        StartError: the limit of open files is too low for any connection.
    """
    limit = open_files_limit()
    if limit is None:
        return _INT32_MAX
    if limit <= _RESERVED:
        raise StartError(
            f"file descriptor limit[{limit}] of this process is too low, and should "
            f"be set higher than {_RESERVED} to ensure capacity"
        )
    return min(limit - _RESERVED, _INT32_MAX)
