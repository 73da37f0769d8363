"""`Sandbox`: the throwaway server or cluster of the explorer, and its clients.

The members of the lesson Followers have an election timeout of 4 s, so that a busy
machine causes no election. Pausing a member also drops its peer connections, which
would otherwise buffer messages until they time out. A member can be killed during a
paused put; while it is down, only its files are drawn.
"""

import shutil
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from miniet.client import EtcdClient
from miniet.common.compiled import is_compiled
from miniet.common.keys import key_text
from miniet.common.units import MIB
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.ports import free_ports
from miniet.embedded.server import Server
from miniet.errors import MinietError, RequestError
from miniet.memory.predict import profile_of
from miniet.memory.stacks import Lines
from miniet.pb import rpc_pb2
from miniet.releases import DEFAULT_RELEASE, release_of
from miniet.tools.explore.members import MemberViewer
from miniet.tools.explore.readers import RangeReader, WatchReader
from miniet.tools.explore.rss import RssModel

SNAPSHOT_COUNT = 12
CATCHUP_ENTRIES = 3
ROWS = SNAPSHOT_COUNT + CATCHUP_ENTRIES + 1
"""Items to draw per structure: enough for the whole raft log."""
QUOTA_BYTES = 64 * MIB

_NAME: Final = "default"
"""The member name of the server that runs on a thread."""
_HOLDS: Final = ("wal", "apply", "commit")
_POLL_S = 0.004
_QUIET_S_MAX = 1.0
"""The longest wait for the members to become idle. It is short, because an outside
client may keep them busy forever."""
_EFFECT_S_MAX = 20.0
"""The longest wait for a commit or replication.

Both always complete, but can be slow on a busy machine.
"""
_ELECTION_TIMEOUT_MS = 4_000
"""The election timeout. It is long, so that a busy machine does not cause a leader
change in the middle of a lesson."""


