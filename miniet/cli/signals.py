"""Let a command clean up when a signal ends it."""

import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from traceback import walk_stack
from types import FrameType
from typing import Any

_FATAL = ("SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGXCPU")
"""Signals that end a process by default. Of these, Windows has only SIGTERM."""
_RESEND_S = 0.05


@contextmanager
def exit_on_signals() -> Iterator[None]:
    """Turn SIGTERM and similar signals into SystemExit, so that cleanup code runs.

    By default these signals end Python immediately, which would leave child processes
    and temporary files behind. Only Ctrl-C raises an exception by default.
    """

    received: list[int] = []

    def leave(number: int, frame: FrameType | None) -> None:
        if any(each.f_code is resend.__code__ for each, _ in walk_stack(frame)):
            # The signal arrived while `resend` was running as `sys.unraisablehook`.
            # Python discards exceptions raised in that hook, including SystemExit, so
            # send the signal again later.
            send_later(number)
            return
        received.append(number)
        for other in before:
            # A second signal must not interrupt the cleanup.
            signal.signal(other, signal.SIG_IGN)
        raise SystemExit(128 + number)

    def resend(lost: sys.UnraisableHookArgs) -> None:
        # Send the signal again if Python discarded the SystemExit that `leave` raised.
        # That happens if the signal arrives during a finalizer, and every import runs a
        # finalizer.
        if not (received and isinstance(lost.exc_value, SystemExit)):
            hook(lost)
            return
        for number in before:
            signal.signal(number, leave)
        send_later(received.pop())

    def send_later(number: int) -> None:
        threading.Timer(_RESEND_S, os.kill, (os.getpid(), number)).start()

    before = _set_handler(_FATAL, leave)
    hook, sys.unraisablehook = sys.unraisablehook, resend
    try:
        yield
    finally:
        sys.unraisablehook = hook
        for number, handler in before.items():
            signal.signal(number, handler)


@contextmanager
def recording_signals(
    names: Iterable[str] = ("SIGINT", *_FATAL),
) -> Iterator[list[int]]:
    """Record signals in a list, and keep running; by default those that end Python."""
    received: list[int] = []
    before = _set_handler(names, lambda n, _: received.append(n))
    try:
        yield received
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _set_handler(
    names: Iterable[str], handler: Callable[[int, FrameType | None], None]
) -> dict[int, Any]:
    """Install `handler` for the named signals, and return the previous handlers.

    Ignored signals stay ignored, as under `nohup`.
    """
    if threading.current_thread() is not threading.main_thread():
        return {}
    numbers = [getattr(signal, name) for name in names if hasattr(signal, name)]
    return {
        number: signal.signal(number, handler)
        for number in numbers
        if signal.getsignal(number) is not signal.SIG_IGN
    }
