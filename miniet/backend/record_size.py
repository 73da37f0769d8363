"""The size of a revision's record, for readers that must not raise the RSS."""

from miniet.backend.backend import Backend
from miniet.backend.extents import Extents
from miniet.common.schema import KEY_BUCKET


def record_size(backend: Backend, extents: Extents, backend_key: bytes) -> int:
    """Return a record's size without mapping its value; 0 if it is missing."""
    if extent := extents.find(backend_key):
        return extent[1]
    return len(backend.batch_tx.peek(KEY_BUCKET, backend_key) or b"")
