"""`Watchdog`: a timeout for each response of a gRPC stream, such as a watch.

gRPC has deadlines only for whole calls.
"""

import threading
from typing import Any

from miniet.clock import monotonic


class Watchdog:
    """Cancels a call when one wait for a response takes longer than `timeout_s`.

    One thread serves all waits, because starting a thread takes longer than receiving a
    response. The thread ends with the call, or at `stop`.

    has_fired: whether the call was cancelled for that reason.
    """

    def __init__(self, call: Any, timeout_s: float) -> None:
        self.has_fired = False
        self._timeout_s = timeout_s
        # (gRPC call, deadline) while a reader waits for a response; otherwise None.
        # Holding the call for longer would keep a forgotten stream open, because grpcio
        # cancels a call when its last reference is dropped.
        self._wait: tuple[Any, float] | None = None
        self._stopped = threading.Event()
        if call.add_callback(self.stop):
            threading.Thread(target=self._run, daemon=True).start()

    def begin_wait(self, call: Any) -> None:
        """Cancel `call` after the timeout, unless `end_wait` comes first."""
        self._wait = call, monotonic() + self._timeout_s

    def end_wait(self) -> None:
        """Withdraw the deadline of `begin_wait`."""
        self._wait = None

    def stop(self) -> None:
        """End the thread."""
        self._stopped.set()

    def _run(self) -> None:
        while not self._stopped.wait(min(self._check(), threading.TIMEOUT_MAX)):
            pass

    def _check(self) -> float:
        """Cancel the gRPC call if a response is overdue; return how long to sleep."""
        if wait := self._wait:
            call, deadline_s = wait
            if (left_s := deadline_s - monotonic()) > 0:
                return left_s
            self.has_fired = True
            call.cancel()
        return self._timeout_s
