"""`Collector`: Go's garbage collector and scavenger, one allocation at a time.

The heap grows with every allocation until it nears the goal. Then a collection frees
the garbage, and sets the next goal to twice what is left. Freed pages stay resident,
and new allocations reuse them. The scavenger returns only those above the new goal.

Source: Go 1.26, runtime/mgcpacer.go and mgcscavenge.go.
"""

from miniet.predict import calibration as fitted
from miniet.predict.heap_pages import heap_goal

TRIGGER_SHARE = 0.93
"""Go collects while the program runs, so it begins early, and ends near this share of
the goal. Measured with `GODEBUG=gctrace=1`."""
RETAINED_SHARE = 1.1
"""The scavenger keeps a tenth more than the goal (`retainExtraPercent`)."""
RETURNED_SHARE = 0.2
"""How much of the excess it returns in about 100 ms. It may use only 1% of a CPU, and
spares pages that were busy in the last cycle. Fitted."""
PAGE_SHARE = fitted.SPAN_SHARE[1] + fitted.RUNTIME_SHARE
"""Pages per byte of heap: spans are not full, and the runtime has tables about them."""


class Collector:
    """The heap of a new process. Sizes are bytes."""

    def __init__(self) -> None:
        self.size = 0.0
        """Live objects and garbage."""
        self.resident = 0.0
        """`size`, and the freed pages that Go has not returned to the OS."""
        self.goal = self._retained = heap_goal(0)

    @property
    def is_due(self) -> bool:
        """Whether the heap has grown enough for a collection."""
        return self.size >= TRIGGER_SHARE * self.goal

    def allocate(self, size: float) -> None:
        """Take freed pages first, and then new ones from the OS."""
        self.size += size
        self.resident = max(self.resident, PAGE_SHARE * self.size)

    def collect(self, live: float) -> None:
        """Free all but `live` bytes."""
        goal = heap_goal(live)
        # Go expects the next cycle to fill as much of its goal as this one did.
        self._retained = RETAINED_SHARE * goal * self.size / self.goal
        self.size, self.goal = live, goal
        self.scavenge()

    def scavenge(self, share: float = RETURNED_SHARE) -> None:
        """Return a share of the pages that the heap will not need in this cycle."""
        needed = max(PAGE_SHARE * self.size, self._retained)
        self.resident -= share * max(0, self.resident - needed)
