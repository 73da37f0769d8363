"""Invariants of the backend."""

from miniet.backend.backend import Backend
from miniet.backend.pages import check_pages
from miniet.errors import InvariantError
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_backend(backend: Backend) -> None:
    """Check every page of the file, and compare the backend's counters with it."""
    backend._require_usable()
    assert backend._fd is not None, "the database is usable, but its file is closed"
    used = check_pages(backend._fd, str(backend._path))
    if used * backend._page_size_bytes != backend._size_in_use_bytes:
        raise InvariantError(
            f"the database has {used * backend._page_size_bytes} bytes in use, but its "
            f"counter is {backend._size_in_use_bytes} bytes"
        )
    if not backend._size_in_use_bytes <= backend._size_bytes <= backend._map_size_bytes:
        raise InvariantError(
            "the database sizes violate in use <= allocated <= mapped: "
            f"{backend.statistics()}"
        )
    if backend._batch_tx.put_bytes and not backend._batch_tx.operation_count:
        raise InvariantError(
            f"the database has {backend._batch_tx.put_bytes} uncommitted bytes, but no "
            "uncommitted operation"
        )
    if not 0 < backend._opened_size_bytes <= backend._size_bytes:
        raise InvariantError(
            f"the database's size at open, {backend._opened_size_bytes} bytes, is 0 "
            f"or exceeds its current size, {backend._size_bytes} bytes"
        )
    if bool(backend._last_commit_operation_count) != bool(backend._commit_count):
        raise InvariantError(
            f"the database counts {backend._commit_count} commits, but "
            f"{backend._last_commit_operation_count} operations in the last one"
        )
    if backend._batch_tx.read_bytes < backend._read_bytes_before:
        raise InvariantError(
            "the database's counter of bytes read has decreased from "
            f"{backend._read_bytes_before} to {backend._batch_tx.read_bytes}"
        )
