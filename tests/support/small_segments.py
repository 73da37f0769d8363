"""Makes WAL segments small enough for a test to fill."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from miniet.server.member import bootstrap
from miniet.wal import Wal


@contextmanager
def small_segments(segment_bytes: int) -> Iterator[None]:
    """Set the WAL segment size of the members that are built inside the block.

    This needs a patch, because the 64 MB size is not configurable in miniet or etcd.
    """
    ways_in = SimpleNamespace(
        create=partial(Wal.create, segment_bytes=segment_bytes),
        open=partial(Wal.open, segment_bytes=segment_bytes),
    )
    with patch.object(bootstrap, "Wal", ways_in):
        yield
