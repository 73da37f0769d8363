"""`Member`: one server as a child process, miniet or a real etcd."""

import re
import signal
import socket
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from miniet.clock import monotonic
from miniet.common.private_files import open_private
from miniet.embedded.cluster.api_link import ApiLink
from miniet.embedded.cluster.status import MemberStatus, read_release
from miniet.embedded.controls import Controls
from miniet.embedded.hosting.child_link import COMMAND, ChildLink
from miniet.embedded.link import Link
from miniet.embedded.processes.launch import python_command
from miniet.embedded.processes.process import (
    STOP_S_MAX,
    Process,
    check_can_start,
    pause,
)
from miniet.embedded.proxy.gate_faults import GateFaults
from miniet.embedded.setup.own_clients import OwnClients
from miniet.embedded.setup.preload import is_test_run, restore_unloaded
from miniet.embedded.setup.security import Users
from miniet.embedded.setup.stored_data import check_stored_data, has_etcd_database
from miniet.errors import MinietError
from miniet.releases import APPLY_LAG_MAX
from miniet.server.errors import NotRunningError, StartError

if TYPE_CHECKING:
    from miniet.client import EtcdClient
    from miniet.memory.capture import Capture
    from miniet.server.settings.config import Config

MINIET = (*python_command("miniet"), "serve")
"""The default command. With `has_pipe`, `Member` instead starts a miniet process that
also accepts test controls, such as fault injection, through a pipe."""
START_S_MAX = 60.0
"""Startup timeout. A restart replays the WAL, which takes seconds per GiB."""
_CLOSING_S_MAX = 2.0
"""How long a killed etcd may outlive the wrapper script that started it."""
_PROBE_S = 1.0
_UNBLOCK_S = 5.0
"""Seconds between attempts to unblock a real etcd whose startup is stuck; see
`_unblock_startup`. etcd itself retries its startup proposal every 7 s."""
_REASON_CHARACTERS_MAX = 300
_EXIT_REASON = re.compile(
    r"^(panic: |fatal error: |Error)|not defined"  # before a stack trace or usage
    r"|^(flag provided|flag needs|bad flag|invalid (boolean )?value) "
    r'|"level":"(fatal|panic)"|\t(fatal|panic)\t| [CF] \| '  # etcd's three log formats
    # A removed member logs only this warning, and then exits cleanly.
    r"|member has been permanently removed"
)


def is_miniet(command: Sequence[str]) -> bool:
    """Return whether a command is `MINIET`, possibly with flags."""
    return tuple(command[: len(MINIET)]) == MINIET


