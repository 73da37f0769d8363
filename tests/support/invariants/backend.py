"""Invariants of the backend."""

from miniet.backend.backend import Backend
from miniet.backend.pages import check_pages
from miniet.errors import InvariantError
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_backend(backend: Backend) -> None:
    """Check the whole file and compare its sizes with the counts kept here."""
    backend._require_usable()
    assert backend._fd is not None
    used = check_pages(backend._fd, str(backend._path))
    if used * backend._page_size_bytes != backend._size_in_use_bytes:
        raise InvariantError(
            f"the database has {used} pages in use, but its in-use counter is "
            f"{backend._size_in_use_bytes} bytes"
        )
    if not backend._size_in_use_bytes <= backend._size_bytes <= backend._map_size_bytes:
        raise InvariantError(
            "the database sizes violate in use <= allocated <= mapped: "
            f"{backend.statistics()}"
        )
    if backend._batch_tx.put_bytes and not backend._batch_tx.operation_count:
        raise InvariantError(
            "the database has uncommitted bytes, but no uncommitted operation"
        )
    if not 0 < backend._opened_size_bytes <= backend._size_bytes:
        raise InvariantError(
            f"the database's size at open, {backend._opened_size_bytes} bytes, is 0 "
            "or exceeds its current size"
        )
    if bool(backend._last_commit_operation_count) != bool(backend._commit_count):
        raise InvariantError(
            "the database's commit count contradicts the size of its last commit"
        )
    if backend._batch_tx.read_bytes < backend._read_bytes_before:
        raise InvariantError("the database's counter of bytes read has decreased")
