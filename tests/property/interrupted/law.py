"""Checks the law that interrupted work can be repeated.

The test interrupts the work at any step, writes and compacts, repeats the work, and
restarts the member. After each phase, the store must equal the model, and no read
transaction may stay open. Compared with an uninterrupted run, HashKV must be the same
and there must be no new kind of file. Each `Work` also checks its own effect.
"""

import asyncio
import logging
import re
from contextlib import suppress
from functools import partial
from pathlib import Path
from textwrap import indent
from traceback import walk_tb
from unittest.mock import patch

import pytest

from miniet.common.directories import TemporaryDirectory
from miniet.server.settings.config import Config
from miniet.testing.model import Model
from tests.property.interrupted.rig import PATIENCE_S, Rig, Violation
from tests.simulation.loop import VirtualLoop
from tests.support.kill_points import Files, place
from tests.support.small_segments import small_segments
from tests.support.small_steps import small_steps

_SEGMENT_BYTES = 8192
_DIRECTORY_BYTES = 1 << 20
_THREAD_DELAYS_S = (0.001, 0.001)


class Failure(Exception):
    """The actions of a run, and the problem that ended it."""

    def __init__(self, rig, error):
        problem = str(error)
        if not isinstance(error, Violation):
            frames = list(walk_tb(error.__traceback__))[::-1]
            problem = f"The last action failed: {type(error).__name__}: {error}"
            if where := place(frames):
                problem += f"\n  at: {where}"
        for name, action in rig.leftovers.items():
            problem += f"\nLeftover file {name} still existed after action {action}."
        actions = [f"  {number}. {line}" for number, line in enumerate(rig.story, 1)]
        super().__init__("\n".join([*actions, "", problem]))
        self.is_leftover = isinstance(error, Leftover)


class Leftover(Violation):
    """The data is correct, but a file wastes space."""


class Stage:
    """The files and the model from which each run of the work begins."""

    def __init__(self, root, work):
        self.root, self.work = root, work
        self.hashes = {}  # the HashKV results of the uninterrupted run
        self._models = [Model(release=Config().release)]
        if not work.is_first:
            self._models = self.run(self._fill)
        self._files = Files(root)

    async def _fill(self, rig):
        await rig.start()
        await rig.write()
        await rig.compact()
        await rig.write()
        if self.work.has_leader and not self.work.is_joining:
            await rig.catch_up()
            await rig.write()
        await self.work.prepare(rig)
        return rig.models

    async def begin(self, rig):
        self._files.restore(self.root)
        if not self.work.is_startup:
            await rig.start()

    def run(self, scenario):
        """Return the result of `scenario(rig)` on a new rig, or raise `Failure`."""
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            runner.get_loop().delay = lambda owner: _THREAD_DELAYS_S
            return runner.run(self._run(scenario))

    async def _run(self, scenario):
        rig = Rig(self.root, self._models, self.hashes, has_leader=self.work.has_leader)
        try:
            async with asyncio.timeout(5 * PATIENCE_S) as limit:
                return await scenario(rig)
        except Exception as error:
            cause = Violation("The last action hangs.") if limit.expired() else error
            raise Failure(rig, rig.member.error or cause) from error
        finally:
            for member in (rig.member, rig.leader):
                with suppress(Exception):  # an error here must not hide the violation
                    await member.stop()


def require_repeatable(work, interruptions):
    """Check the law for a `Work`, at each step that `interruptions` finds."""
    with (
        TemporaryDirectory(_DIRECTORY_BYTES) as directory,
        small_segments(_SEGMENT_BYTES),
        small_steps(4, pause_s=0.02),  # long enough for periodic commits in between
        # Silence logging: the output of all runs would bury the failure report.
        patch.object(logging.getLogger("miniet"), "handlers", [logging.NullHandler()]),
        patch.object(logging.getLogger("miniet"), "propagate", False),
    ):
        root = Path(directory, "root")
        root.mkdir()
        try:
            report = _search(Stage(root, work), interruptions)
        except Failure as failure:
            report = f"The test of {work.name} fails without interruption:\n{failure}"
    if report:
        report = report.replace(f"{root}/", "").replace("data/member/", "")
        pytest.fail(report, pytrace=False)


def _search(stage, interruptions):
    async def uninterrupted(rig):
        await stage.begin(rig)
        await stage.work.run(rig)
        stage.hashes = rig.hashes
        return await _repeat(rig, stage.work)

    async def interrupted(step, rig):
        await step.happen(rig)
        await _repeat(rig, stage.work, usual)
        if rig.leftovers:
            raise Leftover("The data is correct, but a file was not cleaned up.")

    usual, failures = stage.run(uninterrupted), {}
    steps = list(interruptions(stage))
    assert steps, f"{stage.work.name} has no step to interrupt"
    for number, step in enumerate(steps, 1):
        try:
            stage.run(partial(interrupted, step))
        except Failure as failure:
            failures[number] = failure
    if not failures:
        return None
    shown = min(failures, key=lambda number: failures[number].is_leftover)
    return (
        f"The member does not recover if {stage.work.name} is interrupted.\n"
        f"Failing steps: {', '.join(map(str, failures))} of {len(steps)}. "
        "The same actions pass without the interruption.\n\n"
        f"At step {shown}:\n{indent(steps[shown - 1].text, '  ')}\n"
        f"Then:\n{failures[shown]}"
    )


async def _repeat(rig, work, usual=None):
    """Write, compact, repeat the work and restart, checking the member in between.

    Return the kinds of files seen. If `usual` is given, record files of any other kind
    as leftovers.
    """
    seen = set()

    async def check():
        await rig.check()
        for name in Files(rig.member.directory / "member").contents:
            seen.add(_kind(name))
            if usual and _kind(name) not in usual:
                rig.leftovers[name] = len(rig.story)

    await check()
    await rig.write()
    await rig.compact()
    if not work.has_leader:  # a disconnected member has not changed
        await check()
    await work.prepare(rig)
    await work.run(rig)
    await check()
    await rig.stop()
    await rig.start()
    await check()
    return seen


def _kind(name):
    """Replace the terms, indexes and sequence numbers in a file's name."""
    return re.sub("[0-9a-f]{16}", "*", name)
