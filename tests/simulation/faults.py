"""What goes wrong, when, and how often: chosen anew for every seed."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from random import Random

from tests.simulation.disk import SimulatedDisk
from tests.simulation.loop import VirtualLoop, wait_until
from tests.simulation.machine import Ending, Machine
from tests.simulation.network import Connection
from tests.simulation.stalled_readers import stall_readers

KINDS = (
    "kill",
    "power loss",
    "kill in a disk call",
    "power loss in a disk call",
    "stop",
    "full disk",
    "slow disk",
    "hung disk",
    "stalled readers",
    "wall clock jump",
    "suspension",
    "dropped connection",
)
"""All kinds but a lying disk, after which a run ends."""


class Faults:
    """Lets faults happen at random moments.

    answered: set whenever a client hears an answer; the moment after is the worst.
    kinds: those of this run.
    counts: of those that happened.
    """

    all_kinds: tuple[str, ...] = KINDS
    slow_s: tuple[float, ...] = (0.05, 0.5, 3.0, 12.0)
    """How slow a disk may be: now and then slower than a request may take."""

    def __init__(
        self,
        loop: VirtualLoop,
        machine: Machine,
        connections: Sequence[Connection],
        answered: asyncio.Event,
        random: Random,
        on_event: Callable[[str], None],
    ) -> None:
        self._loop = loop
        self._machine = machine
        self._disk: SimulatedDisk = machine.disk
        self._connections = connections
        self._answered = answered
        self._random = random
        self._on_event = on_event
        self.kinds = [kind for kind in self.all_kinds if random.random() < 0.5]
        self.counts: Counter[str] = Counter()

    async def run(self, pause_s: float) -> None:
        """Go on until cancelled."""
        while self.kinds:
            await asyncio.sleep(self._random.expovariate(1 / pause_s))
            if self._random.random() < 0.5:
                await self._until_answered()
            kind = self._random.choice(self.kinds)
            self.counts[kind] += 1
            self._on_event(kind)
            await self._happen(kind)
            if self._random.random() < 0.8:
                await self._until_served()

    async def _until_answered(self) -> None:
        self._answered.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(1.0):
                await self._answered.wait()

    async def _until_served(self) -> None:
        """Leave the member time to come back, or nothing else would happen."""
        await wait_until(lambda: self._machine.life is not None, 5.0)

    async def _happen(self, kind: str) -> None:
        random, machine = self._random, self._machine
        if kind == "kill":
            machine.end(Ending.KILL)
        elif kind == "power loss":
            machine.end(Ending.POWER_LOSS)
        elif kind == "kill in a disk call":
            machine.end_in_call(random.randint(1, 12), Ending.KILL)
        elif kind == "power loss in a disk call":
            machine.end_in_call(random.randint(1, 12), Ending.POWER_LOSS)
        elif kind == "stop":
            machine.end(Ending.STOP)
        elif kind == "full disk":
            self._disk.is_full = True
            await asyncio.sleep(random.uniform(0.0, 2.0))
            self._disk.is_full = False
        elif kind == "slow disk":
            self._disk.speed.slow_s = random.choice(self.slow_s)
            await asyncio.sleep(random.uniform(0.5, 5.0))
            self._disk.speed.slow_s = 0.0
        elif kind == "hung disk":
            hung_s = random.uniform(0.5, 2 * max(self.slow_s))
            self._disk.speed.hung_until_s = self._loop.time() + hung_s
        elif kind == "stalled readers":
            for stream in await stall_readers(machine, random):
                self._loop.call_later(random.uniform(0.5, 5.0), stream.close)
        elif kind == "wall clock jump":
            machine.clock.wall_offset_s += random.choice((-1e9, -3600, -1, 1, 3600))
        elif kind == "suspension":
            self._loop.stall(random.choice((0.2, 1.0, 5.0, 20.0, 301.0)))
        else:
            assert kind == "dropped connection"
            random.choice(self._connections).drop()

    async def finish(self) -> None:
        """Wait for faults that must run to their end; a single member has none."""

    def heal(self) -> None:
        """Let everything work from now on; what was lost stays lost."""
        self._disk.is_full = False
        self._disk.calls_left = None
        self._disk.speed.slow_s = self._disk.speed.hung_until_s = 0.0
