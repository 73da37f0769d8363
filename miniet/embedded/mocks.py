"""Detects the mocks of a test that affect imports and child processes."""

import sys
from importlib.machinery import ModuleSpec
from traceback import walk_stack


def may_use_mocks() -> bool:
    """Return whether this program runs tests, or has imported a mock library."""
    if any(map(sys.modules.get, ("pytest", "unittest.mock", "mock", "pyfakefs"))):
        return True
    # Look for `unittest` on the call stack instead of in `sys.modules`, because
    # matplotlib imports it outside of tests too.
    callers = (frame.f_globals for frame, _ in walk_stack(sys._getframe()))
    return any(str(each.get("__name__")).startswith("unittest.") for each in callers)


def is_stubbed(name: str) -> bool:
    """Return whether a test has replaced or hidden a module in `sys.modules`."""
    spec = getattr(sys.modules.get(name), "__spec__", None)
    return name in sys.modules and not isinstance(spec, ModuleSpec)
