"""Keeps released import paths and names working, with a `DeprecationWarning`.

- A module that moved or was split needs a row in `MOVED_MODULES`, and no stub file.
- A name that moved or was renamed needs a row in `MOVED_NAMES`. If its old module
  still exists, that module ends with `keep_old_names(globals())`.
- A deprecated argument, attribute or flag calls `warn`.
"""

import sys
import warnings
from importlib import import_module
from importlib.machinery import ModuleSpec
from pkgutil import resolve_name
from types import ModuleType
from typing import Any

MOVED_MODULES: dict[str, list[str]] = {
    "miniet.records": ["dataclasses"],
    "miniet.report.case": ["miniet.doctor.case", "miniet.doctor.finding"],
    "miniet.report.health_findings": [
        "miniet.doctor.health_findings",
        "miniet.doctor.remedies",
    ],
    "miniet.report.client_findings": ["miniet.doctor.client_findings"],
    "miniet.report.diagnosis": ["miniet.doctor.diagnosis"],
    "miniet.report.file_findings": ["miniet.doctor.file_findings"],
    "miniet.report.process_findings": ["miniet.doctor.process_findings"],
    "miniet.report.storage_findings": ["miniet.doctor.storage_findings"],
    "miniet.report.units": ["miniet.units"],
    "miniet.client.capture": ["miniet.evidence.capture"],
    "miniet.client.etcd_counts": ["miniet.evidence.etcd_counts"],
    "miniet.client.etcd_flags": ["miniet.evidence.etcd_flags"],
    "miniet.client.etcd_log": ["miniet.evidence.etcd_log"],
    "miniet.client.etcd_payload": ["miniet.evidence.etcd_payload"],
    "miniet.client.etcd_process": ["miniet.evidence.etcd_process"],
    "miniet.client.etcd_reader": ["miniet.evidence.etcd_reader"],
    "miniet.client.etcd_server": ["miniet.evidence.etcd_server"],
    "miniet.client.go_heap": ["miniet.evidence.go_heap"],
    "miniet.client.go_profile": ["miniet.evidence.go_profile"],
    "miniet.client.health": ["miniet.evidence.health"],
    "miniet.client.key_pages": ["miniet.evidence.key_pages"],
    "miniet.client.key_walk": ["miniet.evidence.key_walk"],
    "miniet.client.metrics": ["miniet.evidence.metrics"],
    "miniet.client.pages": ["miniet.evidence.pages"],
    "miniet.client.samples": ["miniet.evidence.samples"],
}
"""Each removed module, and the modules that now hold its names, in search order."""

MOVED_NAMES: dict[str, str] = {
    "miniet.client:read_capture": "miniet.evidence:read_capture",
    "miniet.client:set_tracing": "miniet.evidence:set_tracing",
}
"""Each old `module:name`, and the `module:name` that replaces it."""


def warn(old: str, advice: str) -> None:
    """Warn that `old` is deprecated, at the first caller outside miniet."""
    frame, level = sys._getframe(), 1
    while frame.f_back is not None:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package not in ("miniet", "importlib"):
            break
        # `warnings` does not count the frames of the import system.
        level += "importlib._bootstrap" not in frame.f_code.co_filename
        frame = frame.f_back
    warnings.warn(f"{old} is deprecated; {advice}", DeprecationWarning, level)


def keep_old_names(namespace: dict[str, Any]) -> None:
    """Make a module, given as its `globals()`, resolve the names that left it."""
    module, fallback = namespace["__name__"], namespace.get("__getattr__")

    def resolve(name: str) -> object:
        if new := MOVED_NAMES.get(f"{module}:{name}"):
            warn(f"{module}.{name}", f"use {new.replace(':', '.')}")
            return resolve_name(new)
        if f"{module}.{name}" in MOVED_MODULES:
            return import_module(f"{module}.{name}")
        if fallback is not None:
            return fallback(name)
        raise AttributeError(f"module {module!r} has no attribute {name!r}")

    namespace["__getattr__"] = resolve


def keep_old_modules() -> None:
    """Make the paths in `MOVED_MODULES` importable."""
    sys.meta_path.append(_MovedModuleImporter())


class _MovedModuleImporter:
    """Builds a removed module from the modules that replaced it."""

    def find_spec(
        self, name: str, path: object = None, target: object = None
    ) -> ModuleSpec | None:
        if name not in MOVED_MODULES:
            return None
        is_package = any(old.startswith(f"{name}.") for old in MOVED_MODULES)
        # importlib.abc.Loader is slow to import, and not required as a base class.
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        old = module.__name__
        warn(old, f"use {' or '.join(MOVED_MODULES[old])}")
        for new in map(import_module, MOVED_MODULES[old]):
            for name in {*vars(new), *getattr(new, "__all__", ())}:
                if not name.startswith("__") and f"{old}:{name}" not in MOVED_NAMES:
                    vars(module).setdefault(name, getattr(new, name))
        keep_old_names(vars(module))
