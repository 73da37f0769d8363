"""Customizes the import of miniet's own modules, and of no others.

A hook in `sys.meta_path` would see every import of the program. So each of miniet's
directories has its own path entry finder instead.
"""

import os
import pkgutil
import sys
from collections.abc import Iterable, Iterator
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

from miniet.common.compiled import source_spec
from miniet.compat.deprecated import (
    MOVED_MODULES,
    MOVED_NAMES,
    current_path,
    keep_old_names,
    released_path,
    warn,
)


class PackagePath(list[str]):
    """A package's `__path__`, whose directories are searched by a `_Finder`.

    Subpackages inherit it, except compiled ones: mypyc gives those a plain list.
    """

    def __iter__(self) -> Iterator[str]:
        # Reinstall the `_Finder` on each search, because any program may clear
        # `sys.path_importer_cache`.
        for directory in super().__iter__():
            finder = pkgutil.get_importer(directory)
            if finder is not None and not isinstance(finder, _Finder):
                sys.path_importer_cache[directory] = _Finder(directory, finder)
            yield directory


class _Finder:
    """Wraps a directory's standard finder.

    It also finds moved modules, and chooses between compiled modules and their sources.
    """

    def __init__(self, directory: str, usual: Any) -> None:
        self._directory = directory
        # Unwrap an earlier `_Finder`, which stays in the cache if a mock has unloaded
        # miniet.
        self._usual = getattr(usual, "_usual", usual)

    def find_spec(self, name: str, target: object = None) -> ModuleSpec | None:
        # Handle old import paths before asking the standard finder, which would load a
        # second copy of the module under its old name.
        old = released_path(name)
        if old in MOVED_MODULES:
            return _moved_module_spec(name, old)
        if current_path(old) != name:
            return _alias_spec(name, current_path(old))
        spec = source_spec(name, self._directory) or self._usual.find_spec(name, target)
        if spec and (directories := spec.submodule_search_locations):
            spec.submodule_search_locations = PackagePath(directories)
        return spec

    def iter_modules(self, prefix: str = "") -> Any:
        """List the directory for `pkgutil`."""
        return pkgutil.iter_importer_modules(self._usual, prefix)  # type: ignore[attr-defined]

    def invalidate_caches(self) -> None:
        if hasattr(self._usual, "invalidate_caches"):
            self._usual.invalidate_caches()


def _moved_module_spec(name: str, old: str) -> ModuleSpec | None:
    """Return the spec for a removed module that `MOVED_MODULES` lists."""
    new, *others = MOVED_MODULES[old]
    has_own_names = any(each.startswith(f"{old}:") for each in MOVED_NAMES)
    if others or has_own_names or not new.startswith("miniet."):
        # importlib.abc.Loader is slow to import, and not required as a base class.
        return ModuleSpec(name, _CombiningLoader())  # type: ignore[arg-type]
    return _alias_spec(name, new)


def _alias_spec(name: str, new: str) -> ModuleSpec | None:
    """Return a spec whose import gives the module `new`; None if that is missing."""
    # A finder runs under the global import lock. Importing the parents of `new` here,
    # as `importlib.util.find_spec` does, could deadlock with another thread.
    root, *packages, _ = new.split(".")
    directory = os.sep.join([sys.modules[root].__path__[0], *packages])
    real = PathFinder.find_spec(new, PackagePath([directory]))
    if real is None:
        return None
    spec = ModuleSpec(name, _AliasLoader(real), origin=real.origin)  # type: ignore[arg-type]
    spec.submodule_search_locations = real.submodule_search_locations
    return spec


class _AliasLoader:
    """Gives an old path the same module object as the new path."""

    def __init__(self, real: ModuleSpec) -> None:
        self._name = real.name
        self._loader: Any = real.loader

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        _warn_if_deprecated(released_path(spec.name))
        module = import_module(self._name)
        self._own_spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        # Restore the module's spec, which Python has replaced with the alias's spec.
        module.__spec__ = self._own_spec

    def get_code(self, name: str) -> Any:
        """Return the module's code, for `python -m`."""
        return self._loader.get_code(self._name)

    def get_data(self, path: str) -> Any:
        """Read a file of the package, for `pkgutil.get_data`."""
        return self._loader.get_data(path)


class _CombiningLoader:
    """Builds a removed module from the names of the modules that replaced it."""

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        old = released_path(module.__name__)
        _warn_if_deprecated(old)
        for new in map(import_module, MOVED_MODULES[old]):
            for name in {*vars(new), *getattr(new, "__all__", ())}:
                if not name.startswith("__") and f"{old}:{name}" not in MOVED_NAMES:
                    vars(module).setdefault(name, getattr(new, name))
        keep_old_names(vars(module))


def _warn_if_deprecated(old: str) -> None:
    if old in MOVED_MODULES:
        warn(old, f"use {' or '.join(MOVED_MODULES[old])}")


def forward_names(package: str, module: ModuleType) -> None:
    """Forward a package's attribute reads and writes to `module`.

    Use this when the package has taken over the module's former import path.
    """

    def forwarded(name: str) -> property:
        return property(
            lambda _: getattr(module, name),
            lambda _, value: setattr(module, name, value),
            lambda _: delattr(module, name),
        )

    names = {name: forwarded(name) for name in vars(module) if name[:2] != "__"}
    sys.modules[package].__class__ = type("module", (ModuleType,), names)


def listed_names(loaded: Iterable[str], lazy: Iterable[str]) -> list[str]:
    """Return the result of `__dir__` for a module that imports names on first use.

    freezegun reads every listed name of every module, which would trigger the imports.
    So it gets only the names that are already loaded.
    """
    caller = sys._getframe(1).f_back
    if caller and caller.f_globals.get("__name__") == "freezegun.api":
        return sorted(loaded)
    return sorted({*loaded, *lazy})
