"""`finish`: completes a cleanup although Ctrl-C interrupts it."""

from collections.abc import Callable


def finish(cleanup: Callable[[], object]) -> None:
    """Run `cleanup`. If Ctrl-C interrupts it, run it again, and then re-raise.

    `cleanup` must be safe to repeat. A second Ctrl-C ends the second attempt.
    """
    try:
        cleanup()
    except Exception:
        raise
    except BaseException:
        cleanup()
        raise
