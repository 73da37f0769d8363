"""Helpers for using grpcio while a test has patched the clock or threading."""

import _thread
import sys
import time
from collections.abc import Callable

from miniet.clock import time as real_time
from miniet.common.system import green_library


def grpc_timeout(seconds: float) -> float:
    """Return the timeout that makes grpcio wait for `seconds` of real time.

    grpcio adds a timeout to `time.time()`, and compares the sum with the real date.
    Under freezegun, every call would time out immediately, or never.
    """
    return seconds + real_time() - time.time()


def check_threads(feature: str) -> None:
    """Raise `RuntimeError` if eventlet or gevent keeps grpcio from streaming.

    Under their monkey-patching, the thread that reads a stream would block all others.
    """
    library = green_library()
    if library == "eventlet":
        raise RuntimeError(
            f"grpcio does not support {feature} under eventlet; use an HTTP client "
            "such as etcd3gw"
        )
    if library == "gevent" and "grpc.experimental.gevent" not in sys.modules:
        raise RuntimeError(
            f"under gevent, grpcio supports {feature} only after "
            "grpc.experimental.gevent.init_gevent(); call it after monkey-patching"
        )


def start_system_thread(function: Callable[..., None], *arguments: object) -> None:
    """Start a daemon thread that also runs while grpcio blocks all green threads."""
    start = _thread.start_new_thread
    match green_library():
        case "gevent":
            monkey = sys.modules["gevent.monkey"]
            start = monkey.get_original("_thread", "start_new_thread")
        case "eventlet":
            start = sys.modules["eventlet.patcher"].original("_thread").start_new_thread
    start(function, arguments)
