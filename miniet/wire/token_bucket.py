"""`TokenBucket`: limits how often a client may do something that costs the server."""


class TokenBucket:
    """Holds tokens, which come back at a steady rate up to a limit.

    burst: number of tokens at the start, and the highest number.
    per_s: number of tokens that come back per second.
    """

    __slots__ = ("_burst", "_filled_s", "_per_s", "_tokens")

    def __init__(self, burst: float, per_s: float) -> None:
        self._burst = self._tokens = burst
        self._per_s = per_s
        self._filled_s: float | None = None

    def earn(self, count: float) -> None:
        """Put back `count` tokens, up to the limit."""
        self._tokens = min(self._burst, self._tokens + count)

    def spend(self, now_s: float) -> bool:
        """Take one token; return False if no token was left.

        now_s: time of a clock that never goes back.
        """
        if self._filled_s is not None:
            self.earn((now_s - self._filled_s) * self._per_s)
        self._filled_s = now_s
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True
