"""`HeapPages`: predict how much of Go's heap is resident.

    live heap ──► garbage up to the goal ──► pages the heap has ever needed,
                  live x (1 + GOGC / 100)    less those given back

The result depends on earlier steps: a heap that was large once keeps its pages until a
collection frees them and the scavenger returns them to the OS. With MADV_FREE the pages
stay resident until the kernel needs them.
"""

from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.prediction import NOTHING, Band


def heap_goal(live: float, gogc: int = 100) -> float:
    """Return the heap size at which the next collection ends."""
    share = gogc / 100
    return max(live * (1 + share), fitted.HEAP_MIN_BYTES * share)


class HeapPages:
    """Tracks the resident size of Go's heap across calls of `GoModel.step`."""

    def __init__(
        self,
        gogc: int,
        *,
        keeps_freed: bool,
        kept_share: float,
        limit_bytes: int | None = None,
    ) -> None:
        """Model a process that has just started.

        Args:
            gogc: the GOGC variable, the garbage allowed in percent of the live heap.
            keeps_freed: whether freed pages stay resident (MADV_FREE).
            kept_share: without `keeps_freed`, the fraction of freed pages that is still
                resident a few seconds later.
            limit_bytes: GOMEMLIMIT; Go collects garbage before the heap exceeds it.
        """
        self._gogc = gogc
        self._keeps_freed = keeps_freed
        self._kept_share = kept_share
        self._limit_bytes = limit_bytes
        self.restart()

    def restart(self) -> None:
        """Reset the state to that of a new process."""
        self._peak = NOTHING
        self._churn = NOTHING  # bytes allocated since the last forced collection
        self._is_collected = False
        self._rest_s = 0.0

    def collect(self) -> None:
        """Model a forced collection, which frees garbage but keeps its pages."""
        self._is_collected = True
        self._churn = NOTHING

    def goal(self, live: float) -> float:
        """Return `heap_goal`, or less if GOMEMLIMIT requires it."""
        goal = heap_goal(live, self._gogc)
        if self._limit_bytes is None:
            return goal
        return min(goal, max(live, self._limit_bytes))

    def step(
        self,
        live: Band,
        *,
        dropped: Band,
        burst: Band,
        churn: Band,
        settled_bytes: int | None = None,
        stacks: Band = NOTHING,
        idle_s: float = 0.0,
    ) -> Band:
        """Predict the resident heap, including stacks, which are on the heap's pages.

        Args:
            live: the current live heap.
            dropped: bytes that were live during the load and are now free.
            burst: bytes that were live only briefly.
            churn: bytes allocated since the last step.
            settled_bytes: the part of `churn` that was allocated after `dropped` was
                freed; None for all of it.
            stacks: the current size of the goroutine stacks.
            idle_s: idle seconds immediately before this step.
        """
        self._rest_s = idle_s if churn.likely else self._rest_s + idle_s
        has_rested = self._rest_s >= fitted.FORCED_COLLECTION_S
        self._churn = NOTHING if has_rested else self._churn + churn
        settled = churn.likely if settled_bytes is None else settled_bytes
        collections = settled / max(live.likely, fitted.HEAP_MIN_BYTES)
        kept = self._kept_share ** (collections / fitted.SCAVENGED_COLLECTIONS)
        dropped = Band(dropped.low, round(kept * dropped.likely), dropped.high)
        fresh = self._fresh(live, dropped, burst, churn) + stacks
        is_collected = self._is_collected or has_rested or churn.likely > live.likely
        if is_collected:
            left = self._left(live + stacks, kept, idle_s)
        else:  # a garbage collection may not have run yet
            low = min(self._peak.low, live.low)
            left = Band(low, self._peak.likely, self._peak.high)
        self._peak = Band(
            max(fresh.low, left.low),
            max(fresh.likely, left.likely),
            max(fresh.high, left.high),
        )
        self._is_collected = False
        return self._peak

    def _fresh(self, live: Band, dropped: Band, burst: Band, now: Band) -> Band:
        """Estimate the heap's peak size since the last forced collection.

        The heap grows with the allocations, up to the heap goal.

        Args:
            now: bytes allocated since the previous call of `step`. The low estimate
                counts only these bytes, as if a collection had ended just before them.
        """
        low, likely, high = fitted.LOADED_SHARE
        churn = self._churn
        most = live + dropped
        loaded = Band(
            round(min(low * self.goal(live.low), live.low + now.low)),
            round(min(likely * self.goal(most.likely), most.likely + churn.likely)),
            round(
                min(
                    high * self.goal(most.high) + fitted.LOADED_BYTES,
                    most.high + churn.high,
                )
            ),
        )
        if not burst.high:
            return loaded
        low, likely = fitted.BURST_SHARE
        return Band(
            max(loaded.low, round(live.low + low * burst.low)),
            max(loaded.likely, round(live.likely + likely * burst.likely)),
            max(loaded.high, round(self.goal(live.high + burst.high))),
        )

    def _left(self, live: Band, kept: float, idle_s: float) -> Band:
        """Estimate how much of the earlier peak heap stays resident after a GC."""
        peak = self._peak
        if self._keeps_freed:
            return peak
        if self._rest_s >= fitted.GIVEN_BACK_S or (
            self._is_collected and idle_s >= fitted.COLLECTED_REST_S
        ):
            low, likely, high = fitted.QUIET_SHARE
            return Band(
                round(min(peak.low, low * live.low)),
                round(min(peak.likely, likely * live.likely)),
                round(min(peak.high, high * live.high)),
            )
        kept *= self._kept_share
        likely = max(min(peak.likely, self.goal(live.likely)), kept * peak.likely)
        return Band(min(peak.low, live.low), round(likely), peak.high)