class Member(Controls):
    """One member of a `Cluster`. It keeps its ports and data across restarts.

    It has `Server`'s methods for faults, data and memory. Faults affect its clients,
    not its peers. On a real etcd, many of these methods raise `UnsupportedError`.

    name: such as `infra1`, as in etcd's own example of a cluster.
    endpoint: `host:port` for clients.
    data_dir: the member's data directory.
    log_path: the file with the member's output since its last startup.
    """

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        endpoint: str,
        directory: Path,
        environment: Mapping[str, str],
        process_group: int,
        can_serve: Callable[["Member"], bool],
        *,
        has_pipe: bool = False,
        clients: OwnClients | None = None,
        is_tls: bool = False,
        is_frozen: bool = False,
        faults: GateFaults | None = None,
        members: Callable[[], Sequence["Member"]] = tuple,
        peer_endpoint: str = "",
    ) -> None:
        """Prepare a member.

        Args:
            command: program and flags. The member's `--data-dir` is added if missing.
            directory: existing directory for the data and the log file.
            environment: variables to set for the process.
            process_group: a process group other than the caller's, so that Ctrl-C
                reaches only the caller, which then stops all members.
            can_serve: returns whether this member is part of a quorum.
            has_pipe: run a `command` that `is_miniet` with the test controls.
            faults: the network faults of the proxy on `endpoint`, if the member is a
                real etcd behind such a proxy.
            members: returns the members of its cluster.
            peer_endpoint: `host:port` on which the process listens for peers.
        """
        self.name = name
        self.endpoint = endpoint
        self.data_dir = directory / name
        self.log_path = directory / f"{name}.log"
        self._has_pipe = has_pipe
        self._command = (
            [*COMMAND, *command[len(MINIET) :]] if self._has_pipe else command
        )
        self._environment = environment
        self._process_group = process_group
        self._can_serve = can_serve
        self._members = members
        self._peer_endpoint = peer_endpoint
        self._url = f"http{'s' if is_tls else ''}://{endpoint}"
        self._faults = faults
        self._own_url = self._url  # where the process listens
        if faults is not None:
            self._own_url = f"{self._url.rpartition(':')[0]}:{faults.member_port}"
        self._clients = clients or OwnClients(Users(), None)
        self._is_frozen = is_frozen
        self._has_served_as_etcd = False
        self._advanced_s = 0.0
        self._alarms: list[ExitStack] = []
        self._process: Process | None = None
        self._run: Link | None = None
        # Serializes starts and stops. Concurrent starts would leak a process.
        self._changing = threading.RLock()

    def __repr__(self) -> str:
        return f"<Member {self.name} {self.endpoint} {self.state}>"

    @property
    def url(self) -> str:
        """The URL for clients: `endpoint` with its scheme."""
        return self._url

    @property
    def host(self) -> str:
        """The host of `endpoint`."""
        return self.endpoint.rpartition(":")[0]

    @property
    def port(self) -> int:
        """The port of `endpoint`."""
        return int(self.endpoint.rpartition(":")[2])

    @property
    def pid(self) -> int | None:
        """The process ID, or None if the member is not running."""
        return self._process.pid if self._process and self.is_running else None

    @property
    def is_running(self) -> bool:
        """Whether the process exists, even if it is paused."""
        return self._process is not None and self._process.is_running

    @property
    def is_paused(self) -> bool:
        """Whether the process exists and is paused."""
        return self._process is not None and self._process.is_paused and self.is_running

    @property
    def state(self) -> str:
        """`running`, `paused`, `stopped`, or why the process exited."""
        if self._process is None:
            return "stopped"
        if self.is_running:
            return "paused" if self.is_paused else "running"
        return f"{self._process.ending}: {self.last_words()}"

    def client(
        self, user: str | None = None, password: str | None = None
    ) -> "EtcdClient":
        """Return a client for this member; see `Server.client`."""
        return self._clients.get(self._url, user, password)

    def raft_status(self) -> MemberStatus | None:
        """Return the member's view of the leader, or None if it does not respond."""
        if self.state != "running":
            return None
        found = self._link().probe(_PROBE_S, "member_status")
        return MemberStatus(**found) if found else None

    def start(self) -> None:
        """Start the member and, if there is a quorum, wait until it serves clients.

        Raises:
            StartError: the member is already running, exited, or timed out.
        """
        self.spawn()
        if self._can_serve(self):
            self.wait_serving()

    def spawn(self) -> None:
        """Start the process without waiting for it.

        Raises:
            StartError: the member is already running, or the program is missing.
        """
        with self._changing:
            if self.is_running:
                raise StartError(f"{self.name} is already running")
            try:
                self._spawn()
            except BaseException:  # the process would never be told to begin
                self.kill()
                raise

    def _check_data(self) -> None:
        """Raise `StartError` if this is miniet, and it would refuse an etcd's data."""
        if self._has_pipe:
            flags = self._command[len(COMMAND) :]
            check_stored_data(self.data_dir, flags, self._environment)

    def _check_port(self) -> None:
        """Refuse a port that is taken: its server would pass for this member."""
        url, deadline_s = urlsplit(self._own_url), monotonic() + _CLOSING_S_MAX
        with suppress(OSError):
            while monotonic() < deadline_s:
                socket.create_connection(
                    (url.hostname, url.port or 0), _PROBE_S
                ).close()
                pause(_CLOSING_S_MAX / 100)
            raise StartError(
                f"{self.name} was not started, because another server listens on "
                f"{url.netloc}; stop that server first"
            )

    def _spawn(self) -> None:
        check_can_start(self.name)
        if not self.log_path.parent.is_dir():
            raise StartError(
                f"the cluster of {self.name} was stopped or replaced by reset(); take "
                "a current member from cluster.members"
            )
        self.kill()  # releases the resources of a crashed process
        if not self._has_pipe:
            self._check_port()
        flag = f"--data-dir={self.data_dir}"
        environment = self._environment
        is_given = "-convert-etcd-data" in " ".join(map(str, self._command))
        if self._has_served_as_etcd and not is_given:
            # If the command now runs miniet, the user has replaced the program. Use the
            # environment: the command may still run etcd, which would reject the flag.
            environment = {"ETCD_CONVERT_ETCD_DATA": "true", **environment}
        with open_private(self.log_path, "wb") as log:
            process = self._process = Process(
                self._command if flag in self._command else [*self._command, flag],
                self._process_group,
                has_pipe=self._has_pipe,
                output=log,
                environment=environment,
            )
        if self._has_pipe:
            setup = self._is_frozen, self._advanced_s, is_test_run()
            run = self._run = ChildLink(process, self._clients, self.name, setup)
            with suppress(NotRunningError):  # `wait_serving` reports why it has exited
                for recording in [*self._recordings.values()]:
                    recording.follow(run)
            run.begin()
        else:
            self._run = ApiLink(process, self._own_url, self._clients, self._faults)

    def wait_serving(
        self, probe: Callable[[], bool] | None = None, timeout_s: float | None = None
    ) -> None:
        """Wait until the member serves clients; kill it after a timeout.

        Args:
            probe: replaces the check over HTTP, for a server that has only gRPC.
            timeout_s: replaces `START_S_MAX`.
        Raises:
            StartError: the member exited or timed out.
        """
        process, run = self._process, self._run
        if process is None or run is None:
            raise StartError(f"{self.name} exited: {self.last_words()}")
        unblock_at_s = monotonic() + _UNBLOCK_S

        def is_serving() -> bool:
            nonlocal unblock_at_s
            if monotonic() >= unblock_at_s:
                self._unblock_startup()
                unblock_at_s = monotonic() + _UNBLOCK_S
            return bool(run.probe(2 * _PROBE_S, "is_serving", _PROBE_S))

        if not process.wait_until(probe or is_serving, timeout_s or START_S_MAX):
            if not process.is_running:
                raise StartError(f"{self.name} exited: {self.last_words()}")
            self.kill()
            # Quote the log's last line instead of searching the log for a fatal error.
            # The process timed out but did not exit, so there is no fatal error to
            # find.
            raise StartError(f"{self.name} is not serving: {self._log_lines()[-1]}")
        if not self._has_pipe:
            self._has_served_as_etcd = has_etcd_database(self.data_dir)
        self._clients.disconnect()

    def _unblock_startup(self) -> None:
        """Work around a stuck etcd startup by committing a raft entry through a peer.

        etcd serves clients only after it has applied its own startup proposal. If a
        snapshot from the leader covers that entry, etcd proposes again. From 3.6 on,
        every retry fails with "too many requests" if the member was over 5,000 entries
        behind. The cause is that etcd checks its applied index before each proposal,
        and a snapshot does not advance that index. Applying any new entry ends the
        failures, but an idle cluster commits none.
        """
        if self._has_pipe or not self._peer_endpoint:
            return
        own = read_release(self._peer_endpoint)
        if not (own and own.stalls_after_snapshot):
            return
        for peer in self._members():
            if peer is self or peer.state != "running":
                continue
            oldest = read_release(peer._peer_endpoint, of_cluster=True)
            if not (oldest and oldest.has_auth_status):
                # The workaround commits an AuthStatus request. A cluster may still have
                # an etcd 3.4 member, which does not know that request and would panic
                # on it.
                continue
            with suppress(MinietError):  # the peer may stop, or deny the request
                status = peer.raft_status()
                if status and status.applied_index > APPLY_LAG_MAX:
                    peer._link().call("commit_entry", _PROBE_S)
                    return

    def stop(self) -> None:
        """Shut the member down gracefully (SIGTERM), if it is running."""
        with self._changing:
            self._end(signal.SIGTERM)

    def kill(self) -> None:
        """Crash the member (SIGKILL), if it is running."""
        with self._changing:
            self._end(signal.SIGKILL)

    def restart(self) -> None:
        """Stop the member gracefully, and start it again with its data."""
        check_can_start(self.name)
        self.stop()
        self.start()

    def pause(self) -> None:
        """Freeze the member (SIGSTOP): connections stay open but get no response."""
        if self._run is not None:
            self._run.update_values()
        self._send(signal.SIGSTOP)

    def resume(self) -> None:
        """Resume a paused member."""
        self._send(signal.SIGCONT)

    def capture(self, label: str = "") -> "Capture":
        """Read the member's counts and the memory of its process.

        Args:
            label: a description that is stored in the capture.
        Raises:
            ClientError: the member does not respond.
        """
        if self._has_pipe and self.state == "running":
            # If the member has just exited, fall through to the client, which raises
            # `ClientError`.
            with suppress(NotRunningError):
                return super().capture(label)
        # Imported here because it loads grpcio.
        from miniet.probe.capture import read_capture

        credentials = self.client().credentials
        return read_capture(
            self._own_url, credentials=credentials, pid=self.pid, label=label
        )

    @contextmanager
    def no_space(self) -> Iterator[None]:
        """Raise the NOSPACE alarm, until the block ends or this member stops."""
        with ExitStack() as block:
            block.enter_context(super().no_space())
            self._alarms.append(block)
            block.callback(self._alarms.remove, block)
            yield

    def has_crashed(self, wait_s: float) -> bool:
        """Return whether the process exits by itself within `wait_s`."""
        return self._process is not None and self._process.wait(wait_s)

    def last_words(self) -> str:
        """Return `exit_line` without its stack trace, shortened for a message."""
        return self.exit_line().partition(',"stacktrace":')[0][:_REASON_CHARACTERS_MAX]

    def exit_line(self) -> str:
        """Return the first fatal error in the member's log, or else the last line."""
        lines = self._log_lines()
        return next(filter(_EXIT_REASON.search, lines), lines[-1])

    def _log_lines(self) -> list[str]:
        lines = self.log_path.read_text(errors="replace").splitlines()
        return [line.strip() for line in lines if line.strip()] or ["no output"]

    @contextmanager
    def _deferring_expiry(self, leases: set[int], keys: set[bytes]) -> Iterator[None]:
        """Defer lease expiry on every member, because any of them may be the leader."""
        with ExitStack() as blocks:
            for each in self._members() or [self]:
                if each.is_running and not each.is_paused:
                    blocks.enter_context(Controls._deferring_expiry(each, leases, keys))
            yield

    def _compaction_config(self) -> "Config":
        """Return a `Config` with only the member's compaction batch limit and pause."""
        from miniet.server.settings.command_line import read_config

        pattern = r"(compaction-(?:batch-limit|sleep-interval))[= ](\S+)"
        variables = [
            f"{name.lower().replace('_', '-')}={value}"
            for name, value in self._environment.items()
        ]
        text = " ".join([*variables, *map(str, self._command)])
        with suppress(MinietError):  # etcd accepts some values that miniet rejects
            return read_config([*dict(re.findall(pattern, text)).items()], {})[0]
        return read_config([], {})[0]

    def _link(self) -> Link:
        restore_unloaded()
        if (run := self._run) is None:  # read once: another thread may stop the member
            raise NotRunningError(f"{self.name} is stopped; call start() first")
        return run

    def _client_url(self) -> str:
        return self._url

    def _advance(self, seconds: float) -> None:
        """Move the clock, even if the member is paused or stopped."""
        if self.is_running:
            self._link().call_or_queue("advance_member", seconds)
        self._advanced_s += seconds

    def _restore(self) -> None:
        """Undo a pause, faults and clock changes."""
        self.resume()
        self._advanced_s = 0.0
        self._end_recordings()
        if self.is_running:
            self._link().call("restore_member")
        if self._faults is not None:
            self._faults.clear()
        self._clients.disconnect()

    def _end(self, number: signal.Signals) -> None:
        # Disarm the alarms that `no_space` raised through this member. Every member
        # stores an alarm, so it would stay active after this member stops.
        while self._alarms and self.state == "running":
            with suppress(MinietError):  # without a quorum, the alarm stays
                self._alarms[-1].close()
        if self._process is not None:
            run = self._run  # None if Ctrl-C has interrupted the startup
            if run and self._recordings and number == signal.SIGTERM:
                run.probe(STOP_S_MAX, "close_client_port")
            if run:
                run.update_values()
            self._clients.disconnect(is_outage=True)
            self._process.end(number)
            # Update the recordings again, to mark the calls that were still open as
            # ended.
            if run:
                run.update_values()
            self._process = self._run = None
            if self._faults is not None:
                self._faults.clear()

    def _send(self, number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send_signal(number)
