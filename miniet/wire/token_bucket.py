"""`TokenBucket`: rate-limits client actions that are expensive for the server."""


class TokenBucket:
    """A token bucket, which refills at a steady rate up to its capacity.

    burst: the capacity, and the initial number of tokens.
    per_s: number of tokens added per second.
    """

    __slots__ = ("_burst", "_filled_s", "_per_s", "_tokens")

    def __init__(self, burst: float, per_s: float) -> None:
        self._burst = self._tokens = burst
        self._per_s = per_s
        self._filled_s: float | None = None

    def earn(self, count: float) -> None:
        """Add `count` tokens, up to the capacity."""
        self._tokens = min(self._burst, self._tokens + count)

    def spend(self, now_s: float) -> bool:
        """Take one token; return False if no token was left.

        now_s: time of a monotonic clock.
        """
        if self._filled_s is not None:
            self.earn((now_s - self._filled_s) * self._per_s)
        self._filled_s = now_s
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True
