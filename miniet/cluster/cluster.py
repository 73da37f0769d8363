"""`Cluster`: a local cluster with one process per member."""

import atexit
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Self

from miniet.cluster.gate import UNNAMED, PeerGate
from miniet.cluster.member import Member
from miniet.cluster.ports import free_ports, release_ports
from miniet.cluster.status import has_leader, read_status
from miniet.errors import MinietError
from miniet.server.errors import ConfigError, NotRunningError, StartError
from miniet.server.settings.keywords import as_flags
from miniet.system import unsupported

if TYPE_CHECKING:
    from miniet.client import EtcdClient

MINIET = (sys.executable, "-P", str(Path(__file__).parents[1] / "__main__.py"), "serve")
"""The command of a member. `-P` keeps the working directory out of `sys.path`: a
project's `secrets.py` or `queue.py` must not replace the standard module."""
ELECTION_S_MAX = 20.0
"""Longest wait for a leader. Elections take a second or two; a machine may be busy."""
_POLL_S = 0.02
_PORTS_FILE = "cluster.json"
_KILL_GROUP = ("/bin/sh", "-c", "read line; kill -9 0")
"""Waits until its input ends, then kills all processes of its group. The input is a
pipe from this process: the system closes it when this process ends, however it ends."""
_OWN_FLAGS = {
    "name",
    "data-dir",
    "wal-dir",
    "config-file",
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
}
"""Flags that differ from member to member, or that members must agree about."""


@dataclass(frozen=True, slots=True)
class Address:
    """A member's name and ports; they must not change between restarts."""

    name: str
    client_port: int
    peer_port: int


