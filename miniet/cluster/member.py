"""`Member`: one server as a child process, miniet or a real etcd."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from miniet.cluster.status import is_serving
from miniet.server.errors import StartError

if TYPE_CHECKING:
    from miniet.client import EtcdClient
    from miniet.memory.capture import Capture

START_S_MAX = 60.0
"""Startup timeout. A restart replays the WAL, which takes seconds per GiB."""
STOP_S_MAX = 30.0
_POLL_S = 0.02
_REASON_CHARACTERS_MAX = 300
_COMPLAINT = re.compile(r"error|not defined|refused|in use|invalid", re.IGNORECASE)


class Member:
    """One member of a `Cluster`. It keeps its ports and data across restarts.

    name: `infra1`, as in etcd's own example of a cluster.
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
    ) -> None:
        """Prepare a member.

        Args:
            command: program and flags, except `--data-dir`.
            directory: existing directory for the data and the log file.
            environment: variables to set for the process.
            process_group: a process group other than the caller's, so that Ctrl-C
                reaches only the caller, which then stops all members.
            can_serve: returns whether this member is part of a quorum.
        """
        self.name = name
        self.endpoint = endpoint
        self.data_dir = directory / name
        self.log_path = directory / f"{name}.log"
        self._command = [*command, f"--data-dir={self.data_dir}"]
        self._environment = environment
        self._process_group = process_group
        self._can_serve = can_serve
        self._process: subprocess.Popen[bytes] | None = None
        self._client: EtcdClient | None = None
        self._is_paused = False

    def __repr__(self) -> str:
        return f"<Member {self.name} {self.endpoint} {self.state}>"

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
        return self._process is not None and self._process.poll() is None

    @property
    def is_paused(self) -> bool:
        """Whether the process exists and is paused."""
        return self._is_paused and self.is_running

    @property
    def state(self) -> str:
        """`running`, `paused`, `stopped`, or why the process exited."""
        if self._process is None:
            return "stopped"
        code = self._process.poll()
        if code is None:
            return "paused" if self._is_paused else "running"
        if code < 0:
            return f"ended by {signal.Signals(-code).name}: {self.last_words()}"
        return f"ended with exit code {code}: {self.last_words()}"

    def client(self) -> "EtcdClient":
        """Return this member's client; it is closed when the member stops."""
        from miniet.client.etcd import SharedClient

        if self._client is None:
            self._client = SharedClient(self.endpoint)
        return self._client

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
        if self.is_running:
            raise StartError(f"{self.name} is already running")
        # ETCD_ variables of the user are meant for another server.
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("ETCD_", "ETCDCTL_"))
        }
        with open(self.log_path, "wb") as log:
            try:
                self._process = subprocess.Popen(
                    self._command,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=inherited | dict(self._environment),
                    process_group=self._process_group,
                )
            except OSError as error:
                raise StartError(str(error)) from error
        self._is_paused = False

    def wait_serving(self) -> None:
        """Wait until the member serves clients; kill it after a timeout.

        Raises:
            StartError: the member exited or timed out.
        """
        deadline = time.monotonic() + START_S_MAX
        while not is_serving(self.endpoint):
            if not self.is_running:
                raise StartError(f"{self.name} exited: {self.last_words()}")
            if time.monotonic() > deadline:
                self.kill()
                raise StartError(f"{self.name} is not serving: {self.last_words()}")
            time.sleep(_POLL_S)
        self._close_client()

    def stop(self) -> None:
        """Shut the member down gracefully (SIGTERM), if it is running."""
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        """Crash the member (SIGKILL), if it is running."""
        self._end(signal.SIGKILL)

    def pause(self) -> None:
        """Freeze the member (SIGSTOP): connections stay open but get no response."""
        self._send(signal.SIGSTOP)
        self._is_paused = True

    def resume(self) -> None:
        """Resume a paused member."""
        self._send(signal.SIGCONT)
        self._is_paused = False

    def capture(self, label: str = "") -> "Capture":
        """Read the member's counts and the memory of its process.

        Args:
            label: a description that is stored in the capture.
        Raises:
            ClientError: the member does not respond.
        """
        # Imported here because it brings grpcio along.
        from miniet.evidence import read_capture

        return read_capture(self.endpoint, pid=self.pid, label=label)

    def has_crashed(self, wait_s: float) -> bool:
        """Return whether the process exits by itself within `wait_s`."""
        if self._process is None:
            return False
        try:
            self._process.wait(wait_s)
        except subprocess.TimeoutExpired:
            return False
        return True

    def last_words(self) -> str:
        """Return the first error in the member's log, or else the last line."""
        lines = self.log_path.read_text(errors="replace").splitlines()
        said = [line.strip() for line in lines if line.strip()] or ["no output"]
        # etcd writes its whole usage below "flag provided but not defined".
        complaints = (line for line in said if _COMPLAINT.search(line))
        return next(complaints, said[-1])[:_REASON_CHARACTERS_MAX]

    def _close_client(self) -> None:
        if self._client is not None:
            self._client.close()

    def _end(self, number: signal.Signals) -> None:
        self._close_client()
        process = self._process
        if process is None:
            return
        self._send(number)
        self._send(signal.SIGCONT)  # a paused process does not see SIGTERM
        try:
            process.wait(STOP_S_MAX)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        self._process = None

    def _send(self, number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send_signal(number)  # does nothing if the process has ended
