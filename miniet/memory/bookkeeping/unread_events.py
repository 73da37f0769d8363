"""Counts the events that etcd would keep for responses that no client has read."""

from collections import defaultdict
from collections.abc import Iterable

from miniet.common.steps import Steps, drain
from miniet.watch import EventBatch, WatchableStore


def unread_batches(watchers: WatchableStore) -> list[list[EventBatch]]:
    """Return the batches that wait in each stream's outbox, oldest first."""
    return [
        [each[2] for each in stream.outbox if isinstance(each, tuple)]
        for stream in watchers.streams()
    ]


def kept_steps(
    watchers: WatchableStore, queued: Iterable[EventBatch]
) -> Steps[tuple[int, int]]:
    """Return the count and bytes of the events in `queued` and in victims' batches.

    Watchers that catch up together in etcd share the events of one pass. miniet serves
    a new watcher at once, so merge what was read while the store had the same revision.
    """
    victims = [each for kept in watchers.victims.values() for each in kept.values()]
    passes = defaultdict[int, set[bytes]](set)
    count = size_bytes = 0
    for batch in {*queued, *victims}:
        seen = passes[batch.history_end]
        for some in drain(batch.events.copy()):
            new = {event.encoded for event in some} - seen
            seen |= new
            count += len(new)
            size_bytes += sum(map(len, new))
            yield len(some)
    return count, size_bytes
