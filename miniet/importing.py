"""Customizes the import of miniet's own modules, and of no others.

A hook in `sys.meta_path` would see every import of the program. So each of miniet's
directories has its own path entry finder instead.
"""

import pkgutil
import sys
from collections.abc import Iterable, Iterator
from importlib.machinery import ModuleSpec
from typing import Any

from miniet.compiled import source_spec
from miniet.deprecated import moved_module_spec


class PackagePath(list[str]):
    """A package's `__path__`, whose directories are searched by a `_Finder`.

    Subpackages inherit it, except compiled ones: mypyc gives those a plain list.
    """

    def __iter__(self) -> Iterator[str]:
        # Check on each search, because any program may clear the cache.
        for directory in super().__iter__():
            finder = pkgutil.get_importer(directory)
            if finder is not None and not isinstance(finder, _Finder):
                sys.path_importer_cache[directory] = _Finder(directory, finder)
            yield directory


class _Finder:
    """Adds moved modules and the choice of the build to a directory's usual finder."""

    def __init__(self, directory: str, usual: Any) -> None:
        self._directory = directory
        # After a mock has unloaded miniet, its last finder is still in the cache.
        self._usual = getattr(usual, "_usual", usual)

    def find_spec(self, name: str, target: object = None) -> ModuleSpec | None:
        spec = (
            source_spec(name, self._directory)
            or self._usual.find_spec(name, target)
            or moved_module_spec(name)
        )
        if spec and (directories := spec.submodule_search_locations):
            spec.submodule_search_locations = PackagePath(directories)
        return spec

    def iter_modules(self, prefix: str = "") -> Any:
        """List the directory for `pkgutil`."""
        return pkgutil.iter_importer_modules(self._usual, prefix)  # type: ignore[attr-defined]

    def invalidate_caches(self) -> None:
        if hasattr(self._usual, "invalidate_caches"):
            self._usual.invalidate_caches()


def listed_names(loaded: Iterable[str], lazy: Iterable[str]) -> list[str]:
    """Return the result of `__dir__` for a module that imports names on first use.

    freezegun reads every listed name of every module, so it gets only the loaded ones.
    """
    caller = sys._getframe(1).f_back
    if caller and caller.f_globals.get("__name__") == "freezegun.api":
        return sorted(loaded)
    return sorted({*loaded, *lazy})
