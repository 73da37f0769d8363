"""`LeaseQueue`: a binary min-heap with the next lease to expire at its top.

The heap has one element per lease, as in etcd, and a renewal moves that element. The
standard library's `heapq` cannot move elements: it would need a new element for every
keep-alive, and the heap would grow.
"""

from heapq import heappop, heappush

from miniet.common.dict_like import DictLike
from miniet.common.units import listed


class QueueElement:
    """The time at which to check a lease. Memory: 56 bytes, plus the float `time_s`."""

    __slots__ = ("lease_id", "position", "time_s")

    def __init__(self, lease_id: int, time_s: float, position: int) -> None:
        self.lease_id = lease_id
        self.time_s = time_s  # monotonic clock
        self.position = position  # Invariant: this element's position in the heap

    def __repr__(self) -> str:
        return f"<QueueElement lease {self.lease_id:#x} at {self.time_s:.1f} s>"


class LeaseQueue:
    """A min-heap of elements, ordered by time.

    Elements move as in Go's container/heap, so that elements with equal times come out
    in the same order as in etcd.

    Source: etcd v3.4.9 lease/lease_queue.go, LeaseQueue.
    """

    __slots__ = ("_heap",)

    def __init__(self) -> None:
        self._heap: list[QueueElement] = []

    def __len__(self) -> int:
        return len(self._heap)

    def peek(self) -> QueueElement | None:
        """Return the earliest element, or None if the heap is empty."""
        return self._heap[0] if self._heap else None

    def earliest(self, limit: int) -> list[QueueElement]:
        """Return the `limit` earliest elements, without visiting the others."""
        heap = self._heap
        found: list[QueueElement] = []
        candidates = [(heap[0].time_s, 0)] if heap else []
        while candidates and len(found) < limit:
            position = heappop(candidates)[1]
            found.append(heap[position])
            for child in heap[2 * position + 1 : 2 * position + 3]:
                heappush(candidates, (child.time_s, child.position))
        return found

    def push(self, lease_id: int, time_s: float) -> QueueElement:
        """Add an element, etcd's `LeaseWithTime`. Cost: O(log n)."""
        element = QueueElement(lease_id, time_s, len(self._heap))  # until it is popped
        self._heap.append(element)
        self._sift_up(element)
        return element

    def pop(self) -> QueueElement:
        """Remove and return the earliest element; the heap must not be empty.

        Cost: O(log n).
        """
        top = self._heap[0]
        last = self._heap.pop()
        if last is not top:
            last.position = 0
            self._heap[0] = last
            self._sift_down(last)
        return top

    def move(self, element: QueueElement, time_s: float) -> None:
        """Change the time of an element in this queue. Cost: O(log n)."""
        position = element.position
        element.time_s = time_s
        self._sift_down(element)
        if element.position == position:
            self._sift_up(element)

    def pop_last(self) -> QueueElement:
        """Remove and return the element that is cheapest to remove. Cost: O(1)."""
        return self._heap.pop()

    def _sift_up(self, element: QueueElement) -> None:
        heap, time_s, position = self._heap, element.time_s, element.position
        while position > 0:
            above = (position - 1) >> 1
            parent = heap[above]
            if parent.time_s <= time_s:
                break
            heap[position] = parent
            parent.position = position
            position = above
        heap[position] = element
        element.position = position

    def _sift_down(self, element: QueueElement) -> None:
        heap, time_s, position = self._heap, element.time_s, element.position
        count = len(heap)
        below = 2 * position + 1
        while below < count:
            child = heap[below]
            if below + 1 < count and heap[below + 1].time_s < child.time_s:
                below += 1
                child = heap[below]
            if time_s <= child.time_s:
                break
            heap[position] = child
            child.position = position
            position, below = below, 2 * below + 1
        heap[position] = element
        element.position = position

    def __repr__(self) -> str:
        return f"<LeaseQueue {_brief(self)}>"


class LeaseExpiredNotifier(DictLike[int, QueueElement]):
    """The queue, with a map from lease ids to elements.

    As in etcd, the element of a revoked lease stays in the heap. It is dropped when it
    reaches the top, or reused for a new lease with the same id.

    It reads like a dict from lease id to `QueueElement`, the earliest first.

    Source: etcd v3.4.9 lease/lease_queue.go, LeaseExpiredNotifier.
    """

    __slots__ = ("_elements", "_queue")

    def __init__(self) -> None:
        self._queue = LeaseQueue()
        self._elements: dict[int, QueueElement] = {}

    def __len__(self) -> int:
        return len(self._queue)

    def keys(self) -> list[int]:
        return self.earliest(len(self))

    def __contains__(self, lease_id: int) -> bool:
        return lease_id in self._elements

    def __getitem__(self, lease_id: int) -> QueueElement:
        if lease_id not in self._elements:
            raise KeyError(f"no lease ID {lease_id!r} in the heap; peek() has the top")
        return self._elements[lease_id]

    def register_or_update(self, lease_id: int, time_s: float) -> None:
        """Set the time at which to check the lease; it replaces the previous time.

        The heap keeps both argument objects.

        Args:
            lease_id: pass the lease's own int object, because a copy takes more memory.
            time_s: a time on the monotonic clock.
        """
        element = self._elements.get(lease_id)
        if element is None:
            # Store the element by lease ID, so that a keep-alive can find it. etcd's
            # map for this is `LeaseExpiredNotifier.m`.
            self._elements[lease_id] = self._queue.push(lease_id, time_s)
        else:
            self._queue.move(element, time_s)

    def peek(self) -> tuple[int, float] | None:
        """Return the earliest (lease id, time), or None if there is none."""
        element = self._queue.peek()
        return None if element is None else (element.lease_id, element.time_s)

    def earliest(self, limit: int) -> list[int]:
        """Return the lease ids of the `limit` earliest elements."""
        return [element.lease_id for element in self._queue.earliest(limit)]

    def unregister(self) -> None:
        """Drop the earliest element; there must be one."""
        del self._elements[self._queue.pop().lease_id]

    def unregister_last(self) -> int:
        """Drop any element of a non-empty heap in O(1); return its lease id."""
        lease_id = self._queue.pop_last().lease_id
        del self._elements[lease_id]
        if not self._elements:
            self._elements = {}  # a dict does not shrink
        return lease_id

    def time_of(self, lease_id: int) -> float | None:
        """Return the time at which to check the lease; None if it has no element."""
        element = self._elements.get(lease_id)
        return None if element is None else element.time_s

    def __repr__(self) -> str:
        return f"<LeaseExpiredNotifier {_brief(self._queue)}>"


def _brief(queue: LeaseQueue) -> str:
    shown = [f"{e.lease_id:#x} at {e.time_s:.1f} s" for e in queue.earliest(3)]
    return listed(shown, len(queue)) or "empty"
