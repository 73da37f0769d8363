"""`Replay`: counts the history that etcd would load for watchers that are behind."""

from collections.abc import Sequence
from dataclasses import dataclass

from miniet.mvcc.revision import parse_revision_key, revision_key


@dataclass(slots=True)
class Replay:
    """One catch-up, from revision `first` to `last`.

    etcd loads all of these revisions at once. miniet reads them in several passes, some
    of which overlap, so each record is counted when it is first read.
    """

    first: int
    last: int
    size_bytes: int = 0
    _last_key: bytes = b""  # the backend key of the last counted record

    @property
    def next_revision(self) -> int:
        """The revision after that of the last counted record."""
        return (
            parse_revision_key(self._last_key)[0] + 1 if self._last_key else self.first
        )

    @property
    def is_done(self) -> bool:
        """Whether the server has read up to the last revision."""
        return self.next_revision > self.last

    def covers(self, first: int, last: int) -> bool:
        """Return whether a read of these revisions is a later pass of this catch-up."""
        starts_over = first < self.first or (first == self.first and last > self.last)
        return not (self.is_done or starts_over or first > self.last)

    def add(self, records: Sequence[tuple[bytes, bytes]]) -> None:
        """Count the (backend key, value) pairs that continue the records so far."""
        end = revision_key(self.last + 1, 0)
        if new := [each for each in records if self._last_key < each[0] < end]:
            self.size_bytes += sum(len(value) for _, value in new)
            self._last_key = new[-1][0]
