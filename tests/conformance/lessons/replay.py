"""Run a lesson in the explorer, and the same actions on real etcds with its flags.

The heap is read in a separate run: a profile forces a collection, which changes RSS.
"""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch
from urllib.request import ProxyHandler, build_opener

from miniet.common.units import MIB
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.real_etcd import etcd_flags, release_of_binary
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.selection import Selection
from miniet.memory.predict.calibration import GIVEN_BACK_S
from miniet.memory.process import read_process
from miniet.pb.rpc_pb2 import HashRequest, HashResponse
from miniet.tools.explore import actions, sandbox
from miniet.tools.explore.explorer import Explorer
from miniet.tools.explore.fields import Fields
from miniet.tools.explore.lessons import LESSONS
from miniet.tools.explore.sandbox import ROWS, Sandbox
from tests.support.go_heap import EXACT_PROFILE, live_heap, sampling_error
from tests.support.served import wait_until

COMPARED_FROM = 4 * MIB
"""A figure is compared if the page or etcd has more than this."""
TOLERANCE = 0.2
RSS_RUN_COUNT = 3
"""In the raft log lesson, one run's RSS is up to 15% from the median of 100 runs.

Later steps keep the deviation, so the median of one run's steps does not remove it.
"""
LONG_REST_S = 120
"""From this on, RSS depends on the rest, so the replay must really wait."""
BOXES = {"raft_log": "raft", "index": "mvcc", "leases": "lease", "watchers": "watch"}


class EtcdSandbox(Sandbox):
    """The explorer's sandbox with real etcds, which have no holds and a real clock.

    Unlike the explorer's members they sync their files, as in production: without
    that, bbolt does not grow its file in steps.
    """

    def __init__(
        self, binary, *, environment=None, rests_from_s=inf, flags=(), is_default=False
    ):
        self._directory = TemporaryDirectory()
        super().__init__(Path(self._directory.name), release_of_binary(binary).name)
        if is_default:
            self._settings = {"emulate": self._settings["emulate"]}
        self._binary = binary
        self._environment = environment
        self._flags = ["--enable-pprof", *flags]
        self._rests_from_s = rests_from_s
        self._left_s = {}

    def start(self, process_count=0):
        super().start(max(1, process_count))
        wait_until(self._has_cluster_version, "the last entry of the startup")

    def stop(self):
        for member in self.processes:
            member.kill()
        super().stop()
        self._directory.cleanup()

    def _is_replicated(self):
        """Compare revisions: after a snapshot, etcd reports its old applied index."""
        linked = (each for each in self.running() if each is not self.isolated)
        return len({each.client().status().header.revision for each in linked}) == 1

    def _has_cluster_version(self):
        return "not_decided" not in get(self.leader, "/version")

    def _new_cluster(self, size):
        return Cluster(
            size,
            self._data_dir,
            command=self._binary,
            has_gates=size > 1,
            flags=[*etcd_flags(self._binary, self._settings), *self._flags],
            environment=self._environment,
        )

    def advance(self, seconds):
        """Revoke the leases that would expire; `test_claims` lets one expire."""
        for lease in self.client.leases():
            left_s = self._left_s.setdefault(lease, self.client.ttl(lease))
            self._left_s[lease] = left_s - seconds
            if left_s <= seconds:
                self.client.revoke(lease)
        if seconds >= self._rests_from_s:
            time.sleep(min(seconds, GIVEN_BACK_S))  # later, nothing changes

    def revive(self, member):
        super().revive(member)
        self._left_s.clear()

    def begin_put(self, key, value):
        """Send the put later: etcd cannot stop between the WAL and the apply."""
        self._holds = {stage: ExitStack() for stage in ("wal", "apply", "commit")}
        self._put = key, value

    def step(self):
        if self.paused_at == "apply" and self.running():
            self.client.put(*self._put)
        super().step()

    def kill(self, member):
        if self.paused_at == "apply":  # the put is in the WAL
            self.step()
        super().kill(member)

    def settle(self):
        if len(self.processes) > 1:
            wait_until(self._is_replicated, "the replication")
        time.sleep(0.25)  # etcd commits, and serves unsynced watchers, every 100 ms


def get(member, path):
    with build_opener(ProxyHandler({})).open(f"http://{member.endpoint}{path}") as page:
        return page.read().decode()


def metric(member, name):
    found = re.findall(rf"(?m)^{name}(?:{{.*}})? (\S+)$", get(member, "/metrics"))
    return sum(map(float, found))


class Figure(NamedTuple):
    """A size on the page, the measurements that make it right, and etcd's."""

    name: str
    low: float
    shown: int
    high: float
    measured: int

    def __str__(self):
        low, shown, high, measured = (f"{size / MIB:.1f}" for size in self[1:])
        return f"{self.name}: {shown} ({low} to {high}), etcd {measured}"

    @property
    def is_right(self):
        return self.low <= self.measured <= self.high


