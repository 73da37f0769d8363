"""The error for a source that cannot be used."""

from miniet.errors import MinietError


class EvidenceError(MinietError):
    """A source is missing, unsupported or too large, or describes another member."""
