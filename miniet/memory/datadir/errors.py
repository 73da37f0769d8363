"""Errors for paths that cannot be read."""

from os import PathLike
from typing import Self

from miniet.errors import DataError


class NoDataError(DataError):
    """The path is unreadable or contains no etcd data."""

    @classmethod
    def of(cls, error: OSError, path: PathLike[str]) -> Self:
        """Build the error from the `OSError` that reading `path` raised."""
        remedy = None
        if isinstance(error, PermissionError):
            remedy = "run miniet as the user that etcd runs as, or with sudo"
        reason = (error.strerror or str(error)).lower()
        return cls(reason, path=error.filename or str(path), remedy=remedy)