@dataclass
class Reading:
    """One running member after one step: what the page shows, and what etcd has."""

    step: int
    member: str
    page: dict
    is_rested: bool = True
    """False if the page's clock has been moved far, and etcd's has not."""
    rss: int = 0
    """From a single run, because the page's range must hold for single runs."""
    median_rss: int = 0
    """The median of `RSS_RUN_COUNT` runs."""
    mapped: int = 0
    program: int = 0
    """Resident pages of the binary."""
    heap: dict | None = None
    files: object = None
    status: object = None
    metrics: dict | None = None

    def figures(self):
        """Yield RSS, and each large "in etcd" figure.

        A heap figure must be within `TOLERANCE`. RSS and the mapped backend depend on
        when Go collects and bbolt commits, so the page gives them a range. That of RSS
        holds nine readings of ten (`test_histories`), so here it is twice as wide.
        """
        found, rss = self.page["inspection"], self.page["rss"]
        if self.is_rested:
            low, high = (rss[end] ** 2 / rss["likely"] for end in ("low", "high"))
            yield Figure("RSS", low, rss["likely"], high, self.rss)
        least, most = rss["mapped_range"]
        shown = found["backend"]["size"]["etcd_bytes"]
        figures = [Figure("backend", least, shown, most, self.mapped)]
        sizes = {BOXES[box]: found[box]["size"]["etcd_bytes"] for box in BOXES}
        for name, shown in (sizes | {"requests": rss["parts"]["server"]}).items():
            noise = sampling_error(found["release"], shown)
            low = min(shown / (1 + TOLERANCE), shown - noise)
            high = max(shown / (1 - TOLERANCE), shown + noise)
            figures.append(Figure(name, low, shown, high, self.heap[name]))
        yield from (f for f in figures if max(f.shown, f.measured) > COMPARED_FROM)


def replay(binary, name, *, rests=False):
    """Return the readings of a lesson."""
    pages = _read_pages(release_of_binary(binary).name, name)
    with ThreadPoolExecutor(RSS_RUN_COUNT) as pool:  # most of a run is waiting
        started = [
            pool.submit(_measure_rss, binary, name, pages, rests)
            for _ in range(RSS_RUN_COUNT)
        ]
    runs = [each.result() for each in started]
    readings = runs[0]
    for position, reading in enumerate(readings):
        reading.median_rss = median(run[position].rss for run in runs)
    _run(EtcdSandbox(binary, environment=EXACT_PROFILE), name, readings, _read_contents)
    return readings


def _measure_rss(binary, name, pages, rests):
    """Run the lesson on new etcds, and return copies of `pages` with their RSS."""
    readings = [replace(each) for each in pages]
    etcds = EtcdSandbox(binary, rests_from_s=LONG_REST_S if rests else inf)
    _run(etcds, name, readings, _read_process)
    for number, step in enumerate(LESSONS[name].steps, 1):
        if any(_is_long_rest(each) for each in step.actions):
            program = max(each.program for each in readings)
            for reading in (each for each in readings if each.step >= number):
                reading.is_rested = rests
                # Some kernels page out an idle program, which no page can know.
                reading.rss += program - reading.program
    return readings


def _is_long_rest(action):
    return action["action"] == "advance" and int(action["seconds"]) >= LONG_REST_S


@contextmanager
def untraced_explorer(release):
    with (
        TemporaryDirectory() as directory,
        patch.object(sandbox, "is_compiled", lambda: True),  # tracing is slow
    ):
        own = Sandbox(Path(directory, "data"), release)
        own.start()
        with closing(Explorer(own)) as explorer:
            yield explorer


def running_pages(explorer, state):
    """Return the page of each running member, by its name."""
    names = (each["name"] for each in state["members"] if each["state"] == "running")
    return {name: explorer.act({"action": "select", "member": name}) for name in names}


def _read_pages(release, name):
    readings = []
    with untraced_explorer(release) as explorer:
        state = explorer.act({"action": "lesson", "lesson": name})
        for step in range(len(LESSONS[name].steps) + 1):
            state = explorer.act({"action": "next"}) if step else state
            pages = running_pages(explorer, state)
            readings += [Reading(step, *each) for each in pages.items()]
    return readings


def _run(etcds, name, readings, read):
    try:
        etcds.start(LESSONS[name].process_count)
        _run_steps(etcds, name, readings, read)
    finally:
        etcds.stop()


def _run_steps(etcds, name, readings, read):
    for number, step in enumerate([None, *LESSONS[name].steps]):
        for action in step.actions if step else ():
            actions.run(etcds, Fields(action))
        now = [each for each in readings if each.step == number]
        for client in now[0].page["watch_clients"] if now else ():
            reader = etcds.watchers[client["number"]]
            wanted = client["event_count"]
            wait_until(lambda r=reader, n=wanted: r.event_count >= n, "the events")
        etcds.settle()
        members = {each.name: each for each in etcds.processes}
        for reading in now:
            read(reading, members.get(reading.member, etcds.processes[0]))


def _read_process(reading, member):
    process = read_process(member.pid, member.data_dir / "member/snap/db")
    reading.rss, reading.mapped = process.resident_bytes, process.mapped_bytes
    reading.program = process.file_bytes - process.mapped_bytes


def _read_contents(reading, member):
    reading.heap = live_heap(f"http://{member.endpoint}")
    member.client().call("Maintenance/Hash", HashRequest(), HashResponse)  # commits
    reading.status = member.client().status()
    reading.files = inspect_files(member.data_dir, Selection.of(None, False, ROWS))
    reading.metrics = {
        name: metric(member, name)
        for name in (
            "etcd_debugging_mvcc_slow_watcher_total",
            "etcd_network_snapshot_receive_success",
        )
    }
