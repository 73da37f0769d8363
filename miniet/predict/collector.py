"""`Collector`: Go's garbage collector and scavenger, one allocation at a time.

The heap grows with every allocation until it nears the goal. Then a collection frees
the garbage, and sets the next goal to what is left plus `GOGC` percent. Freed pages
stay resident, and new allocations reuse them. The scavenger returns only those above
the new goal.

Source: Go 1.26, runtime/mgcpacer.go and mgcscavenge.go.
"""

from miniet.predict import calibration as fitted
from miniet.predict.heap_pages import heap_goal

EARLY_SHARE = 0.07
"""Go collects while the program runs, so it begins early, and a small heap ends this
share below the goal. Measured with `GODEBUG=gctrace=1`."""
EARLY_BYTES_MAX = fitted.HEAP_MIN_BYTES
"""Values have no pointers to follow, so a large heap is collected just as quickly, and
Go begins as late as it may (`maxTrigger`)."""
RETAINED_SHARE = 1.1
"""The scavenger keeps a tenth more than the goal (`retainExtraPercent`)."""
RETURNED_SHARE = 0.2
"""How much of the excess it returns in about 100 ms. It may use only 1% of a CPU, and
spares pages that were busy in the last cycle. Fitted."""
PAGE_SHARE = fitted.SPAN_SHARE[1] + fitted.RUNTIME_SHARE
"""Pages per byte of heap: spans are not full, and the runtime has tables about them."""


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
        """Return a share of the pages that the heap will not need in this cycle."""
        needed = max(PAGE_SHARE * self.size, self._retained)
        self.resident -= share * max(0, self.resident - needed)
