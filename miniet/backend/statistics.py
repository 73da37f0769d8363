"""`BackendStatistics`: sizes and counts of the backend."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class BackendStatistics:
    """Sizes as of the last commit, counts as of now."""

    size_bytes: int
    """All allocated pages, including free pages: etcd's DbSize, which the quota limits.
    Only `defragment` makes it smaller."""

    size_in_use_bytes: int
    """Pages that hold data: etcd's DbSizeInUse. The other pages are free, or will be
    once no open read transaction needs them."""

    opened_size_bytes: int
    """`size_bytes` when the file was opened or last defragmented. bbolt reads the whole
    file into memory at that time. Pages written later are mapped when they are read."""

    read_bytes_total: int
    """Total length of the values read through `batch_tx` since the file was opened or
    last defragmented. Reads that restore the server's state at startup do not count,
    nor do read transactions, which serve hashes and snapshots.
    """

    uncommitted_operation_count: int
    """Puts and deletes since the last commit."""

    uncommitted_bytes: int
    """Key and value bytes of the puts since the last commit. Until the next commit
    their pages, 4 KiB or more each, are on LMDB's heap."""

    last_commit_operation_count: int
    """Puts and deletes in the last commit; 0 before the first commit. A real etcd keeps
    the values of these operations in its buffers until later operations overwrite them.
    """

    last_commit_bytes: int
    """Key and value bytes of the puts in the last commit."""

    open_read_tx_count: int
    """Open read transactions; the pages that they read cannot be reused."""

    commit_count: int
    """Commits since the backend was first opened."""

    defragment_count: int
    """Defragmentations since the backend was first opened."""

    map_size_bytes: int
    """Address space reserved for the file; it is not memory in use."""

    page_size_bytes: int
    """Bytes of one page."""
