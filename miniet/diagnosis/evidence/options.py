"""`Options`: how sources are read."""

import os
from collections.abc import Callable
from dataclasses import dataclass

from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.memory.prefixes import PrefixTally


def no_progress(done: int, total: int) -> None:
    """Ignore progress."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The keyword arguments of `collect`."""

    credentials: Credentials = NO_CREDENTIALS
    pid: int | None = None
    """ID of the server's process on this machine; None to search for it."""
    wal_dir: str | os.PathLike[str] | None = None
    """The member's `--wal-dir`. For a running server it is found automatically."""
    remote: bool = False
    """Use only the network, even if the server runs on this machine."""
    pprof: bool = True
    """Fetch a heap profile if the server has `--enable-pprof`."""
    keys: bool = True
    """Find the largest and hottest keys in the backend and the WAL. Under a CORRUPT
    alarm, also compare the members' hashes of their keys."""
    tally: PrefixTally | None = None
    """A `PrefixTally` to fill with the keys of a data directory or snapshot. It is
    ignored unless `keys` is False, because `keys=True` uses a tally of its own."""
    interval_s: float = 1.0
    """Seconds between the two scrapes from which rates are computed; 0 to scrape
    once."""
    memory_limit_bytes: int | None = None
    """The members' memory limit, if no cgroup shows it."""
    on_progress: Callable[[int, int], None] = no_progress
    """Called with the work done and the total work of the current source."""