class Sandbox:
    """The explorer's members, which have a short raft log and a frozen clock.

    By default there is one server on a thread, which starts quickly. A lesson that
    kills or pauses members runs them as a `Cluster`. All members are traced with
    tracemalloc, unless miniet is compiled.

    Args:
        data_dir: a directory that the sandbox creates, and deletes on `reset`.
    """

    def __init__(self, data_dir: Path, release: str = DEFAULT_RELEASE) -> None:
        self._data_dir = data_dir
        self._settings: dict[str, Any] = {
            "emulate": release,
            "snapshot_count": SNAPSHOT_COUNT,
            "quota_backend_bytes": QUOTA_BYTES,
            "pre_vote": True,  # so that a follower's return causes no election
        }
        if release_of(release).catch_up_flag:
            self._settings["snapshot_catchup_entries"] = CATCHUP_ENTRIES
        self.is_traced = not is_compiled()
        self.server = Server(
            data_dir,
            port=free_ports(1)[0],  # stays reserved while the server is stopped
            clock="frozen",
            memory_trace=self.is_traced,
            backend_batch_interval_s=0.02,
            unsafe_no_fsync=True,
            **self._settings,
        )
        self.cluster: Cluster | None = None
        """If set, this cluster runs instead of `server`."""
        self.isolated: Member | None = None
        self.viewers: dict[str, MemberViewer] = {}
        """Viewers by member name."""
        self.watchers: dict[int, WatchReader] = {}
        """Watch clients by the number that the page shows."""
        self.ranges: list[RangeReader] = []
        self.put_clients: deque[dict[str, str]] = deque(maxlen=3)
        """The last three puts that were run step by step: each one's `key`, and the
        `outcome` that its client sees."""
        self._holds: dict[str, ExitStack] = {}

    @property
    def processes(self) -> tuple[Member, ...]:
        """The members of the cluster; empty without one."""
        return self.cluster.members if self.cluster else ()

    @property
    def leader(self) -> Server | Member:
        """The member that gets all requests; `NotRunningError` without a quorum."""
        return self.cluster.leader if self.cluster else self.server

    @property
    def client(self) -> EtcdClient:
        """The client for ordinary requests."""
        return self.leader.client()

    @property
    def endpoints(self) -> str:
        """The value of etcdctl's `--endpoints`."""
        return ",".join(each.endpoint for each in self.processes or [self.server])

    @property
    def paused_at(self) -> str | None:
        """The step before which a put is paused: `wal`, `apply`, `commit`, or None."""
        return next(iter(self._holds), None)

    def running(self) -> list[Server | Member]:
        """Return the members that are neither down nor paused."""
        if self.cluster is None:
            return [self.server] if self.server.is_running else []
        return [each for each in self.processes if each.state == "running"]

    # ---- start and stop

    def start(self, process_count: int = 0) -> None:
        """Start the server, always on the same port, or a cluster of processes."""
        members: dict[str, Server | Member] = {_NAME: self.server}
        if process_count:
            self.cluster = self._new_cluster(process_count)
            self.cluster.start()
            self._hand_leadership_to(self.processes[0])
            members = {each.name: each for each in self.processes}
        else:
            self.server.start()
        profile, peer_count = profile_of(self._settings["emulate"]), len(members) - 1
        rule = profile.release.truncation(
            self._settings.get("snapshot_count"),
            self._settings.get("snapshot_catchup_entries"),
        )
        self.viewers = {
            name: MemberViewer(member, RssModel(profile, rule, peer_count), ROWS)
            for name, member in members.items()
        }

    def stop(self) -> None:
        """Disconnect all clients, and stop all members."""
        self._disconnect()
        if self.cluster:
            self.cluster.stop()
        self.cluster = self.isolated = None
        self.server.stop()

    def reset(self, process_count: int) -> None:
        """Start again without data."""
        self.stop()
        self.put_clients.clear()
        with suppress(FileNotFoundError):
            shutil.rmtree(self._data_dir)
        self.start(process_count)

    def restart(self) -> None:
        """Disconnect all clients, and restart all members with their data."""
        self._disconnect()
        if self.cluster:
            self.isolated = None
            for member in self.processes:
                member.resume()
            self._cut_links()
            self.cluster.restart()
        else:
            self.server.stop()
            self.server.start()
        for viewer in self.viewers.values():
            viewer.note_restart()

    def _new_cluster(self, size: int) -> Cluster:
        patience = {"election_timeout_ms": _ELECTION_TIMEOUT_MS} if size > 1 else {}
        return Cluster(
            size,
            clock="frozen",
            has_gates=size > 1,
            memory_trace=self.is_traced,
            backend_batch_interval_s=0.02,
            **(self._settings | patience),
        )

    def _hand_leadership_to(self, member: Member) -> None:
        """Transfer leadership to `member`, so that every run has the same roles.

        Lessons refer to the leader and the followers by name.
        """
        if self.leader is not member:
            member_id = member.client().status().header.member_id
            request = rpc_pb2.MoveLeaderRequest(targetID=member_id)
            self.client.call(
                "Maintenance/MoveLeader", request, rpc_pb2.MoveLeaderResponse
            )

    def _disconnect(self, endpoint: str | None = None) -> None:
        """Disconnect the clients of the member at `endpoint`, or all clients."""
        self.finish_put()
        for number, watcher in list(self.watchers.items()):
            if endpoint in (None, watcher.endpoint):
                self.watchers.pop(number).close()
        for reader in list(self.ranges):
            if endpoint in (None, reader.endpoint):
                self.ranges.remove(reader)
                reader.close()

    # ---- faults of a member, and time

    def kill(self, member: Member) -> None:
        """Send SIGKILL. A put that is paused on the member never completes."""
        member.kill()
        self._respond("connection lost")
        self._disconnect(member.endpoint)
        self._cut_links()

    def revive(self, member: Member) -> None:
        """Start a killed member with its data."""
        member.start()
        self.viewers[member.name].note_restart()

    def pause(self, member: Member) -> None:
        """Send SIGSTOP, and drop the member's peer connections.

        The connections would time out after a few seconds anyway. But a member resumed
        before then would find all missed messages in its socket buffers.
        """
        self._cut_links(member)
        member.pause()

    def unpause(self, member: Member) -> None:
        """Send SIGCONT."""
        member.resume()
        self._cut_links()

    def isolate(self, member: Member | None) -> None:
        """Partition one member from its peers; None ends the partition."""
        self.isolated = member
        self._cut_links()

    def _cut_links(self, *pausing: Member) -> None:
        if self.cluster and len(self.processes) > 1:
            cut = (m for m in self.processes if m.is_paused or m is self.isolated)
            self.cluster.partition(*cut, *pausing)

    def advance(self, seconds: int) -> None:
        """Advance the frozen clock of every member by `seconds`."""
        (self.cluster or self.server).advance(seconds)
        for viewer in self.viewers.values():
            viewer.note_idle(seconds)

    # ---- a put in slow motion

    def begin_put(self, key: bytes, value: bytes) -> None:
        """Send a put, and pause it before the WAL."""
        held: Any = None
        leader = self.leader
        try:
            for point in _HOLDS:
                stack = ExitStack()
                held = stack.enter_context(leader.hold(point))
                self._holds[point] = stack
            held.put(key, value)
        except BaseException:
            self.finish_put()
            raise
        self.put_clients.append({"key": key_text(key), "outcome": "waiting"})

    def step(self) -> None:
        """Let the paused put run until its next pause, or to the end.

        Errors are ignored: the put usually times out while the user reads the page.
        """
        point = next(iter(self._holds))
        with suppress(RequestError):
            self._holds.pop(point).close()
        if point == "apply":
            self._respond("OK")

    def _respond(self, outcome: str) -> None:
        if self.put_clients and self.put_clients[-1]["outcome"] == "waiting":
            self.put_clients[-1]["outcome"] = outcome

    def finish_put(self) -> None:
        """Let the paused put, if any, run to the end."""
        while self._holds:
            self.step()

    # ---- reading

    def settle(self) -> None:
        """Wait for an action's replication, commits and watch events."""
        if len(self.processes) > 1:
            with suppress(MinietError):  # without a quorum, nothing is replicated
                wait_until(self._is_replicated, _EFFECT_S_MAX)
        before = None

        def is_quiet() -> bool:
            nonlocal before
            now = [each.statistics() for each in self.running()]
            earlier, before = before, [(each.watch, each.requests) for each in now]
            is_open = any(each.backend.uncommitted_operation_count for each in now)
            return earlier == before and (bool(self._holds) or not is_open)

        # This fails while a restarted member waits for a quorum.
        with suppress(MinietError):
            wait_until(is_quiet, _QUIET_S_MAX)
            for member in () if self._holds else self.running():
                _wait_for_commit(member)

    def _is_replicated(self) -> bool:
        """Whether the followers have applied all entries, and the leader knows it."""
        last_index = self.client.status().raftIndex
        running = (each for each in self.processes if each.state == "running")
        statuses = {m.name: m.raft_status() for m in running if m is not self.isolated}
        if not all(s and s.applied_index >= last_index for s in statuses.values()):
            return False
        log = self.leader.inspect(limit=1).raft_log
        followers = log.followers if log else ()
        return all(f.match_index >= last_index for f in followers if f.name in statuses)

    def traced(self) -> dict[str, Lines]:
        """Measure each running member with tracemalloc, if the members are traced."""
        members = self.running() if self.is_traced else []
        names = [each.name if isinstance(each, Member) else _NAME for each in members]
        with ThreadPoolExecutor() as pool:
            found = pool.map(lambda each: each._link().call("traced_lines"), members)
            return dict(zip(names, found, strict=True))


def _wait_for_commit(member: Server | Member) -> None:
    """Wait for the backend's next commit, if it has uncommitted writes now."""
    before = member.statistics().backend
    if before.uncommitted_operation_count:
        wait_until(
            lambda: member.statistics().backend.commit_count != before.commit_count,
            _EFFECT_S_MAX,
        )


def wait_until(is_done: Callable[[], bool], timeout_s: float) -> None:
    """Poll a condition; return after the timeout even if it does not hold."""
    deadline_s = time.monotonic() + timeout_s
    while not is_done() and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
