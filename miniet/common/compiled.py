"""Selects how miniet's modules load: compiled (see setup.py), or from their sources."""

import os
import pkgutil
import sys
from collections.abc import Iterator
from importlib import machinery
from importlib.util import find_spec
from types import ModuleType

INTERPRETED_VARIABLE = "MINIET_INTERPRETED"
"""If this variable is set to any text, a compiled miniet runs its Python sources."""
SET_BY_RESTART = "restarted"
"""The value of `INTERPRETED_VARIABLE` if `restart_interpreted`, not the user, set
it."""
_WANTS_SOURCES = bool(os.environ.get(INTERPRETED_VARIABLE))
_SOURCES_FIRST = (
    (machinery.SourceFileLoader, machinery.SOURCE_SUFFIXES),
    (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
    (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
)


class CompiledError(RuntimeError):
    """miniet runs compiled and cannot be traced; see `INTERPRETED_VARIABLE`."""


def select_sources() -> None:
    """If `INTERPRETED_VARIABLE` is set, make miniet's imports prefer the sources."""
    if _WANTS_SOURCES:
        # These two are already imported; `_SourceFinder` handles the other packages.
        for name in ("miniet", "miniet.common"):
            sys.modules[name].__path__ = _SourcePath(sys.modules[name].__path__)


class _SourcePath(list[str]):
    """A package's `__path__` that makes Python prefer `.py` files to compiled modules.

    Python iterates over `__path__` for each import from the package. The iteration
    installs a `_SourceFinder` for miniet's own directory, so other packages are
    imported as usual.
    """

    def __iter__(self) -> Iterator[str]:
        for directory in super().__iter__():
            # Replace Python's standard finder, also after its cache was cleared.
            if type(pkgutil.get_importer(directory)) is machinery.FileFinder:
                finder = _SourceFinder(directory, *_SOURCES_FIRST)
                sys.path_importer_cache[directory] = finder
            yield directory


class _SourceFinder(machinery.FileFinder):
    """Gives each subpackage that it finds a `_SourcePath` too."""

    def find_spec(
        self, fullname: str, target: ModuleType | None = None
    ) -> machinery.ModuleSpec | None:
        spec = super().find_spec(fullname, target)
        if spec and (directories := spec.submodule_search_locations):
            spec.submodule_search_locations = _SourcePath(directories)
        return spec


def is_compiled() -> bool:
    """Return whether miniet's core modules are compiled."""
    spec = find_spec("miniet.common.protowire")
    suffixes = tuple(machinery.EXTENSION_SUFFIXES)
    return spec is not None and str(spec.origin).endswith(suffixes)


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
