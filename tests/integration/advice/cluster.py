"""`Cluster`: three real etcds, of which one asks the doctor."""

import re
import shutil
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Self

from miniet.client import EtcdClient
from miniet.embedded.cluster.ports import free_ports
from miniet.embedded.proxy.gate import UNNAMED, PeerGate
from miniet.pb import rpc_pb2
from tests.integration.advice.patient import Patient, quick_flags, wait_answering
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

NAMES = ("one", "two", "three")


class Cluster(Patient):
    """Members `one`, `two` and `three`; the first is the one that is asked."""

    def __init__(self, kind: str, directory: Path, *flags: str) -> None:
        super().__init__(kind, directory, *flags)
        binary = find_binary("etcd", kind)
        self.members = {
            name: RealEtcd(directory / name, binary=binary) for name in NAMES
        }
        self._gates = {
            name: PeerGate(port, int(etcd.peer_url.rpartition(":")[2]))
            for port, (name, etcd) in zip(
                free_ports(len(NAMES)), self.members.items(), strict=True
            )
        }
        peers = ",".join(f"{name}={gate.url}" for name, gate in self._gates.items())
        for name, etcd in self.members.items():
            etcd.flags = (
                f"--name={name}",
                f"--initial-cluster={peers}",
                f"--initial-advertise-peer-urls={self._gates[name].url}",
                *quick_flags(kind),
                # Else members may only change once all were connected for 5 seconds.
                "--strict-reconfig-check=false",
                *flags,
            )
        self._server = self.members["one"]
        self._printed = ""

    def __enter__(self) -> Self:
        for etcd in self.members.values():
            etcd.spawn()
        for etcd in self.members.values():
            etcd.wait_healthy()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        with ExitStack() as stack:
            for etcd in self.members.values():
                stack.callback(etcd.kill)
            for gate in self._gates.values():
                stack.callback(gate.close)

    @property
    def etcds(self) -> Sequence[RealEtcd]:
        """All members."""
        return list(self.members.values())

    def cut_off(self, name: str) -> None:
        """Let a member and the others hear nothing of each other."""
        urls = {gate.url for gate in self._gates.values()}
        for other, gate in self._gates.items():
            gate.shut_out(
                {UNNAMED, *urls} if other == name else {self._gates[name].url}
            )

    def peer_url(self, name: str) -> str:
        """Return the peer URL that a member advertises."""
        return self._gates[name].url

    def member_id(self, name: str) -> int:
        """Return the id of a member."""
        with self.client() as client:
            answer = client.call(
                "Cluster/MemberList",
                rpc_pb2.MemberListRequest(),
                rpc_pb2.MemberListResponse,
            )
        return next(member.ID for member in answer.members if member.name == name)

    def raise_alarm(self, kind: str, member_id: int) -> None:
        """Raise an alarm through each member, so that each has applied it."""
        request = rpc_pb2.AlarmRequest(
            action="ACTIVATE", alarm=kind, memberID=member_id
        )
        for etcd in self.members.values():
            with EtcdClient(etcd.client_url) as client:
                client.call("Maintenance/Alarm", request, rpc_pb2.AlarmResponse)

    def follow(self, step: Mapping[str, str]) -> None:
        """Do what a step says; of what is done by hand, starting and stopping."""
        if step["how"] != "by-hand":
            if "have a leader" in step["precondition"]:
                wait_until(self._has_running_leader, "a leader is elected", 20.0)
            self._printed = self.run(step["text"])
            return
        if step["text"].startswith("Check the disk"):  # and the cable was out
            for gate in self._gates.values():
                gate.shut_out(())
            return
        verb, name, rest = re.findall(r"(\w+) (\w+)(.*)", step["text"])[0]
        etcd = self.members[name]
        if verb == "Stop":
            etcd.stop()
            shutil.rmtree(etcd.data_dir)
        elif verb == "Start":
            if "member add` printed" in rest:
                etcd.flags = (*etcd.flags, *_flags_of(self._printed))
            etcd.spawn()
            wait_answering(etcd)

    def _has_running_leader(self) -> bool:
        statuses = []
        for etcd in self.members.values():
            if etcd.is_running:
                with EtcdClient(etcd.client_url) as client:
                    statuses.append(client.status())
        running = {status.header.member_id for status in statuses}
        return all(status.leader in running for status in statuses)


def _flags_of(printed: str) -> Sequence[str]:
    """Read what `etcdctl member add` prints, as `ETCD_NAME="two"`."""
    found = re.findall(r'^ETCD_(\w+)="(.*)"$', printed, re.MULTILINE)
    return [f"--{name.lower().replace('_', '-')}={value}" for name, value in found]
