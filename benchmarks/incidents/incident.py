"""Runs a plan on real servers."""

import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from tests.support.cgroup import new_cgroup

from .apiserver import kube_apiserver
from .background import Background
from .causes import LOADS
from .client import Client
from .load import Load
from .operations import DATA
from .plan import SPIKES, STORED, Plan, Planted, log_uniform
from .servers import configure_members, wait_for
from .truth import NOTABLE_BYTES, Reading, Truth, effect, read

_WAL_BYTES = 2 * 64_000_000
"""Every member has two WAL files in use, so this much page cache is normal."""
_CACHE_KEPT_SHARE = 0.85
"""The fraction of the page cache that must remain after the evidence is saved.

If less remains, the kernel is assumed to have reclaimed the cache.
"""


class Incident:
    """A running cluster. Clients use its first member, which is the one diagnosed."""

    def __init__(self, plan: Plan, stack: ExitStack) -> None:
        self.plan = plan
        self._stack = stack
        parent = "/dev/shm" if "tmpfs" in plan.causes else None
        scratch = tempfile.TemporaryDirectory(prefix="miniet-incident-", dir=parent)
        self.folder = Path(stack.enter_context(scratch))
        self.members = configure_members(plan, self.folder)
        self.member = self.members[0]
        if plan.limit_bytes is not None:
            self.member.cgroup = stack.enter_context(new_cgroup())
            if plan.limit_bytes:
                self.member.cgroup.set_limit(plan.limit_bytes)
        for member in self.members:
            member.start()
            stack.callback(member.kill)
        for member in self.members:
            wait_for(member.is_healthy, member.name)
        self.client = Client(self.member, plan)
        stack.callback(self.client.disconnect)
        self.background = Background(plan, self.client)
        self._readings: dict[str, tuple[Reading, Reading]] = {}

    def develop(self) -> None:
        """Run the background load and plant the causes."""
        plan, rng = self.plan, self.plan.random("incident")
        if plan.has_auth:
            self.client.enable_auth()
        self.background.populate()
        for planted in plan.planted:
            if store := DATA.get(planted.cause):
                store(self.load_of(planted))
        self.background.connect()
        self.background.run(log_uniform(rng, 500, 2500 if plan.planted else 12_000))
        if plan.background != "application" or plan.is_large or rng.random() < 0.4:
            self.background.compact()
        stored = next((each for each in plan.planted if each.cause in STORED), None)
        if stored:
            before = read(self.client)
            self.run_load(stored)
        if plan.is_restarted:
            if stored or plan.is_large or any(p.needs_bulk_load for p in plan.planted):
                self.write_until_snapshot()
            self.restart()
        for _ in range(rng.randint(1, 1 if plan.is_huge else 3) * plan.is_large):
            self.background.list_all()
            self.background.run(1000)
            self.background.compact()
        if stored:
            self._readings[stored.cause] = before, read(self.client)
        if plan.has_backup:
            self.client.back_up()
        if plan.background == "kube-apiserver":
            self._stack.enter_context(kube_apiserver(self.member.url, self.folder, rng))
        for planted in plan.planted:
            if planted is not stored:
                # If the cause is uncollected garbage, a forced GC would remove it.
                is_idle = planted.cause != "garbage"
                before = read(self.client, collect=is_idle)
                self.run_load(planted)
                is_idle &= planted.cause not in SPIKES
                after = read(self.client, collect=is_idle)
                self._readings[planted.cause] = before, after
        # The evidence must not come from a quiet server with a freshly collected heap.
        self.background.run(rng.randint(300, 1500))
        self.commit()
        # Measure now, because collecting the evidence changes the page cache and the
        # amount of garbage.
        self._diagnosed = read(self.client, collect=False)

    def prefix_of(self, planted: Planted) -> bytes:
        """Return the prefix of the keys that a cause uses."""
        return self.background.spare_prefixes[self.plan.planted.index(planted)]

    def run_load(self, planted: Planted) -> None:
        """Run the misbehaving client of one cause."""
        LOADS[planted.cause](self.load_of(planted))

    def load_of(self, planted: Planted) -> Load:
        """Return the inputs of a cause's client, which are the same on every call."""
        return Load(
            plan=self.plan,
            client=self.client,
            background=self.background,
            followers=self.members[1:],
            stack=self._stack,
            rng=self.plan.random(planted.cause),
            cause=planted.cause,
            variant=planted.variant,
            size=planted.target_bytes,
            prefix=self.prefix_of(planted),
        )

    def restart(self) -> None:
        """Restart the member. Only the background clients reconnect."""
        self.stop()
        self.start()

    def stop(self) -> None:
        """Disconnect all clients and stop the member."""
        self.client.disconnect()
        self.member.stop()

    def start(self) -> None:
        """Start the stopped member and reconnect the background clients."""
        self.member.start()
        wait_for(self.member.is_healthy, "the restart")
        self.client.reconnect()
        self.background.connect()

    def commit(self) -> None:
        """Trigger a few backend commits, so that etcd reports its freed pages."""
        for _ in range(3):
            self.client.send(self.background.heartbeats(1))
            time.sleep(0.15)

    def measure_truth(self) -> tuple[Truth, Reading]:
        """Measure the causes. This compacts the history, so save the evidence first."""
        seen, now = self._diagnosed, read(self.client)
        final = replace(
            now, mapped=seen.mapped, anonymous=seen.anonymous, cache=seen.cache
        )
        planted = {
            cause: effect(cause, before, after, final)
            for cause, (before, after) in self._readings.items()
        }
        is_reclaimed = now.cache + now.mapped < _CACHE_KEPT_SHARE * seen.cache
        if "page-cache" in planted and is_reclaimed:
            # The evidence may not show the cache. A size of 0 rejects this attempt.
            planted["page-cache"] = 0
        others = {
            "raft-log": self.client.peak_log_bytes,
            "fragmentation": final.resident(final.backend - final.backend_in_use),
            "page-cache": final.cache - _WAL_BYTES,
        }
        if self.plan.environment.get("GOGC") in ("150", "200"):
            others["garbage"] = final.excess_garbage
        if "slow-peer" in planted and final.snapshots_sent:
            others["snapshot-send"] = planted["slow-peer"]
        if self.plan.is_harmless:
            others, planted = others | planted, {}
        history = 0
        if planted.keys().isdisjoint({"hot-key-history", "many-revisions"}):
            self.background.compact()
            self.commit()
            history = final.backend_in_use - self.client.status().dbSizeInUse
            others["hot-key-history"] = final.resident(history)
        side_effects = {
            cause: size
            for cause, size in others.items()
            if size >= NOTABLE_BYTES and cause not in planted
        }
        return Truth(planted, side_effects, history), final

    def write_until_snapshot(self) -> None:
        """Send small writes until a raft snapshot covers all earlier writes.

        A restart then does not load the earlier writes back into the raft log.
        """
        index = self.client.status().raftIndex
        while self.member.snapshot_index() < index:
            self.client.send(self.background.heartbeats(500))


@contextmanager
def run_incident(plan: Plan) -> Iterator[Incident]:
    """Yield an incident with its causes planted.

    On exit, stop its servers and delete their data.
    """
    with ExitStack() as stack:
        incident = Incident(plan, stack)
        incident.develop()
        yield incident
