"""`TickSchedule`: when the next progress tick of each stream is due."""

from collections.abc import Iterator

from sortedcontainers import SortedDict

from miniet.watch.watch_stream import WatchStream


class TickSchedule:
    """All open streams, in the order of their next progress ticks.

    Memory: two entries per stream. Cost: O(log streams); O(1) if no tick is due.
    """

    __slots__ = ("_due_of", "_opened_total", "_streams")

    def __init__(self) -> None:
        # Key: (time of the next tick, number of the stream). If two ticks are due at
        # the same time, the older stream is first.
        self._streams: SortedDict[tuple[float, int], WatchStream] = SortedDict()
        self._due_of: dict[WatchStream, tuple[float, int]] = {}
        self._opened_total = 0

    def __len__(self) -> int:
        return len(self._due_of)

    def __iter__(self) -> Iterator[WatchStream]:
        """Iterate over all streams, in the order in which they were added."""
        return iter(self._due_of)

    def __repr__(self) -> str:
        return f"TickSchedule({len(self._due_of)} streams)"

    def add(self, stream: WatchStream, now_s: float) -> None:
        """Add a new stream; its first tick is due one interval from now."""
        self._opened_total += 1
        self._set_due(stream, now_s + stream.tick_interval_s, self._opened_total)

    def remove(self, stream: WatchStream) -> None:
        """Remove a stream; it must be in the schedule."""
        del self._streams[self._due_of.pop(stream)]

    def take_due(self, now_s: float) -> Iterator[WatchStream]:
        """Yield the streams whose tick is due; schedule their next ticks."""
        while self._streams:
            due_s, number = self._streams.peekitem(0)[0]
            if due_s > now_s:
                return
            stream = self._streams.pop((due_s, number))
            self._set_due(stream, now_s + stream.tick_interval_s, number)
            yield stream

    def _set_due(self, stream: WatchStream, due_s: float, number: int) -> None:
        self._streams[due_s, number] = stream
        self._due_of[stream] = (due_s, number)
