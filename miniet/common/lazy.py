"""Support for packages that import their public names on first use."""

import sys
from collections.abc import Iterable, Mapping
from types import LazyImportType


def listed_names(namespace: Mapping[str, object], lazy: Iterable[str]) -> list[str]:
    """Return the result of the package's `__dir__`.

    freezegun reads every listed name of every module, which would trigger the imports.
    So it gets only the names that are already loaded.
    """
    caller = sys._getframe(1).f_back
    if caller and caller.f_globals.get("__name__") == "freezegun.api":
        return sorted(
            name
            for name, value in namespace.items()
            if not isinstance(value, LazyImportType)
        )
    return sorted({*namespace, *lazy})
