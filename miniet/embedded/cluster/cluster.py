"""`Cluster`: a local cluster with one process per member."""

import atexit
import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Self, overload

from miniet.clock import monotonic, to_jump
from miniet.common.directories import TemporaryDirectory
from miniet.common.system import unsupported
from miniet.embedded.cluster.layout import (
    Address,
    checked_flags,
    read_addresses,
    save_layout,
)
from miniet.embedded.cluster.member import MINIET, Member, is_miniet
from miniet.embedded.cluster.ports import free_ports, release_ports
from miniet.embedded.cluster.status import UNKNOWN
from miniet.embedded.interrupts import finish
from miniet.embedded.processes.process import ProcessGroup, check_can_start, pause
from miniet.embedded.proxy.gate import UNNAMED
from miniet.embedded.proxy.gate_faults import GateFaults
from miniet.embedded.proxy.gates import Gates
from miniet.embedded.setup.options import is_frozen_clock
from miniet.embedded.setup.own_clients import OwnClients
from miniet.embedded.setup.preload import preload_controls
from miniet.embedded.setup.security import Certificates, Users
from miniet.errors import MinietError
from miniet.server.errors import (
    ConfigError,
    NotRunningError,
    StartError,
    UnsupportedError,
)

if TYPE_CHECKING:
    from miniet.client import EtcdClient

