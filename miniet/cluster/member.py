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
    from miniet.memory.capture import Capture

START_S_MAX = 60.0
"""Longest start. A restart reads the log back: some seconds for 1 GiB."""
STOP_S_MAX = 30.0
_POLL_S = 0.02
_REASON_CHARACTERS_MAX = 300
_COMPLAINT = re.compile(r"error|not defined|refused|in use|invalid", re.IGNORECASE)


class Member:
    """One member of a `Cluster`, which makes it; a stop keeps its ports and its data.

    name: `infra1`, as in etcd's own example of a cluster.
    endpoint: `host:port` for clients.
    data_dir: directory of its data.
    log_path: file with everything that it has printed.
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
            process_group: group of the process. It is not that of this process, because
                Ctrl-C in the terminal is for this process alone, which stops all.
            can_serve: says whether a majority of the members can hear this one.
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
        self._is_paused = False

    def __repr__(self) -> str:
        return f"<Member {self.name} {self.endpoint} {self.state}>"

    @property
    def pid(self) -> int | None:
        """Process id; None if the process does not run."""
        return self._process.pid if self._process and self.is_running else None

    @property
    def is_running(self) -> bool:
        """Whether the process exists, be it paused or not."""
        return self._process is not None and self._process.poll() is None

    @property
    def is_paused(self) -> bool:
        """Whether the process exists and is paused."""
        return self._is_paused and self.is_running

    @property
    def state(self) -> str:
        """`running`, `paused`, `stopped`, or how the process has ended by itself."""
        if self._process is None:
            return "stopped"
        code = self._process.poll()
        if code is None:
            return "paused" if self._is_paused else "running"
        if code < 0:
            return f"ended by {signal.Signals(-code).name}: {self.last_words()}"
        return f"ended with exit code {code}: {self.last_words()}"

    def start(self) -> None:
        """Start the process on its data, and wait until it serves clients.

        Without a majority no member serves clients. Then return at once.

        Raises:
            StartError: the member runs already, ends, or does not answer in time.
        """
        self.spawn()
        if self._can_serve(self):
            self.wait_serving()

    def spawn(self) -> None:
        """Start the process, and wait for nothing.

        Raises:
            StartError: the member runs already, or there is no such program.
        """
        if self.is_running:
            raise StartError(f"{self.name} is running already")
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
        """Wait until the member answers clients; stop it if it does not.

        Raises:
            StartError: it has ended, or does not answer in time.
        """
        deadline = time.monotonic() + START_S_MAX
        while not is_serving(self.endpoint):
            if not self.is_running:
                raise StartError(f"{self.name} has ended: {self.last_words()}")
            if time.monotonic() > deadline:
                self.kill()
                raise StartError(f"{self.name} does not answer: {self.last_words()}")
            time.sleep(_POLL_S)

    def stop(self) -> None:
        """End the process in good order (SIGTERM); do nothing if it does not run."""
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        """End the process as a crash does (SIGKILL); do nothing if it does not run."""
        self._end(signal.SIGKILL)

    def pause(self) -> None:
        """Halt the process (SIGSTOP): connections stay open, and nobody answers."""
        self._send(signal.SIGSTOP)
        self._is_paused = True

    def resume(self) -> None:
        """Let a paused process go on."""
        self._send(signal.SIGCONT)
        self._is_paused = False

    def capture(self, label: str = "") -> "Capture":
        """Read the member's counts and the memory of its process.

        Args:
            label: what was done before the capture; kept with the figures.
        Raises:
            ClientError: the member does not answer.
        """
        # Imported here because it brings grpcio along.
        from miniet.evidence import read_capture

        return read_capture(self.endpoint, pid=self.pid, label=label)

    def has_crashed(self, wait_s: float) -> bool:
        """Say whether the process has ended by itself, or does so within `wait_s`."""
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
        said = [line.strip() for line in lines if line.strip()] or ["it said nothing"]
        # etcd writes its whole usage below "flag provided but not defined".
        complaints = (line for line in said if _COMPLAINT.search(line))
        return next(complaints, said[-1])[:_REASON_CHARACTERS_MAX]

    def _end(self, number: signal.Signals) -> None:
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
