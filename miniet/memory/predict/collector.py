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
"""A small heap peaks this share below its goal, because Go collects concurrently with
the program and so starts early. Measured with `GODEBUG=gctrace=1`."""
EARLY_BYTES_MAX = fitted.HEAP_MIN_BYTES
"""The most bytes by which a heap peaks below its goal. Values contain no pointers, so
Go scans a large heap as quickly as a small one, and starts collecting as late as it may
(`maxTrigger`)."""
RETAINED_SHARE = 1.1
"""The scavenger keeps a tenth more than the goal (`retainExtraPercent`)."""
RETURNED_SHARE = 0.2
"""The share of excess pages that the scavenger returns to the OS in about 100 ms,
fitted to measurements. The scavenger may use only 1% of a CPU, and skips pages that
were in use during the last cycle."""
PAGE_SHARE = fitted.SPAN_SHARE[1] + fitted.RUNTIME_SHARE
"""Resident bytes per byte of heap, including unused span space and span metadata."""


class Collector:
    """The heap of a new process. Sizes are bytes."""

    def __init__(self, gogc: int = 100) -> None:
        self._gogc = gogc
        self.size = 0.0
        """Live objects and garbage."""
        self.resident = 0.0
        """`size`, and the freed pages that Go has not returned to the OS."""
        self.goal = self._retained = heap_goal(0, gogc)

    @property
    def is_due(self) -> bool:
        """Whether the heap has grown enough for a collection."""
        return self.size >= self.goal - min(EARLY_SHARE * self.goal, EARLY_BYTES_MAX)

    def allocate(self, size: float) -> None:
        """Take freed pages first, and then new ones from the OS."""
        self.size += size
        self.resident = max(self.resident, PAGE_SHARE * self.size)

    def collect(self, live: float) -> None:
        """Free all but `live` bytes."""
        goal = heap_goal(live, self._gogc)
        # Go expects the next cycle to fill as much of its goal as this one did.
        self._retained = RETAINED_SHARE * goal * self.size / self.goal
        self.size, self.goal = live, goal
        self.scavenge()

    def scavenge(self, share: float = RETURNED_SHARE) -> None:
        """Release to the OS a share of the pages that this cycle will not need."""
        needed = max(PAGE_SHARE * self.size, self._retained)
        self.resident -= share * max(0, self.resident - needed)
