"""Selects how miniet's modules load: compiled (see setup.py), or from their sources."""

import os
import sys
from collections.abc import Sequence
from importlib.machinery import (
    EXTENSION_SUFFIXES,
    SOURCE_SUFFIXES,
    FileFinder,
    ModuleSpec,
    PathFinder,
    SourceFileLoader,
)
from importlib.util import find_spec

INTERPRETED_VARIABLE = "MINIET_INTERPRETED"
"""If this variable is set to any text, a compiled miniet runs its Python sources."""
SET_BY_RESTART = "restarted"
"""The variable's value if `restart_interpreted` has set it, and not the user."""


class CompiledError(RuntimeError):
    """miniet runs compiled and cannot be traced; see `INTERPRETED_VARIABLE`."""


class _SourceFinder:
    """Finds the Python sources of miniet's modules, even if they were compiled."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: object = None
    ) -> ModuleSpec | None:
        for directory in path or () if name.startswith("miniet.") else ():
            finder = FileFinder(directory, (SourceFileLoader, SOURCE_SUFFIXES))
            if (spec := finder.find_spec(name)) is not None:
                return spec
        return None


class _DefaultFinder:
    """Finds miniet's modules as Python does without import hooks."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: object = None
    ) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.startswith("miniet.") else None


def skip_import_hooks() -> None:
    """Keep the import hooks that are already installed away from miniet's modules."""
    is_interpreted = _SourceFinder in sys.meta_path
    sys.meta_path.insert(0, _SourceFinder if is_interpreted else _DefaultFinder)


def heed_environment() -> None:
    """Run the Python sources if `INTERPRETED_VARIABLE` is set.

    Call this before any compiled module is imported.
    """
    if os.environ.get(INTERPRETED_VARIABLE):
        sys.meta_path.insert(0, _SourceFinder)


def is_compiled() -> bool:
    """Tell whether the core was compiled."""
    spec = find_spec("miniet.protowire")
    return spec is not None and str(spec.origin).endswith(tuple(EXTENSION_SUFFIXES))


def restart_interpreted() -> None:
    """In a compiled installation, run this program again from the Python sources.

    A program that traces calls this first, because tracemalloc needs Python's frames.
    Interpreting only its servers is not enough: compiled code cannot unpickle their
    objects. Never call it in a library function, which would restart its caller.
    """
    # With the finder in place, a module is still compiled only if it has no source.
    if is_compiled() and _SourceFinder not in sys.meta_path:
        os.environ[INTERPRETED_VARIABLE] = SET_BY_RESTART
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def build_name() -> str:
    """Return which build is running, as `--version` prints it."""
    return "compiled" if is_compiled() else "interpreted"
