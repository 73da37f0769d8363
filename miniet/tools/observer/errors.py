"""The observer's error."""

from miniet.errors import MinietError


class ObserveError(MinietError):
    """The cluster cannot be observed; the message explains why and what to do."""
