"""One seed: a machine, its clients, its faults, and the verdict on them."""

import asyncio
import hashlib
import logging
import re
import tempfile
import traceback
from collections import Counter
from collections.abc import Coroutine, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, ClassVar

from miniet.errors import DataError
from miniet.pb import etcdserver_pb2
from miniet.server.settings.config import Config
from miniet.testing.api import Watch
from tests.simulation import audit
from tests.simulation.clients import Client, Seen
from tests.simulation.disk import DiskSpeed, SimulatedDisk
from tests.simulation.faults import Faults
from tests.simulation.judge import Findings
from tests.simulation.loop import VirtualLoop, wait_until
from tests.simulation.machine import Ending, Joins, Life, Machine
from tests.simulation.network import Connection
from tests.simulation.plan import Plan
from tests.simulation.watchers import EVERYTHING, WatchClient, random_watch
from tests.support.linearizability import Operation
from tests.support.small_segments import small_segments
from tests.support.small_steps import small_steps

_COMES_BACK_S = 60.0
"""Time after the last fault in which a member serves again, at the latest."""


@dataclass
class Outcome:
    """What a run did and what was found wrong with it.

    revisions: of the store at the end.
    options: of the command that replays it.
    """

    seed: int
    bugs: list[str]
    trace: list[str]
    operations: int
    unanswered: int
    revisions: int
    starts: int
    endings: Counter[str]
    faults: Counter[str]
    options: str = ""

    @property
    def digest(self) -> str:
        """The same for two runs in which the same things happened."""
        return hashlib.sha256("\n".join(self.trace).encode()).hexdigest()

    def __str__(self) -> str:
        text = "\n".join(map(short, self.bugs))
        replay = replay_command(self.seed, self.options)
        return f"seed {self.seed}: {text}\nreplay: {replay}"


def short(text: str) -> str:
    """Leave out what fills long values up."""
    return re.sub(r"\.{9,}", "...", text)


def replay_command(seed: int, options: str = "") -> str:
    """What runs one seed again and tells all that happens."""
    return f"python -m tests.simulation {options}--seed {seed}"


