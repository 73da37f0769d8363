"""Ways to starve pending work, put into miniet on purpose."""

import asyncio
from functools import partial
from math import inf
from unittest.mock import patch

from miniet.engine import Engine
from miniet.server.member import watch_turns
from miniet.server.member.driver import Driver
from miniet.server.member.received import ReceivedDatabases
from miniet.watch import step_costs
from tests.simulation.planted import planted

PLANTED = {}
"""What is wrong -> a context in which it is."""

under_load = partial(planted, table=PLANTED)


@under_load
def compaction_starts_only_when_the_turns_pause():
    ready, wake = Engine.ready, Driver._wake_compaction

    def note_pause(self):
        found = ready(self)
        self.is_paused = found is None
        return found

    def wake_if_paused(self):
        if self.engine.is_paused:
            wake(self)

    with (
        patch.object(Engine, "ready", note_pause),
        patch.object(Driver, "_wake_compaction", wake_if_paused),
    ):
        yield


@under_load
def snapshot_install_waits_for_a_backup():
    original = ReceivedDatabases.install

    async def install(self, index):
        while self._backend.statistics().open_read_tx_count:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        await original(self, index)

    with patch.object(ReceivedDatabases, "install", install):
        yield


@under_load
def writes_wait_for_streams_without_a_limit():
    with patch.object(watch_turns, "_DEFERRALS_MAX", inf):
        yield


@under_load
def writes_are_as_fast_as_the_catch_up():
    with patch.object(step_costs, "_CATCH_UP_LEAD", 0):
        yield
