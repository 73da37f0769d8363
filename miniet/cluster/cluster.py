"""`Cluster`: the members of a cluster as processes of this machine."""

import atexit
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Self

from miniet.cluster.gate import UNNAMED, PeerGate
from miniet.cluster.member import Member
from miniet.cluster.ports import free_ports
from miniet.cluster.status import read_status, remove_all
from miniet.server.errors import ConfigError, NotRunningError, StartError

MINIET = (sys.executable, "-m", "miniet", "serve")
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
    """Where a member is found. Its log has the peer port, so both stay the same."""

    name: str
    client_port: int
    peer_port: int


class Cluster:
    """Several members on this machine, for tests and development.

        with miniet.Cluster(3) as cluster:
            ...  # connect any client to one or all of cluster.endpoints
            cluster.leader.stop()
            ...  # the others elect a new leader

    Each member is a process. They are killed when the program ends without `stop`,
    however it ends.

    Args:
        size: number of members.
        data_dir: directory of all data. None: all data is gone when the cluster stops,
            and the members do not wait for the disk.
        emulate: the release of etcd to answer as: `3.5`.
        flags: further flags of `miniet serve` for all members.
        command: program to run instead of miniet, for example `["/usr/bin/etcd"]`.
        addresses: names and ports of the members in a new `data_dir`; free ports if
            there are none.
        environment: variables to set for the members.
        has_gates: whether `partition` is possible. It costs some speed, because all
            that members say to each other passes through this process.
    Raises:
        ConfigError: the cluster itself sets one of `flags`.
    """

    def __init__(
        self,
        size: int = 3,
        data_dir: str | os.PathLike[str] | None = None,
        *,
        emulate: str | None = None,
        flags: Sequence[str] = (),
        command: Sequence[str] = MINIET,
        addresses: Sequence[Address] = (),
        environment: Mapping[str, str] | None = None,
        has_gates: bool = True,
    ) -> None:
        for flag in flags:
            name = flag.lstrip("-").partition("=")[0]
            if name in _OWN_FLAGS:
                raise ConfigError(f"the cluster sets --{name} for each member itself")
        self.data_dir = data_dir
        self.members: tuple[Member, ...] = ()
        """The members by number, from the first start on."""
        self.flags = (*flags, f"--emulate={emulate}") if emulate else tuple(flags)
        self._size = size
        self._command = command
        self._addresses = addresses
        self._environment = environment or {}
        self._has_gates = has_gates
        self._gates: dict[Member, PeerGate] = {}
        self._cut_off: frozenset[Member] = frozenset()
        self._to_stop = ExitStack()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """`host:port` for clients of every member, whether it runs or not."""
        return tuple(member.endpoint for member in self.members)

    @property
    def leader(self) -> Member:
        """The member that a majority follows; reading it waits for an election.

        Raises:
            NotRunningError: less than a majority of the members runs, or they elect
                nobody in time.
        """
        deadline = time.monotonic() + ELECTION_S_MAX
        while time.monotonic() < deadline:
            majority = self._majority()
            if not majority:
                raise NotRunningError("no leader: less than a majority is running")
            if found := self._leader_of(majority):
                return found
            time.sleep(_POLL_S)
        raise NotRunningError("the members do not elect a leader")

    def start(self) -> None:
        """Start all members, and wait until each of them serves clients.

        Raises:
            StartError: a member does not start, the cluster is running already, or the
                data is that of a cluster of another size. All processes have ended.
        """
        if self._gates or any(member.is_running for member in self.members):
            raise StartError("the cluster is running already")
        try:
            self._prepare()
            self._start_members()
        except BaseException:  # KeyboardInterrupt, too, must end the processes
            self.stop()
            raise

    def stop(self) -> None:
        """Stop all members; do nothing if none is running."""
        self._to_stop.close()

    def restart(self) -> None:
        """Stop all members, and start them again on their data.

        Raises:
            StartError: a member does not start; the others run.
        """
        self._end_members(Member.stop)
        self._start_members()

    def reset(self) -> None:
        """Let all members run and hear each other, and remove all keys and leases.

        The revision is not reset: it goes on rising.

        Raises:
            StartError: a member does not start.
        """
        self.heal()
        for member in self.members:
            if member.is_running:
                member.resume()
            else:
                member.spawn()
        for member in self.members:
            member.wait_serving()
        remove_all(self.members[0].endpoint)

    def partition(self, *members: Member) -> None:
        """Cut `members` off from all others; on each side all hear each other.

        The sides refuse each other's connections. Clients reach all members. A second
        partition replaces the first.
        """
        if not self._gates:
            raise NotRunningError("the cluster is not running, or has no gates")
        self._cut_off = frozenset(members)
        for member, gate in self._gates.items():
            shut_out = {
                other_gate.url
                for other, other_gate in self._gates.items()
                if (other in self._cut_off) != (member in self._cut_off)
            }
            if len(shut_out) == len(self._gates) - 1 > 0:
                shut_out.add(UNNAMED)
            gate.shut_out(shut_out)

    def heal(self) -> None:
        """Let all members hear each other again."""
        self.partition()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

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
        self._cut_off = frozenset()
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
                    f"not of {self._size}"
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
                raise StartError(f"port {address.peer_port}: {error}") from error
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
        for side in (self._cut_off, set(self.members) - self._cut_off):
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


def _free_addresses(size: int) -> Sequence[Address]:
    ports = free_ports(2 * size)
    return [
        Address(f"infra{number + 1}", ports[2 * number], ports[2 * number + 1])
        for number in range(size)
    ]
