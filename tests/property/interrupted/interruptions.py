"""The ways to interrupt work.

Each function runs the work once to find its steps, and yields an `Interruption` for
each. `stage` is a `law.Stage`.
"""

import asyncio
import errno
import os
from collections.abc import Callable
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from textwrap import shorten
from unittest.mock import patch

from miniet.errors import MinietError
from tests.simulation.loop import OWNER
from tests.support.kill_points import KillPoints, file_calls, place, work_steps

_SAMPLES_MAX = 8
_NEED_NO_SPACE = ("os.unlink", "os.remove", "os.rmdir", "os.open")


@dataclass
class Interruption:
    """One interruption, described by `text`.

    `happen(rig)` applies it to a new rig, and leaves the member running.
    """

    text: str
    happen: Callable


def kills(stage):
    """Kill the process after each change to a file."""
    # The acceptable models by step; the last value stored is the strictest.
    allowed = {}
    requests = {}

    async def record(rig):
        class Points(KillPoints):
            def look(self, *_):
                super().look()
                allowed[len(self)] = rig.models
                requests.setdefault(len(self), _in_flight(rig))

        await stage.begin(rig)
        with Points(rig.root).recording() as points:
            rig.member.on_commit = points.look
            loop = asyncio.get_running_loop()
            delay = loop.delay
            # Also look for file changes whenever work is handed to a thread.
            loop.delay = lambda owner: points.look() or delay(owner)
            await stage.work.run(rig)
        return list(points), dict(allowed)

    async def happen(files, models, rig):
        files.restore(rig.root)
        rig.models = models
        await rig.start()

    points, models = stage.run(record)
    for number, point in enumerate(points, 1):
        left = [
            f"{name.removeprefix('data/member/')} ({len(content)} bytes)"
            for name, content in point.files.contents.items()
            if content is not None and name.startswith("data/")
        ]
        before = [each.change for each in points[: number - 1]][-3:]
        text = (
            f"The process is killed after it {point.change}.\n"
            f"at: {point.place or 'between two steps'}{requests[number]}\n"
            f"previous steps: {'; '.join(before) or 'none'}\n"
            f"files left: {', '.join(left) or 'none'}"
        )
        yield Interruption(text, partial(happen, point.files, models[number]))


def disk_errors(stage):
    """Fail one file operation. The member is restarted only if that is fatal."""

    def fail(rig, task):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async def happen(number, rig):
        with suppress(MinietError, OSError):
            await _run_until(stage, rig, number, fail)
        await asyncio.sleep(0.25)  # a closed backend is noticed at the next commit
        if rig.member.error:
            rig.story.append("The member exits with the error.")
            with suppress(MinietError):
                await rig.member.stop()
            await rig.start()
        else:
            rig.story.append("The member keeps running.")

    first = {}
    for number, step in enumerate(_steps(stage)):
        if step[0] and step[0] not in _NEED_NO_SPACE:
            first.setdefault(step, number)
    for (call, where), number in first.items():
        text = f"The disk is full for one call of {call}.\nat: {where}"
        yield Interruption(text, partial(happen, number))


def stops(stage):
    """Stop the member gracefully, at steps that are spread over the work."""

    async def happen(number, rig):
        await _run_until(stage, rig, number, lambda rig, task: task.cancel())
        await rig.stop()
        await rig.start()

    for number, where in _sample(stage):
        text = f"A graceful stop is requested.\nat: {where}"
        yield Interruption(text, partial(happen, number))


def cancels(stage):
    """Cancel the client's call, and let the member finish what it has begun."""

    async def happen(number, rig):
        await _run_until(stage, rig, number, lambda rig, task: task.cancel())
        rig.story.append("The member keeps running.")
        await asyncio.sleep(2)

    for number, where in _sample(stage):
        text = f"The client cancels its call.\nat: {where}"
        yield Interruption(text, partial(happen, number))


def retries(stage):
    """Cancel the client's call, and repeat it while the first may still run."""

    async def happen(number, rig):
        await _run_until(stage, rig, number, lambda rig, task: task.cancel())
        await stage.work.run(rig)

    for number, where in _sample(stage):
        text = f"The client cancels its call, and retries immediately.\nat: {where}"
        yield Interruption(text, partial(happen, number))


def disconnects(stage):
    """Cut the connection to the leader whenever the member opens a file."""

    def cut(rig, task):
        rig.disconnect()
        task.cancel()

    async def happen(number, rig):
        await _run_until(stage, rig, number, cut)
        rig.story.append("Both members keep running.")
        await asyncio.sleep(1)

    for number, (call, where) in enumerate(_steps(stage)):
        if call in ("io.open", "builtins.open"):
            text = f"The connection to the leader breaks.\nat: {where}"
            yield Interruption(text, partial(happen, number))


@contextmanager
def _on_step(rig, callback):
    """Call `callback` at each step of the member's work.

    Its argument is the name of a file operation, or "" when the member yields or hands
    work to a thread.
    """

    def step(call=""):
        if OWNER.get() is rig.member:
            callback(call)

    loop = asyncio.get_running_loop()
    delay = loop.delay
    threads = patch.object(loop, "delay", lambda owner: step() or delay(owner))
    with file_calls(step), work_steps(step), threads:
        yield


def _in_flight(rig):
    if rig.in_flight is None:
        return ""
    text = shorten(repr(rig.in_flight), 80, placeholder=" ...")
    return f"\nrequest without a response, which may or may not take effect: {text}"


def _steps(stage):
    def where(rig):
        return place() + _in_flight(rig)

    async def record(rig):
        steps = []
        await stage.begin(rig)
        with _on_step(rig, lambda call: steps.append((call, where(rig)))):
            await stage.work.run(rig)
        return steps

    return stage.run(record)


def _sample(stage):
    """Return (step number, code location) for a few evenly spaced steps of the work."""
    places = [where or "between two steps" for _, where in _steps(stage)]
    return list(enumerate(places))[:: len(places) // _SAMPLES_MAX + 1]


async def _run_until(stage, rig, number, interrupt):
    """Run the work in a task, and call `interrupt(rig, task)` at one step."""
    calls = []

    def step(call):
        calls.append(call)
        if len(calls) == number + 1:
            interrupt(rig, task)

    await stage.begin(rig)
    task = asyncio.create_task(stage.work.run(rig))
    with _on_step(rig, step):
        await asyncio.wait([task])
    rig.story.clear()
    assert len(calls) > number, "the work took fewer steps than in its first run"
    if not task.cancelled():
        task.result()
