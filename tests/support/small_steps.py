"""A step size so small that requests on a handful of keys interleave."""

from contextlib import contextmanager
from unittest.mock import patch

from miniet.common import steps
from miniet.server.rpc import pacer


@contextmanager
def small_steps(items, pause_s=0.0):
    """Use steps of `items` items in this process, with `pause_s` between them."""
    with (
        patch.object(steps, "_STEP_ITEMS", items),
        patch.object(pacer, "_PAUSE_S", pause_s),
    ):
        yield
