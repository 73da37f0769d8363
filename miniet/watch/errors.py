"""Errors that only a bug can cause.

An invalid client request raises no error. The stream responds with `created` and
`canceled` set and a reason, and continues.
"""

from miniet.errors import InvariantError


class WatcherStateError(InvariantError):
    """A watcher's state was changed in a way that `TRANSITIONS` does not allow."""

    def __init__(self, state: str, change: str) -> None:
        super().__init__(
            f'a watcher in state "{state}" does not allow the transition "{change}"'
        )


class WatchStreamClosedError(InvariantError):
    """The caller passed a request to a stream that it had closed."""

    def __init__(self) -> None:
        super().__init__("the watch stream is closed")
