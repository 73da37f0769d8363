"""Detects gevent and eventlet, whose threads take turns on one system thread."""

import sys


def green_library() -> str | None:
    """Return the name of the library that has monkey-patched this process, if any."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_anything_patched():
        return "gevent"
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet is not None and any(eventlet.already_patched.values()):
        return "eventlet"
    return None
