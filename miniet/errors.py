"""The three families of errors; each component defines its errors in its `errors.py`.

`RequestError`: the request was invalid or arrived too late, and the server's state did
not change; the caller can react. `DataError`: a file on the disk is damaged or missing;
the process stops and names the file. `InvariantError`: a bug in miniet.
"""

from typing import Any


class MinietError(Exception):
    """Base class of all errors that miniet raises on purpose."""

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, pickle and copy call the class with `args`, which for most of
        # these errors are not the arguments of the constructor.
        return _new_error, (type(self), self.args), vars(self)


def _new_error(kind: type[MinietError], arguments: tuple[Any, ...]) -> MinietError:
    error = kind.__new__(kind)
    error.args = arguments
    return error


class RequestError(MinietError):
    """The request cannot be carried out; nothing was changed.

    `server/rpc/rpc_errors.py` maps every subclass to a gRPC status and etcd's text.
    """


class DataError(MinietError):
    """A file on disk is damaged or missing; the startup or write cannot proceed.

    Args:
        message: a description of the problem.
        path: the damaged or missing file, if known.
        offset: byte offset in `path` where the damage was found.
        remedy: what the operator can do now.
    """

    def __init__(
        self,
        message: str,
        *,
        path: str | None = None,
        offset: int | None = None,
        remedy: str | None = None,
    ) -> None:
        super().__init__(message)
        self.path = path
        self.offset = offset
        self.remedy = remedy

    def __str__(self) -> str:
        where = f"{self.path}: " if self.path is not None else ""
        at = f" (offset {self.offset})" if self.offset is not None else ""
        then = f"; {self.remedy}" if self.remedy else ""
        return f"{where}{self.args[0]}{at}{then}"


class InvariantError(MinietError):
    """A condition that must always hold was false: a bug in miniet."""
