"""`Patient`: a server that is diagnosed, and treated as the doctor says."""

import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import miniet
from miniet.client import ClientError, EtcdClient
from miniet.diagnosis.evidence import collect
from miniet.memory.capture import Capture
from miniet.probe.capture import read_capture
from tests.support.binaries import find_binary
from tests.support.nursery import ForkedServed
from tests.support.real_etcd import RealEtcd
from tests.support.served import Served, wait_until

MINIET = "miniet"
SERVERS = (MINIET, "3.4", "3.5", "3.6")
"""What can be a patient: miniet, or a real etcd of a release."""
STEP_SECONDS_MAX = 60


def quick_flags(release: str) -> Sequence[str]:
    """Return the flags for a profile and, from 3.4 on, for writes without fsync."""
    return ["--enable-pprof", *["--unsafe-no-fsync"] * (release != "3.3")]


class Patient:
    """One member with its data, on a port of its own.

    `with Patient("3.6", tmp_path, "--snapshot-count=50") as patient: ...`
    """

    def __init__(self, kind: str, directory: Path, *flags: str) -> None:
        self.kind = kind
        self._directory = directory
        self._server: Served | RealEtcd
        if kind == MINIET:
            self._server = ForkedServed(directory / "data", "--unsafe-no-fsync", *flags)
        else:
            flags = (*quick_flags(kind), *flags)
            binary = find_binary("etcd", kind)
            self._server = RealEtcd(directory / "data", *flags, binary=binary)
            # What is at stake may come from the heap profile, which is a sample. With
            # Go's own rate it is off by half at times, so close to all is sampled.
            self._server.environment["GODEBUG"] = "memprofilerate=4096"

    def __enter__(self) -> Self:
        self._server.__enter__()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._server.kill()

    @property
    def endpoint(self) -> str:
        """Host and port."""
        return self._server.endpoint

    @property
    def etcds(self) -> Sequence[RealEtcd]:
        """All members, which must be real etcds."""
        assert isinstance(self._server, RealEtcd)
        return [self._server]

    def client(self) -> EtcdClient:
        """Connect."""
        return EtcdClient(self.endpoint)

    def capture(self) -> Capture:
        """Read what it holds; a real etcd collects its garbage first."""
        pid = None if self.kind == MINIET else self._server.pid
        return read_capture(self.endpoint, pid=pid, collect=True)

    def diagnose(self) -> Mapping[str, Any]:
        """Return what the doctor finds, by kind."""
        return self._diagnose(self.endpoint)

    def revive(self) -> None:
        """Start it, if it has ended and nothing that was advised has started it."""

    def _diagnose(self, target: str) -> Mapping[str, Any]:
        # One scrape: a rate between two would depend on the test's pace.
        document = miniet.diagnose(collect(target, interval_s=0)).to_json()
        return {finding["kind"]: finding for finding in document["findings"]}

    def wait_writable(self) -> None:
        """Wait until a write is accepted, as clients do while members elect."""

        def is_writable() -> bool:
            try:
                self.write()
            except ClientError:
                return False
            return True

        wait_until(is_writable, "it accepts a write", 30.0)

    def write(self) -> None:
        """Write, which must be accepted; the commit after it changes sizes."""
        with self.client() as client:
            client.put(b"afterwards", b"written")

    def contents(self) -> Mapping[bytes, bytes]:
        """Return all keys and values."""
        with self.client() as client:
            return {pair.key: pair.value for pair in client.range(b"\0", b"\0").kvs}

    def run(self, command: str) -> str:
        """Paste a command into a shell, and return what it prints."""
        environment = {**os.environ, "ETCDCTL_API": "3", "PATH": self._path()}
        environment["EXAMINED_ENDPOINT"] = self.endpoint
        done = subprocess.run(
            ["bash", "-c", f"set -eo pipefail\n{command}"],
            env=environment,
            cwd=self._directory,
            capture_output=True,
            text=True,
            check=False,
            timeout=STEP_SECONDS_MAX,
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def restart(self, words: Sequence[str] = ()) -> None:
        """Start it anew, with further flags and variables."""
        server = self._server
        if server.is_running:
            server.stop()
        flags = [word for word in words if word.startswith("--")]
        server.flags = (*server.flags, *flags)
        variables = (word.partition("=") for word in words if word not in flags)
        server.environment |= {name: value for name, _, value in variables}
        if isinstance(server, RealEtcd):
            server.spawn()
            wait_answering(server)
        else:
            server.start()

    def follow(self, step: Mapping[str, str]) -> None:
        """Do what a step of a finding says; clients do what is done by hand."""
        if step["how"] == "start-with":
            self.restart(shlex.split(step["text"]))
        elif step["how"] != "by-hand":
            self.run(step["text"])

    def _path(self) -> str:
        """Return a PATH on which `etcdctl`, `etcd` and `miniet` are found."""
        tools = [
            find_binary("etcdctl", "3.4"),
            find_binary("etcd", "3.4"),
            find_binary("etcdutl", "3.6"),
        ]
        # `miniet` is installed beside the Python that runs this.
        folders = [str(Path(tool).parent) for tool in (*tools, sys.executable) if tool]
        return os.pathsep.join([*folders, os.environ["PATH"]])


def wait_answering(etcd: RealEtcd) -> None:
    """Wait for a member that has been started; with an alarm it is never healthy."""

    def has_leader() -> bool:
        try:
            with EtcdClient(etcd.client_url) as client:
                return client.status().leader != 0
        except ClientError:
            return False

    wait_until(has_leader, "it answers and has a leader", 20.0)
