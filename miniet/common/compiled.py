"""Selects how miniet's modules load: compiled (see setup.py), or from their sources."""

import os
import sys
from importlib.machinery import (
    EXTENSION_SUFFIXES,
    SOURCE_SUFFIXES,
    FileFinder,
    ModuleSpec,
    SourceFileLoader,
)
from importlib.util import find_spec

INTERPRETED_VARIABLE = "MINIET_INTERPRETED"
"""If this variable is set to any text, a compiled miniet runs its Python sources."""
SET_BY_RESTART = "restarted"
"""The value of `INTERPRETED_VARIABLE` if `restart_interpreted`, not the user, set
it."""
_WANTS_SOURCES = bool(os.environ.get(INTERPRETED_VARIABLE))


class CompiledError(RuntimeError):
    """miniet runs compiled and cannot be traced; see `INTERPRETED_VARIABLE`."""


def source_spec(name: str, directory: str) -> ModuleSpec | None:
    """Find a module's Python source if `INTERPRETED_VARIABLE` is set; else None."""
    if not _WANTS_SOURCES:
        return None
    return FileFinder(directory, (SourceFileLoader, SOURCE_SUFFIXES)).find_spec(name)


def is_compiled() -> bool:
    """Return whether miniet's core modules are compiled."""
    spec = find_spec("miniet.common.protowire")
    return spec is not None and str(spec.origin).endswith(tuple(EXTENSION_SUFFIXES))


def restart_interpreted() -> None:
    """In a compiled installation, run this program again from the Python sources.

    Call this first in a program that uses tracemalloc, which needs Python's stack
    frames. Running only the program's server processes from source is not enough,
    because a compiled parent cannot unpickle the objects that they send. Never call
    this in a library function: it would restart the calling program.
    """
    # Restart only once. If a module is compiled even with `INTERPRETED_VARIABLE` set,
    # its source is missing, so another restart would not help.
    if is_compiled() and not _WANTS_SOURCES:
        os.environ[INTERPRETED_VARIABLE] = SET_BY_RESTART
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def build_name() -> str:
    """Return which build is running, as `--version` prints it."""
    return "compiled" if is_compiled() else "interpreted"
