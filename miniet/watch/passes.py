"""`Passes`: chooses the watchers and the window of history for each catch-up pass."""

from dataclasses import dataclass
from itertools import islice
from random import Random
from typing import Final

from miniet.common.steps import Steps
from miniet.watch.catch_up import CatchUp
from miniet.watch.watcher import Watcher
from miniet.watch.watcher_group import Watchers

# Limits on how much history one catch-up pass reads for unsynced watchers. Reading
# 2,000 events takes about 15 ms, and can fill two responses of 1,000 revisions. The
# byte limit bounds the memory of a pass, whatever the size of the values.
PASS_EVENTS_MAX: Final = 2_000
PASS_BYTES_MAX: Final = 16 * 1024 * 1024
# A catch-up pass may read this many more events for each watcher after the first. A
# pass with many watchers takes longer anyway.
_PASS_EVENTS_PER_WATCHER: Final = 8


@dataclass(slots=True)
class Passes:
    """Holds the limits of a catch-up pass, and chooses the watchers for each pass.

    etcd reads from the lowest revision to the end. Here, every other pass begins at the
    watcher that has been unsynced longest, so each watcher finishes, however many new
    ones arrive. The passes in between begin at the watcher that is nearest to the
    current revision, so a watcher that is slightly behind need not wait for one that is
    far behind.
    """

    rng: Random
    watchers_max: int
    batch_revisions_max: int
    events_max: int
    bytes_max: int
    is_nearest_next: bool = False

    def choose(self, unsynced: Watchers) -> list[Watcher]:
        """Return the watchers of the next pass: those that have waited longest."""
        return list(islice(unsynced, self.watchers_max))

    def begin_steps(
        self, chosen: list[Watcher]
    ) -> Steps[tuple[CatchUp, list[Watcher], int]]:
        """Return a new `CatchUp`, the watchers it serves, and its first revision."""
        first = chosen[0].min_revision
        if self.is_nearest_next:
            first = max(watcher.min_revision for watcher in chosen)
        self.is_nearest_next = not self.is_nearest_next
        watchers = [watcher for watcher in chosen if watcher.min_revision >= first]
        window = CatchUp(
            self.rng,
            batch_revisions_max=self.batch_revisions_max,
            events_max=self.events_max + _PASS_EVENTS_PER_WATCHER * (len(chosen) - 1),
            bytes_max=self.bytes_max,
        )
        for watcher in reversed(watchers):
            window.add(watcher)
            yield 1
        return window, watchers, first