ELECTION_S_MAX = 20.0
"""Longest wait for a leader. Elections take a second or two; a machine may be busy."""
_POLL_S = 0.02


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
            discarded on `stop`. miniet refuses the data that real etcds wrote, unless
            you pass `convert_etcd_data=True`.
        emulate: the etcd release to behave as, such as `"3.5"`.
        flags: extra command-line flags for every member.
        command: a program to run instead of miniet, such as `["/usr/bin/etcd"]`.
        addresses: names and ports for a new cluster; by default, free ports.
        environment: environment variables for the members.
        has_gates: proxy peer traffic through another process. This is slower, but
            `partition` and `without_quorum` need it.
        clock, tls, users: as for `Server`. TLS covers clients, not peers.
        **settings: any field of `Config`, such as `snapshot_count=500`.
    Raises:
        ConfigError: a setting is unknown, invalid, or managed by the cluster.
    """

    _has_client_gates = False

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
        clock: Literal["real", "frozen"] = "real",
        tls: bool = False,
        users: Mapping[str, str] | None = None,
        **settings: Any,
    ) -> None:
        if reason := unsupported("a cluster"):
            raise StartError(reason)
        if size < 1:
            raise ConfigError(f"a cluster needs at least 1 member, not {size}")
        if "snapshot" in settings:
            raise ConfigError("Cluster does not accept snapshot=; only Server does")
        if emulate:
            settings["emulate"] = emulate
        self.flags = checked_flags(flags, settings)
        self.certificates = Certificates() if tls else None
        """With `tls=True`, the PEM files for clients: `.ca`, `.cert` and `.key`."""
        self._users = Users(users)
        self._is_frozen = is_frozen_clock(clock)
        self.data_dir = data_dir
        self.members: tuple[Member, ...] = ()
        """The members; empty before the first startup."""
        self._size = size
        if isinstance(command, (str, os.PathLike)):
            command = [os.fspath(command)]
        if self._is_frozen and not is_miniet(command):
            raise UnsupportedError('a real etcd has no clock="frozen"')
        self._command = command
        self._addresses = addresses
        self._environment = environment or {}
        self._has_gates = has_gates
        self._gates: Gates | None = None
        # The sides of the current partition. Only members on the same side can reach
        # each other.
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
        deadline = monotonic() + ELECTION_S_MAX
        while monotonic() < deadline:
            majority = self._majority()
            if not majority:
                raise NotRunningError(
                    "the cluster has no leader: a majority of its members is down or "
                    "partitioned"
                )
            if found := self._leader_of(majority):
                return found
            pause(_POLL_S)
        raise NotRunningError(f"no leader was elected within {ELECTION_S_MAX:g} s")

    def client(
        self, user: str | None = None, password: str | None = None
    ) -> "EtcdClient":
        """Return a client for the leader or, without a quorum, for a running member.

        The client does not fail over; call this again after a leader change. The
        arguments are those of `Server.client`.
        """
        if self._majority():
            return self.leader.client(user, password)
        for member in self.members:
            if member.state == "running":
                return member.client(user, password)
        raise NotRunningError("no member is running; call start() or reset()")

    def start(self) -> None:
        """Start all members, and wait until each of them serves clients.

        Raises:
            StartError: a member failed to start, the cluster is already running, or
                `data_dir` holds a cluster of another size or a real etcd's data.
        """
        if self._gates or any(member.is_running for member in self.members):
            raise StartError("the cluster is already running")
        check_can_start("the cluster")
        preload_controls()
        try:
            directory = self._prepare()
            # Check all members first: each one changes its files as soon as it starts.
            for member in self.members:
                member._check_data()
            # Beside existing data, save the ports only once the members accept them.
            if not any(member.data_dir.exists() for member in self.members):
                save_layout(directory, self._addresses)
            self._start_members()
            save_layout(directory, self._addresses)
            self._add_users()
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
        check_can_start("the cluster")
        self._end_members(Member.stop)
        self._start_members()

    def reset(self) -> None:
        """Restore a healthy cluster without data or faults, keeping the given `users`.

        Usually the cluster is emptied in place, and its revision keeps rising. If the
        test enabled authentication, raised an alarm or changed the membership, a new
        cluster replaces it on the same ports.
        A cluster with a `data_dir` is never replaced.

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
            check_can_start("the cluster")
            self.stop()
            self.start()

    def advance(self, seconds: float | timedelta) -> None:
        """Move the clock of every member forward; see `Server.advance`.

        Raises:
            NotRunningError: there is no leader; only a leader can expire leases.
        """
        leader = self.leader
        seconds = to_jump(seconds, leader._advanced_s)
        for member in sorted(self.members, key=lambda member: member is leader):
            member._advance(seconds)
        for member in self._majority():
            # Wait until the member has caught up with the leader.
            member._link().call("is_serving", ELECTION_S_MAX)
            member._link().call("commit_due", seconds)

    def load(self, data: Mapping[Any, str | bytes], *, lease: int = 0) -> None:
        """Put each key of a mapping through the leader; see `Server.load`."""
        self.leader.load(data, lease=lease)

    @overload
    def dump(self, prefix: str = "") -> dict[str, str]: ...
    @overload
    def dump(self, prefix: bytes) -> dict[bytes, bytes]: ...
    def dump(self, prefix: Any = "") -> dict[Any, Any]:
        """Return the keys under a prefix with their values; see `Server.dump`."""
        found: dict[Any, Any] = self.leader.dump(prefix)
        return found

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
        try:
            self._split([frozenset([member]) for member in members])
            deadline = monotonic() + ELECTION_S_MAX
            waiting = members
            while waiting := tuple(filter(_may_have_leader, waiting)):
                if monotonic() > deadline:
                    raise TimeoutError(
                        f"{waiting[0].name} is unresponsive or still has a leader "
                        f"after {ELECTION_S_MAX:g} s"
                    )
                pause(_POLL_S)
            yield
        finally:
            if self._gates and self._is_started and self.members is members:
                finish(partial(self._split, sides))
                for member in self._majority():
                    member.wait_serving()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def _split(self, sides: Sequence[frozenset[Member]]) -> None:
        if self._gates is None:
            raise NotRunningError(
                "partitions need a running cluster with has_gates=True"
            )
        self._sides = sides
        addresses = dict(zip(self.members, self._addresses, strict=True))
        senders: dict[int, set[str]] = {}
        for side in sides:
            others = {addresses[each].peer_url for each in addresses.keys() - side}
            if others and len(side) == 1:
                others.add(UNNAMED)
            senders |= {addresses[member].peer_port: others for member in side}
        self._gates.shut_out(senders)

    def _add_users(self) -> None:
        if self._users:
            self._users.default = self.leader._link().call("add_users", self._users)

    def _reset_in_place(self) -> None:
        from miniet.embedded.cluster import cleanup  # imports grpcio

        if self._gates:
            self.heal()
        for member in self.members:
            member._restore()
        # Check first for changes, such as to the membership, that would make the wait
        # for the members time out. If the cluster has users, the check must log in,
        # which needs a quorum. If there is no quorum yet, postpone the check until the
        # members have started.
        can_check = not self._users or self._majority()
        if can_check:
            self._check_reusable()
        for member in self.members:
            if not member.is_running:
                member.spawn()
        for member in self.members:
            member.wait_serving()
        if not can_check:
            self._check_reusable()
        if self._users:
            cleanup.disable_auth(self.client())
        cleanup.empty(self.client(""))
        for member in self.members:
            member.client("").get(b"\0")  # waits until it has applied the deletions
            is_traced = member._link().call("is_tracing")
            if is_traced and not self._has_switch("memory-trace"):
                member.set_tracing(False)
            member._clients.disconnect()
            member._clients.wait_out_backoff(member._url)
        self._add_users()

    def _check_reusable(self) -> None:
        from miniet.embedded.cluster import cleanup

        running = [member.client() for member in self.members if member.is_running]
        for client in running:
            cleanup.check_members(client, [each.peer_url for each in self._addresses])
        if self.data_dir is None and (
            not running or any(map(cleanup.is_degraded, running))
        ):
            raise StartError(
                "the cluster is down, has an active alarm or is being downgraded"
            )

    def _has_switch(self, name: str) -> bool:
        return not {name, f"{name}=true"}.isdisjoint(f.lstrip("-") for f in self.flags)

    def _prepare(self) -> Path:
        """Create the proxies and members, with their cleanup; return the directory."""
        if self.data_dir is None:
            directory = Path(self._to_stop.enter_context(TemporaryDirectory()))
        else:
            directory = Path(self.data_dir).absolute()
            directory.mkdir(parents=True, exist_ok=True)
        addresses = self._addresses = read_addresses(
            directory, self._size, self._addresses
        )
        group = ProcessGroup()
        self._to_stop.callback(group.close)
        # Maps each member's advertised peer port to the port on which it really
        # listens. They differ if a proxy holds the advertised port.
        ports = {each.peer_port: each.peer_port for each in addresses}
        if self._has_gates:
            ports = dict(zip(ports, free_ports(len(ports)), strict=True))
        client_ports = [each.client_port for each in addresses]
        # Maps each proxied client port to the port on which the member really listens.
        gated: dict[int, int] = {}
        if self._has_gates and self._has_client_gates:
            gated = dict(zip(client_ports, free_ports(len(ports)), strict=True))
        held = [*ports, *ports.values(), *client_ports, *gated.values()]
        self._to_stop.callback(release_ports, held)
        if self._has_gates:
            self._gates = Gates(ports, group.id, gated)
            self._to_stop.callback(self._close_gates)
        members = [
            self._member(
                each,
                ports[each.peer_port],
                gated.get(each.client_port),
                directory,
                group.id,
            )
            for each in addresses
        ]
        self.members = tuple(members)
        self._sides = [frozenset(members)]
        atexit.register(self._kill_members)
        self._to_stop.callback(atexit.unregister, self._kill_members)
        self._to_stop.callback(self._kill_members)  # if Ctrl-C interrupts the shutdown
        # Temporary data is discarded anyway, so kill the members, which is faster than
        # a graceful shutdown.
        end = Member.kill if self.data_dir is None else Member.stop
        self._to_stop.callback(self._end_members, end)
        return directory

    def _member(
        self,
        address: Address,
        listen_port: int,
        gated_port: int | None,
        directory: Path,
        process_group: int,
    ) -> Member:
        client = f"127.0.0.1:{address.client_port}"
        url = f"http{'s' if self.certificates else ''}://{client}"
        clients, faults, own_url = OwnClients(self._users, self.certificates), None, url
        if self._gates and gated_port:
            faults = GateFaults(self._gates, address.client_port, gated_port, clients)
            own_url = f"{url.rpartition(':')[0]}:{gated_port}"
        peers = ",".join(f"{each.name}={each.peer_url}" for each in self._addresses)
        settings = self._users.settings
        if self.certificates:
            is_mutual = self._has_switch("client-cert-auth")
            settings |= self.certificates.settings(is_mutual=is_mutual)
        flags = [
            # Pass the name as a separate argument, because some client libraries' tests
            # search the process list for `--name pifpaf1`.
            *("--name", address.name),
            f"--listen-client-urls={own_url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls=http://127.0.0.1:{listen_port}",
            f"--initial-advertise-peer-urls={address.peer_url}",
            f"--initial-cluster={peers}",
            *(
                f"--{name.replace('_', '-')}={value}"
                for name, value in settings.items()
            ),
        ]
        if self.data_dir is None:
            flags.append("--unsafe-no-fsync")
        return Member(
            address.name,
            [*self._command, *flags, *self.flags],
            client,
            directory,
            self._environment,
            process_group,
            lambda member: member in self._majority(),
            has_pipe=is_miniet(self._command),
            clients=clients,
            faults=faults,
            peer_endpoint=f"127.0.0.1:{listen_port}",
            members=lambda: self.members,
            is_tls=self.certificates is not None,
            is_frozen=self._is_frozen,
        )

    def _close_gates(self) -> None:
        gates, self._gates = self._gates, None
        if gates is not None:
            gates.close()

    def _start_members(self) -> None:
        for member in self.members:
            member.spawn()
        for member in self.members:
            member.wait_serving()

    def _end_members(self, end: Callable[[Member], None]) -> None:
        # All at once: a leader that stops alone first hands over to another member.
        with ThreadPoolExecutor(len(self.members)) as threads:
            list(threads.map(end, self.members))

    def _kill_members(self) -> None:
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
        """Return the member of `majority` that a quorum reports as leader, or None."""
        statuses = {member: member.raft_status() for member in majority}
        known = {member: status for member, status in statuses.items() if status}
        named = Counter(status.leader_id for status in known.values())
        leaders = [m for m, each in known.items() if each.leader_id == each.member_id]
        # A follower may report that it has a leader without naming it. If exactly one
        # member reports being the leader, count such followers as votes for that
        # member.
        unnamed = named[UNKNOWN] if len(leaders) == 1 else 0
        for member in leaders:
            if named[known[member].member_id] + unnamed > len(self.members) // 2:
                return member
        return None


def _may_have_leader(member: Member) -> bool:
    if member.state != "running":
        return False
    status = member.raft_status()
    return status is None or bool(status.leader_id)