@dataclass
class Run:
    """Everything that takes part; `play` lets it happen."""

    seed: int
    loop: VirtualLoop
    directory: Path
    stack: ExitStack
    """Ends what lasts as long as the run."""
    trace: list[str] = field(default_factory=list)
    history: list[Operation] = field(default_factory=list)
    findings: Findings = field(default_factory=Findings)
    seen: Seen = field(default_factory=Seen)
    revision: int = 1
    lie_began_s: float = 0.0
    durable_revision: int = 0
    """As the disk began to lie."""
    options: ClassVar[str] = ""
    """What the command for such a run needs."""
    client_type: ClassVar[type[Client]] = Client
    calls_s_max: ClassVar[float] = 40.0
    """Time for the clients' calls; faults may leave little of it."""

    def __post_init__(self) -> None:
        self.plan = self.choose_plan()
        self._pause = self.random("pause")
        self.loop.delay = self._delay
        self.loop.set_exception_handler(self._unexpected)
        self._is_over = False
        self._has_bug = asyncio.Event()
        self.machines: list[Machine] = []
        self._supervisors: list[asyncio.Task[None]] = []
        self.make_machines()

    def choose_plan(self) -> Plan:
        return Plan.of(self.random("plan"))

    def make_machines(self) -> None:
        """Make the machines of the beginning."""
        self.make_machine("", self.directory, self.plan.config)

    def make_machine(
        self,
        number: str,
        directory: Path,
        config: Config,
        join: Joins | None = None,
        joined: etcdserver_pb2.Metadata | None = None,
    ) -> Machine:
        """Make one with a disk of its own; see `Machine`."""
        speed = DiskSpeed(self.random(f"speed{number}"))
        disk = SimulatedDisk(directory, self.random(f"disk{number}"), speed)
        self.stack.enter_context(disk.intercepted())
        name = f"machine{number}"
        machine = Machine(
            self.loop,
            disk,
            config,
            self.random(name),
            partial(self.event, name),
            join,
            joined,
        )
        machine.on_bug = self._has_bug.set
        machine.on_revoked = self._note_revoked
        self.machines.append(machine)
        return machine

    def _note_revoked(self, lease_id: int) -> None:
        if not self.plan.lies:  # a disk that lies may lose the revocation
            self.seen.revoked_s.setdefault(lease_id, self.loop.time())

    @property
    def machine(self) -> Machine:
        """The machine that is asked where any will do."""
        return self.machines[0]

    def random(self, of: str) -> Random:
        """A source of its own for each part: none disturbs another's."""
        return Random(f"{self.seed}/{of}")

    def event(self, who: str, text: str) -> None:
        """Put a line into the trace."""
        self.trace.append(f"{self.loop.time():.6f} {who}: {short(text)}")

    def _delay(self, owner: object) -> tuple[float, float]:
        machine = owner if isinstance(owner, Machine) else self.machine
        return machine.disk.speed.delay(self.loop.time())

    def _unexpected(self, loop: asyncio.AbstractEventLoop, context: Any) -> None:
        error = context.get("exception")
        # A write may fail after its turn was given up for another failure.
        if isinstance(error, Exception) and not isinstance(error, DataError):
            self.machine.bug(f"{context['message']}: {error!r}")

    # ---- what happens

    async def play(self) -> None:
        """Let clients call and things go wrong, until nothing goes wrong any more.

        Then the member serves, but after a disk has lied: then it is off.
        """
        self.clients = [
            self.client(f"client{number}") for number in range(self.plan.clients)
        ]
        self.watchers = [
            self.watch_client(f"watcher{number}", None)
            for number in range(self.plan.watchers)
        ]
        # One hears everything: what it is told decides what the calls without an
        # answer have done.
        self.watchers.append(self.watch_client("listener", EVERYTHING))
        self.faults = self.choose_faults()
        holder = self.client("lock holder")
        for machine in self.machines:
            self.supervise(machine)
        for watcher in self.watchers:
            self.start(watcher.run())
        self._failing = self.start(self.faults.run(self.plan.fault_pause_s))
        calling = [
            self.start(client.run(self.plan.calls, self.plan.pause_s, self.calls_s_max))
            for client in self.clients
        ]
        holding = self.start(holder.hold_leases())
        self.clients.append(holder)
        if self.plan.lies:
            await self._lie()
            await cancelled(*calling)
        else:
            await asyncio.gather(*calling)
        await cancelled(self._failing)
        await self.faults.finish()
        await cancelled(holding)
        self.faults.heal()
        if not self.plan.lies:
            await self.wait_served()

    async def unless_broken(self, work: Coroutine[Any, Any, None]) -> None:
        """Do something, until a machine has a bug: what follows may never end."""
        working, broken = self.start(work), self.start(self._has_bug.wait())
        await asyncio.wait((working, broken), return_when=asyncio.FIRST_COMPLETED)
        await cancelled(broken)
        if working.done():
            working.result()
        else:
            await cancelled(working)

    async def stop(self) -> None:
        """End everything that is still there."""
        self._is_over = True
        for machine in self.machines:
            machine.end(Ending.STOP)
        await wait_until(lambda: not any(m.is_alive for m in self.machines))
        left = asyncio.all_tasks()
        left.remove(asyncio.current_task())  # type: ignore[arg-type]
        await cancelled(*left)

    def choose_faults(self) -> Faults:
        return self.faults_of(self.machine, self.connections, "faults")

    def faults_of(
        self, machine: Machine, connections: Sequence[Connection], name: str
    ) -> Faults:
        """Choose the faults of one machine and of what its clients have to it."""
        return Faults(
            self.loop,
            machine,
            connections,
            self.seen.answered,
            self.random(name),
            partial(self.event, name.replace("faults", "fault")),
        )

    @property
    def connections(self) -> list[Connection]:
        """Those of all clients."""
        return [
            *(client.connection for client in self.clients),
            *(watcher.connection for watcher in self.watchers),
        ]

    def start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        return self.loop.create_task(work)

    def client(self, name: str, history: list[Operation] | None = None) -> Client:
        return self.client_type(
            name,
            self.connect(name),
            self.random(name),
            self.seen,
            self.history if history is None else history,
            partial(self.event, name),
        )

    def connect(self, name: str) -> Connection:
        """Connect a client to a machine."""
        return Connection(self.machine, self.random(f"net of {name}"))

    def watch_client(self, name: str, watch: Watch | None) -> WatchClient:
        random = self.random(name)
        return WatchClient(
            name,
            watch or random_watch(random),
            self.connect(name),
            random,
            self.seen,
            is_slow=watch is None and random.random() < 0.4,
            on_event=partial(self.event, name),
        )

    async def wait_served(self) -> Life | None:
        """Wait until all members serve; a bug if one does not come back."""

        def all_serve() -> bool:
            return all(m.life is not None or m.is_removed for m in self.machines)

        if not await wait_until(all_serve, _COMES_BACK_S):
            self.findings.bugs.append("a member does not come back")
        return self.machine.life

    def is_settled(self) -> bool:
        """Whether all leases have expired that a member knew of."""
        return not any(life.member.engine.lessor.leases() for life in self.lives)

    @property
    def lives(self) -> list[Life]:
        """The members that serve."""
        return [machine.life for machine in self.machines if machine.life is not None]

    def supervise(self, machine: Machine) -> None:
        """Start a member, and again whenever it has ended."""
        self._supervisors.append(self.start(self._supervise(machine)))

    async def _supervise(self, machine: Machine) -> None:
        while not (self._is_over or machine.is_removed):
            try:
                await machine.run()
            except Exception:  # else the run would wait for this machine for ever
                machine.is_alive = False
                machine.bug(traceback.format_exc())
                return
            if machine.refusal is not None:
                self.findings.bugs.append(f"refused to start: {machine.refusal}")
                return
            await asyncio.sleep(self.choose_off_s(self._pause))

    def choose_off_s(self, random: Random) -> float:
        """Choose how long a machine is off between two lives."""
        return random.uniform(0.0, 0.5)

    async def _end(self, ending: Ending) -> None:
        """Let the member end for good."""
        self._is_over = True
        self.machine.end(ending)
        for supervisor in self._supervisors:
            await supervisor

    async def _lie(self) -> None:
        """Let the disk lie for a while, then lose the power."""
        await asyncio.sleep(self._pause.uniform(0.0, 3.0))
        await cancelled(self._failing)
        self.faults.heal()
        life = await self.wait_served()
        if life is None:
            return
        self.faults.kinds = [k for k in self.faults.kinds if "power" not in k]
        self._failing = self.start(self.faults.run(self.plan.fault_pause_s))
        self.faults.counts["lost sync"] += 1
        disk = self.machine.disk
        disk.begin_lying()
        self.lie_began_s = self.loop.time()
        self.durable_revision = life.member.engine.store.current_revision
        self.event("fault", f"syncs are lost from {self.durable_revision} on")
        await asyncio.sleep(self._pause.uniform(0.0, 3.0))
        await self._end(Ending.POWER_LOSS)
        if disk.is_lying:  # the member had ended otherwise
            disk.turn_on(power_lost=True)

    async def audit(self) -> None:
        """Ask the last questions, and judge all answers."""
        if self.plan.lies:
            await audit.after_lie(self)
        else:
            await audit.at_end(self)

    def outcome(self) -> Outcome:
        """Sum it up."""
        return Outcome(
            self.seed,
            self.findings.bugs
            + [bug for machine in self.machines for bug in machine.bugs]
            + [bug for client in self.clients for bug in client.bugs],
            self.trace,
            self.findings.operations,
            sum(not operation.is_answered for operation in self.history),
            self.revision,
            sum(machine.starts for machine in self.machines),
            sum((machine.endings for machine in self.machines), Counter()),
            self.faults.counts,
            self.options,
        )


def run_seed(seed: int, make: type[Run] = Run) -> Outcome:
    """Run one seed and judge it; the same one always does the same."""
    with ExitStack() as stack:
        level = logging.root.manager.disable
        logging.disable(logging.CRITICAL)
        stack.callback(logging.disable, level)
        memory = "/dev/shm"
        directory = tempfile.TemporaryDirectory(
            dir=memory if Path(memory).is_dir() else None
        )
        loop = VirtualLoop()
        path = Path(stack.enter_context(directory))
        stack.callback(loop.close)
        run = make(seed, loop, path, stack)
        stack.enter_context(small_segments(run.plan.segment_bytes))
        stack.enter_context(small_steps(run.plan.step_items, run.plan.step_s))
        loop.run_until_complete(_play_and_judge(run))
        return run.outcome()


async def _play_and_judge(run: Run) -> None:
    try:
        await run.unless_broken(_play_then_audit(run))
    except Exception:
        run.findings.bugs.append(traceback.format_exc())
    finally:
        await run.stop()


async def _play_then_audit(run: Run) -> None:
    await run.play()
    await run.audit()


async def cancelled(*tasks: asyncio.Task[Any]) -> None:
    """Cancel tasks and wait until they have ended, however."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