class Cluster:
    """A cluster on this machine, for tests and development.

        with miniet.Cluster(3) as cluster:
            ...  # connect any client to cluster.endpoints
            cluster.leader.kill()
            ...  # the other members elect a new leader

    Each member is a process. All members exit with this program, even if it is killed.

    Args:
        size: the number of members.
        data_dir: where to keep the data. By default it is written without fsync and
            discarded on `stop`.
        emulate: the etcd release to behave as, such as `"3.5"`.
        flags: extra command-line flags for every member.
        command: a program to run instead of miniet, such as `["/usr/bin/etcd"]`.
        addresses: names and ports for a new cluster; by default, free ports.
        environment: environment variables for the members.
        has_gates: proxy peer traffic through this process. This is slower, but
            `partition` and `without_quorum` need it.
        **settings: any field of `Config`, such as `snapshot_count=500`.
    Raises:
        ConfigError: a setting is unknown, invalid, or managed by the cluster.
    """

    def __init__(
        self,
        size: int = 3,
        data_dir: str | os.PathLike[str] | None = None,
        *,
        emulate: str | None = None,
        flags: Sequence[str] = (),
        command: Sequence[str] | os.PathLike[str] = MINIET,
        addresses: Sequence[Address] = (),
        environment: Mapping[str, str] | None = None,
        has_gates: bool = True,
        **settings: Any,
    ) -> None:
        if reason := unsupported("a cluster"):
            raise StartError(reason)
        if size < 1:
            raise ConfigError(f"a cluster needs at least 1 member, not {size}")
        for name in settings.keys() & {"clock", "snapshot", "tls", "users"}:
            raise ConfigError(
                f"Cluster does not accept {name}=; only miniet.Server does"
            )
        if isinstance(flags, str):
            raise ConfigError(f"flags must be a list, such as [{flags!r}]")
        if emulate:
            settings["emulate"] = emulate
        self.flags = (*flags, *as_flags(settings))
        for flag in self.flags:
            name = flag.lstrip("-").partition("=")[0]
            if name in _OWN_FLAGS:
                raise ConfigError(
                    f"the cluster sets --{name} for each member; do not pass this flag"
                )
        self.data_dir = data_dir
        self.members: tuple[Member, ...] = ()
        """The members; empty before the first startup."""
        self._size = size
        if isinstance(command, (str, os.PathLike)):
            command = [os.fspath(command)]
        self._command = command
        self._addresses = addresses
        self._environment = environment or {}
        self._has_gates = has_gates
        self._gates: dict[Member, PeerGate] = {}
        # Members can talk to each other if they are on the same side.
        self._sides: Sequence[frozenset[Member]] = ()
        self._is_started = False
        self._to_stop = ExitStack()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The client `host:port` of every member, running or not."""
        return tuple(member.endpoint for member in self.members)

    @property
    def leader(self) -> Member:
        """The current leader; waits for an election in progress.

        Raises:
            NotRunningError: there is no quorum, or the election timed out.
        """
        deadline = time.monotonic() + ELECTION_S_MAX
        while time.monotonic() < deadline:
            majority = self._majority()
            if not majority:
                raise NotRunningError(
                    "the cluster has no leader: a majority of its members is down or "
                    "partitioned"
                )
            if found := self._leader_of(majority):
                return found
            time.sleep(_POLL_S)
        raise NotRunningError(f"no leader was elected within {ELECTION_S_MAX:g} s")

    def client(self) -> "EtcdClient":
        """Return the leader's client or, without a quorum, a running member's.

        The client does not fail over; call this again after a leader change.
        """
        if self._majority():
            return self.leader.client()
        for member in self.members:
            if member.state == "running":
                return member.client()
        raise NotRunningError("no member is running; call start() or reset()")

    def start(self) -> None:
        """Start all members, and wait until each of them serves clients.

        Raises:
            StartError: a member failed to start, the cluster is already running, or
                `data_dir` holds a cluster of another size.
        """
        if self._gates or any(member.is_running for member in self.members):
            raise StartError("the cluster is already running")
        try:
            self._prepare()
            self._start_members()
            self._is_started = True
        except BaseException:  # KeyboardInterrupt, too, must end the processes
            self.stop()
            raise

    def stop(self) -> None:
        """Stop all members; do nothing if none is running."""
        self._is_started = False
        self._to_stop.close()

    def restart(self) -> None:
        """Restart all members with their data.

        Raises:
            StartError: a member failed to start; the others keep running.
        """
        self._end_members(Member.stop)
        self._start_members()

    def reset(self) -> None:
        """Return to a healthy cluster without keys, leases, users or alarms.

        Usually the cluster is emptied in place, and its revision keeps rising. After
        authentication, an alarm or a membership change, a new cluster replaces it on
        the same ports. A cluster with a `data_dir` is never replaced.

        Raises:
            StartError: the cluster could not be reset.
        """
        if not self._is_started:
            self.start()
        try:
            self._reset_in_place()
        except MinietError as error:
            if self.data_dir is not None:
                raise StartError(
                    f"cannot reset the cluster in {self.data_dir}: {error}; "
                    "use a new data_dir"
                ) from error
            self.stop()
            self.start()

    def partition(self, *members: Member) -> None:
        """Partition `members` from the others, replacing any earlier partition.

        Clients can still reach every member.
        """
        for member in members:
            if member not in self.members:
                raise ValueError(
                    f"{member!r} is not a member of this cluster; pass items of "
                    "cluster.members as separate arguments"
                )
        self._split([frozenset(members), frozenset(self.members) - {*members}])

    def heal(self) -> None:
        """Remove the partition."""
        self.partition()

    @contextmanager
    def without_quorum(self) -> Iterator[None]:
        """Partition every member from all others for the duration of a block.

        The block starts once no member has a leader. Serializable reads still work;
        writes and linearizable reads time out. On exit, the cluster serves again.
        """
        if self._size == 1:
            raise ConfigError("a single member cannot lose quorum; use Cluster(3)")
        members, sides = self.members, self._sides
        self._split([frozenset([member]) for member in members])
        try:
            deadline = time.monotonic() + ELECTION_S_MAX
            waiting = members
            while waiting := tuple(filter(_may_have_leader, waiting)):
                if time.monotonic() > deadline:
                    raise TimeoutError(
                        f"{waiting[0].name} is unresponsive or still has a leader "
                        f"after {ELECTION_S_MAX:g} s"
                    )
                time.sleep(_POLL_S)
            yield
        finally:
            if self._is_started and self.members is members:
                self._split(sides)
                for member in self._majority():
                    member.wait_serving()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def _split(self, sides: Sequence[frozenset[Member]]) -> None:
        if not self._gates:
            raise NotRunningError(
                "partitions need a running cluster with has_gates=True"
            )
        self._sides = sides
        for side in sides:
            others = {
                gate.url for each, gate in self._gates.items() if each not in side
            }
            if others and len(side) == 1:
                others.add(UNNAMED)
            for member in side:
                self._gates[member].shut_out(others)

    def _reset_in_place(self) -> None:
        from miniet.cluster import cleanup  # imports grpcio

        if self._gates:
            self.heal()
        for member in self.members:
            member.resume()
            member.client().close()
        # Check first what could keep the members from ever serving again.
        running = [member.client() for member in self.members if member.is_running]
        peer_urls = [f"http://127.0.0.1:{each.peer_port}" for each in self._addresses]
        for client in running:
            cleanup.check_members(client, peer_urls)
        if self.data_dir is None and (
            not running or any(map(cleanup.is_degraded, running))
        ):
            raise StartError(
                "the cluster is down, has an active alarm or is being downgraded"
            )
        for member in self.members:
            if not member.is_running:
                member.spawn()
        for member in self.members:
            member.wait_serving()
        cleanup.empty(self.client())
        for member in self.members:
            member.client().get(b"\0")  # waits until it has applied the deletions
            if {"--memory-trace", "--memory-trace=true"}.isdisjoint(self.flags):
                cleanup.stop_tracing(member.client())
            member.client().close()

    def _prepare(self) -> None:
        """Make directory, gates and members, and note how to release them."""
        if self.data_dir is None:
            folder = TemporaryDirectory(prefix="miniet-cluster-")
            directory = Path(self._to_stop.enter_context(folder))
        else:
            directory = Path(self.data_dir).absolute()
            directory.mkdir(parents=True, exist_ok=True)
        addresses = self._addresses = self._read_addresses(directory)
        peers = ",".join(
            f"{each.name}=http://127.0.0.1:{each.peer_port}" for each in addresses
        )
        self._to_stop.callback(self._gates.clear)
        killer = subprocess.Popen(
            _KILL_GROUP,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
        )
        self._to_stop.enter_context(killer)  # closes the pipe at the end
        members = [
            self._member(each, peers, directory, killer.pid) for each in addresses
        ]
        self.members = tuple(members)
        self._sides = [frozenset(members)]
        atexit.register(self._kill_members, os.getpid())
        self._to_stop.callback(atexit.unregister, self._kill_members)
        # Killing takes no time, and temporary data needs no better end.
        end = Member.kill if self.data_dir is None else Member.stop
        self._to_stop.callback(self._end_members, end)

    def _read_addresses(self, directory: Path) -> Sequence[Address]:
        """Return the members' ports; write them down if the directory is new."""
        file = directory / _PORTS_FILE
        if file.exists():
            found = [Address(**each) for each in json.loads(file.read_text())]
            if len(found) != self._size:
                raise StartError(
                    f"{directory} has the data of {len(found)} members, "
                    f"not of {self._size}; change the size or the directory"
                )
            return found
        addresses = self._addresses or _free_addresses(self._size)
        file.write_text(json.dumps([asdict(each) for each in addresses], indent=1))
        return addresses

    def _member(
        self, address: Address, peers: str, directory: Path, process_group: int
    ) -> Member:
        client = f"127.0.0.1:{address.client_port}"
        listen_port = address.peer_port
        if self._has_gates:
            (listen_port,) = free_ports(1)
        ports = address.client_port, address.peer_port, listen_port
        self._to_stop.callback(release_ports, ports)
        flags = [
            # Two arguments: some clients' tests look for a process `--name pifpaf1`.
            *("--name", address.name),
            f"--listen-client-urls=http://{client}",
            f"--advertise-client-urls=http://{client}",
            f"--listen-peer-urls=http://127.0.0.1:{listen_port}",
            f"--initial-advertise-peer-urls=http://127.0.0.1:{address.peer_port}",
            f"--initial-cluster={peers}",
        ]
        if self.data_dir is None:
            flags.append("--unsafe-no-fsync")
        member = Member(
            address.name,
            [*self._command, *flags, *self.flags],
            client,
            directory,
            self._environment,
            process_group,
            lambda member: member in self._majority(),
        )
        if self._has_gates:
            try:
                gate = PeerGate(address.peer_port, listen_port)
            except OSError as error:
                raise StartError(
                    f"cannot listen on peer port {address.peer_port}: {error}"
                ) from error
            self._to_stop.callback(gate.close)
            self._gates[member] = gate
        return member

    def _start_members(self) -> None:
        for member in self.members:
            member.spawn()
        for member in self.members:
            member.wait_serving()

    def _end_members(self, end: Callable[[Member], None]) -> None:
        # All at once: a leader that stops alone first hands over to another member.
        with ThreadPoolExecutor(len(self.members)) as threads:
            list(threads.map(end, self.members))

    def _kill_members(self, pid: int) -> None:
        """Kill the members when the program ends, but not when a fork of it ends."""
        if os.getpid() == pid:
            for member in self.members:
                member.kill()

    def _majority(self) -> Sequence[Member]:
        """Return the members that can elect a leader together; empty if too few run."""
        for side in self._sides:
            alive = [each for each in side if each.is_running and not each.is_paused]
            if len(alive) > len(self.members) // 2:
                return alive
        return ()

    def _leader_of(self, majority: Iterable[Member]) -> Member | None:
        """Return the member that a majority names as leader and that is one of them."""
        statuses = {member: read_status(member.endpoint) for member in majority}
        known = {member: status for member, status in statuses.items() if status}
        named = Counter(status.leader_id for status in known.values())
        for member, status in known.items():
            if named[status.member_id] > len(self.members) // 2:
                return member
        return None


def _may_have_leader(member: Member) -> bool:
    if member.state != "running":
        return False
    return has_leader(member.endpoint) is not False


def _free_addresses(size: int) -> Sequence[Address]:
    ports = free_ports(2 * size)
    return [
        Address(f"infra{number + 1}", ports[2 * number], ports[2 * number + 1])
        for number in range(size)
    ]
