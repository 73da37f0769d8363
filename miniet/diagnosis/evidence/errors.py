"""The error for a source that cannot be used."""

from miniet.errors import MinietError


class EvidenceError(MinietError):
    """A source is missing, unsupported or too large, or describes another member."""


class UnsupportedError(EvidenceError):
    """A file is not evidence of any supported kind. In a folder it is skipped."""


class ForeignError(UnsupportedError):
    """A file has a supported format, but describes a program other than a member."""


class LimitError(EvidenceError):
    """An input exceeds a limit on size, expansion, nesting or number of files."""
