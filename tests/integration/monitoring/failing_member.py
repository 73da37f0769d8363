"""A real etcd of three members, of which one fails while monitors watch."""

import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager, suppress

from benchmarks.workloads.http2 import DEFAULT_WINDOW, Connection
from miniet.client import ClientError, EtcdClient
from miniet.common.units import MIB
from miniet.pb import rpc_pb2
from tests.support.binaries import find_binary
from tests.support.cgroup import new_cgroup
from tests.support.prometheus import prometheus
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

VICTIM, SURVIVOR = "victim", "one"
LIMIT = 700 * MIB
_SCRAPES_S = 8
"""The monitors are other processes, so real time must pass for their samples."""


class WatchedCluster:
    """`members` by name, a recording of two of them, and Prometheus' `url`."""

    def __init__(self, stack, folder, release, *, has_limit):
        binary, self.folder = find_binary("etcd", release), folder
        self.members = {
            name: RealEtcd(folder / name, binary=binary)
            for name in (SURVIVOR, "two", VICTIM)
        }
        if has_limit:
            self._cgroup = stack.enter_context(new_cgroup())
            self._cgroup.set_limit(LIMIT)
            wrapped = self._cgroup.wrap(binary, folder / "etcd.sh")
            self.members[VICTIM] = RealEtcd(folder / VICTIM, binary=wrapped)
        self.victim = self.members[VICTIM]
        peers = ",".join(f"{n}={each.peer_url}" for n, each in self.members.items())
        for name, etcd in self.members.items():
            etcd.flags = f"--name={name}", f"--initial-cluster={peers}"
            stack.callback(etcd.kill)
            etcd.spawn()
        for etcd in self.members.values():
            etcd.wait_healthy()
        for name in (SURVIVOR, VICTIM):
            self._record(stack, name)
        targets = [each.client_url.split("//")[1] for each in self.members.values()]
        self.url = stack.enter_context(prometheus(folder, targets=targets))
        time.sleep(_SCRAPES_S)

    def _record(self, stack, name):
        file = self.folder / f"{name}.rec"
        command = ["record", self.members[name].client_url, "--interval=1", "-o", file]
        recorder = subprocess.Popen([sys.executable, "-m", "miniet", *command])
        stack.enter_context(recorder)
        stack.callback(recorder.kill)
        wait_until(lambda: file.exists() and file.stat().st_size, "a sample", 120)

    def write(self):
        """Raise every member's memory to its highest level, and let it rest there."""
        with EtcdClient(self.members[SURVIVOR].client_url, timeout_s=60) as client:
            pairs = ((b"/k/%d" % (n % 200), os.urandom(100_000)) for n in range(800))
            client.put_all(pairs, in_flight=4)
        # The doctor needs seven level samples, and a busy machine takes them slowly.
        time.sleep(2 * _SCRAPES_S)

    def rest(self):
        time.sleep(_SCRAPES_S)

    # ---- what can happen to the victim

    def stop(self):
        self.victim.stop()

    def kill(self):
        self.victim.kill()

    def freeze(self):
        os.kill(self.victim.pid, signal.SIGSTOP)

    def exhaust(self):
        """List all keys without reading the responses, until the kernel kills it.

        Lists that finish would let memory level off below the limit, and a restart
        after such a plateau looks planned.
        """
        endpoint = self.victim.client_url.removeprefix("http://")
        request = rpc_pb2.RangeRequest(key=b"/", range_end=b"0", serializable=True)
        client = Connection(endpoint, window=DEFAULT_WINDOW)
        with closing(client), suppress(ConnectionError):
            for _ in range(100):
                client.open("KV/Range", request.SerializeToString(), is_last=True)
                client.drain()
                time.sleep(0.4)
        wait_until(self._cgroup.is_oom_killed, "the OOM kill", 60)
        self.victim.kill()

    def start(self):
        self.victim.spawn()
        self.victim.wait_healthy()

    def replace(self):
        """Remove it, and add an empty member with the same name and URLs."""
        with EtcdClient(self.members[SURVIVOR].client_url) as client:
            [old] = (each.ID for each in client.members() if each.name == VICTIM)
            _change(client, "MemberRemove", ID=old)
            self.victim.kill()
            shutil.rmtree(self.victim.data_dir)
            _change(client, "MemberAdd", peerURLs=[self.victim.peer_url])
        self.victim.flags = *self.victim.flags, "--initial-cluster-state=existing"
        self.start()


def _change(client, method, **fields):
    """Retry, because etcd rejects a change for some seconds after an election."""
    request = getattr(rpc_pb2, f"{method}Request")(**fields)

    def is_accepted():
        with suppress(ClientError):
            response = getattr(rpc_pb2, f"{method}Response")
            return client.call(f"Cluster/{method}", request, response)

    wait_until(is_accepted, method, 60)


@contextmanager
def watched_cluster(folder, release, *, has_limit=False):
    with ExitStack() as stack:
        yield WatchedCluster(stack, folder, release, has_limit=has_limit)
