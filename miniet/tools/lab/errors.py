"""The lab's error."""

from miniet.errors import MinietError


class LabError(MinietError):
    """The experiment cannot run as requested; the message gives the reason."""
