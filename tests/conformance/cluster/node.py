"""`Node`: one member of a cluster as a process, a miniet or a real etcd."""

import os
import signal
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from miniet.embedded.cluster.ports import free_ports
from tests.support.api_client import ApiClient, CallRefused
from tests.support.binaries import find_binary
from tests.support.nursery import ForkedServed
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

MINIET, ETCD = "miniet", "etcd"

ANSWER_SECONDS_MAX = 60.0
"""Longest time until a member answers: an election, on a machine that is busy."""

CATCHUP_ENTRIES = 30
"""What a leader keeps for members that are behind; in etcd 3.4, 5,000."""

_PAUSE_S = 0.05
_SNAPSHOT_3_4 = "finished applying incoming snapshot"


@dataclass(frozen=True, slots=True)
class Kind:
    """Which program a member is, and the release that it is or answers as."""

    program: str
    release: str
    """Empty for a miniet without `--emulate`."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read `miniet-3.5` or `etcd-3.6`.

        Raises:
            ValueError
        """
        program, _, release = text.partition("-")
        if program not in (MINIET, ETCD) or release not in ("3.4", "3.5", "3.6", "3.7"):
            raise ValueError(f"{text} is none of miniet-3.4 .. 3.7, etcd-3.4 .. 3.7")
        return cls(program, release)

    @property
    def is_here(self) -> bool:
        """Whether this machine has the program."""
        return self.program == MINIET or find_binary(ETCD, self.release) is not None

    def __str__(self) -> str:
        return f"{self.program}-{self.release}"


class Node:
    """A member that is started, killed and started again on its data and ports.

    member_id: 0 until it has answered once.
    """

    def __init__(self, name: str, kind: Kind, directory: Path) -> None:
        self.name = name
        self.kind = kind
        self.member_id = 0
        self.server: ForkedServed | RealEtcd
        if kind.program == MINIET:
            (peer_port,) = free_ports(1)
            self.peer_url = f"http://127.0.0.1:{peer_port}"
            self.server = ForkedServed(directory / name)
            self.endpoint = self.server.endpoint
        else:
            binary = find_binary(ETCD, kind.release)
            self.server = RealEtcd(directory / name, binary=binary)
            self.server.environment = {"ETCD_VERIFY": "all"}
            self.peer_url = self.server.peer_url
            self.endpoint = self.server.client_url.removeprefix("http://")

    def __str__(self) -> str:
        return f"{self.name} ({self.kind})"

    def configure(self, peers: Sequence[Node], state: str, *flags: str) -> None:
        """Set the flags of the next start.

        Args:
            peers: all members, this one too.
            state: of the initial cluster, `new` or `existing`.
        """
        named = ",".join(f"{peer.name}={peer.peer_url}" for peer in peers)
        flags = (
            f"--name={self.name}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster={named}",
            f"--initial-cluster-state={state}",
            *flags,
        )
        if self.kind.program == MINIET and self.kind.release:
            flags = (f"--emulate={self.kind.release}", *flags)
        if self.kind.release != "3.4":  # which does not have it
            flags = (*flags, "--unsafe-no-fsync")
        if self.kind != Kind(ETCD, "3.4"):
            # So few that a member which was away is sent the database.
            early = "experimental-" if self.kind == Kind(ETCD, "3.5") else ""
            flags = (*flags, f"--{early}snapshot-catchup-entries={CATCHUP_ENTRIES}")
        self.server.flags = flags

    def wait_answering(self) -> None:
        """Wait until it answers a linearizable read, and so has a leader.

        Raises:
            AssertionError: it has ended, or does not answer in time.
        """
        deadline = time.monotonic() + ANSWER_SECONDS_MAX
        while True:
            try:
                with ApiClient(self.endpoint) as client:
                    answer = client.range(b"any", count_only=True)
            except CallRefused as error:
                assert not self.has_ended, f"{self} has ended:\n{self.log_end}"
                said = f"{self} does not answer: {error}\n{self.log_end}"
                assert time.monotonic() < deadline, said
                time.sleep(_PAUSE_S)
            else:
                self.member_id = answer.header.member_id
                return

    def pause(self) -> None:
        """Let the process do nothing until `resume`."""
        self.server.signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Let the process go on."""
        os.kill(self.server.pid, signal.SIGCONT)

    @property
    def has_ended(self) -> bool:
        """Whether the process has ended by itself."""
        return self.server.has_ended()

    def wait_end(self) -> None:
        """Wait until the process ends by itself."""
        wait_until(lambda: self.has_ended, f"{self} has ended", ANSWER_SECONDS_MAX)
        self.server.kill()

    @property
    def snapshot_count(self) -> int:
        """How many databases it has got from leaders."""
        return self.log.count("applied snapshot") + self.log.count(_SNAPSHOT_3_4)

    @property
    def log(self) -> str:
        """What all its runs have said."""
        return self.server.log_path.read_text(errors="replace")

    @property
    def log_end(self) -> str:
        """The last lines of its log."""
        return self.log[-1500:]
