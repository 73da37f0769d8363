"""Raises `KeyboardInterrupt` at each point where an action waits, as Ctrl-C can."""

import sys

WAITS = {
    *("SimpleQueue.get", "lock.acquire", "_ThreadHandle.join", "start_joinable_thread"),
    *("epoll.poll", "read", "waitpid", "waitid"),
}
"""The built-in functions in which a thread waits for another thread or process."""
BRIEF_LOCKS = {"_acquire_restore", "_is_owned", "_internal_poll"}
"""Functions of the standard library that take a lock, but do not wait for it."""
HANDOVERS = {"run_coroutine_threadsafe", "Pipe.send", "Pipe._flush", "Pipe.receive"}
"""The Python functions that pass on work, or wait for its result."""


def interrupt(position, action):
    """Run `action`, with Ctrl-C just before or after a wait, counting from 1.

    Return where it was interrupted, or None if it had fewer such points.
    """
    points = []

    def profile(frame, event, function):
        if event in ("c_call", "c_return"):
            name = getattr(function, "__qualname__", "")
            is_point = name in WAITS and frame.f_code.co_name not in BRIEF_LOCKS
        else:
            name = frame.f_code.co_qualname
            is_point = name in HANDOVERS and event == "call"
        if is_point:
            points.append(f"{event} of {name} in {frame.f_code.co_qualname}")
            if len(points) == position:
                raise KeyboardInterrupt  # which also ends the profiling

    sys.setprofile(profile)
    try:
        action()
    except KeyboardInterrupt:
        return f"#{position}: {points[-1]}"
    finally:
        sys.setprofile(None)
    assert len(points) < position, f"Ctrl-C was swallowed at {points[position - 1]}"
    return None


def interruptions(action, prepare=lambda: None, limit=30):
    """Interrupt `action` at each of its points in turn, and yield the place.

    An action that polls has more points on a slower machine, so stop at `limit`.
    """
    for position in range(1, limit + 1):
        prepare()
        if not (place := interrupt(position, action)):
            assert position > 1, "the action never waits"
            return
        sys.stdout.write(f"{place}\n")  # pytest shows it if the test fails
        yield place
