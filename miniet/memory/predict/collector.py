"""`Collector`: simulates Go's garbage collector and scavenger, per allocation.

The heap grows with every allocation until it nears the goal. Then a collection frees
the garbage, and sets the next goal to what is left plus `GOGC` percent. Freed pages
stay resident, and new allocations reuse them. The scavenger returns only the pages in
excess of the new goal to the OS.

Source: Go 1.26, runtime/mgcpacer.go and mgcscavenge.go.
"""

from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.heap_pages import heap_goal

EARLY_SHARE = 0.07
"""How early a collection starts in a small heap, as a fraction of the heap goal. Go
collects concurrently with the program, so it starts before the heap reaches the goal.
Measured with `GODEBUG=gctrace=1`."""
EARLY_BYTES_MAX = fitted.HEAP_MIN_BYTES
"""How early a collection starts at most, in bytes below the heap goal. This cap applies
to large heaps. Stored values contain no pointers, so Go scans a large heap as quickly
as a small one. It therefore starts collecting as late as its `maxTrigger` allows."""
RETAINED_SHARE = 1.1
"""Resident heap that Go's scavenger leaves in place, as a multiple of the heap goal
(`retainExtraPercent`)."""
RETURNED_SHARE = 0.2
"""The share of excess pages that the scavenger returns to the OS in about 100 ms,
fitted to measurements. The scavenger may use only 1% of a CPU, and skips pages that
were in use during the last cycle."""
PAGE_SHARE = fitted.SPAN_SHARE[1] + fitted.RUNTIME_SHARE
"""Resident bytes per byte of heap, including unused span space and span metadata."""


class Collector:
    """Simulates Go's heap, starting from a new process. Sizes are in bytes."""

    def __init__(self, gogc: int = 100) -> None:
        self._gogc = gogc
        self.size = 0.0
        """Bytes of live objects and garbage."""
        self.resident = 0.0
        """Resident bytes: those of `size`, plus the freed pages that Go has not
        returned to the OS."""
        self.goal = self._retained = heap_goal(0, gogc)

    @property
    def is_due(self) -> bool:
        """Whether the heap has grown enough for a collection."""
        return self.size >= self.goal - min(EARLY_SHARE * self.goal, EARLY_BYTES_MAX)

    def allocate(self, size: float) -> None:
        """Allocate `size` bytes; reuse freed pages before taking new ones."""
        self.size += size
        self.resident = max(self.resident, PAGE_SHARE * self.size)

    def collect(self, live: float) -> None:
        """Free all but `live` bytes."""
        goal = heap_goal(live, self._gogc)
        # Set how much memory the scavenger leaves resident. Go assumes that the heap
        # will reach the same fraction of the new goal as it reached of the old goal.
        self._retained = RETAINED_SHARE * goal * self.size / self.goal
        self.size, self.goal = live, goal
        self.scavenge()

    def scavenge(self, share: float = RETURNED_SHARE) -> None:
        """Return to the OS the fraction `share` of the excess pages.

        Excess pages are resident pages that Go does not expect to need before the next
        collection.
        """
        needed = max(PAGE_SHARE * self.size, self._retained)
        self.resident -= share * max(0, self.resident - needed)
