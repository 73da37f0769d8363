"""Runs real etcds under a container's memory limit; see README.md beside this file.

    sudo python benchmarks/limits.py [--shares 1.0,0.7] [--search] ETCD...

For each etcd binary and each load, the script fills a data directory and gets the
advised limit from `memory_limit`. It then runs etcd in a cgroup with a fraction of that
limit, through these stages: startup, more puts, defragmentation, listing all keys, more
puts and a restart. etcd survives if it is not OOM-killed and responds throughout.
"""

import argparse
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

from miniet.client import ClientError, EtcdClient
from miniet.client.etcd import TIMEOUT_S
from miniet.embedded.cluster.cluster import Cluster
from miniet.memory.counts import Counts
from miniet.memory.predict import MemoryLimit, Workload, memory_limit, profile_of
from miniet.server.errors import StartError

MIB = 1 << 20
GROUPS = Path("/sys/fs/cgroup")
FLAGS = ("--quota-backend-bytes=6442450944", "--log-level=error", "--logger=zap")
LISTING_CLIENTS = 2
LOADS = {
    "large values, one key": Workload(puts=300, value_size=MIB),
    "small keys": Workload(
        puts=400_000, keys=400_000, key_size=64, value_size=64, puts_per_txn=100
    ),
    "values of 16 KiB": Workload(puts=12_000, keys=6_000, value_size=16 * 1024),
    "values of 1 KiB": Workload(puts=100_000, keys=100_000, value_size=1024),
}
MORE_SHARE = 0.1
"""The fraction of a load's puts that each write stage repeats under the limit."""
SEARCH_STEPS = 5

_LAUNCHER = """#!/bin/sh
echo $$ > {group}/cgroup.procs
export GOMEMLIMIT=$(cat {folder}/go-limit)
exec "$@"
"""


class Group:
    """A memory cgroup, v1 or v2."""

    def __init__(self) -> None:
        is_old = (GROUPS / "memory").is_dir()
        self.path = (GROUPS / "memory" if is_old else GROUPS) / f"miniet-{os.getpid()}"
        self._limit = "memory.limit_in_bytes" if is_old else "memory.max"
        self._events = "memory.oom_control" if is_old else "memory.events"

    def __enter__(self) -> Group:
        self.path.mkdir()
        return self

    def __exit__(self, *error: object) -> None:
        self.path.rmdir()

    @property
    def kill_count(self) -> int:
        """The number of processes that were OOM-killed in this cgroup."""
        events = (self.path / self._events).read_text()
        return int(events.partition("oom_kill ")[2].split()[0])

    def limit(self, size: int | None) -> None:
        """Set the memory limit in bytes, or remove it if `size` is None."""
        none = "-1" if self._limit.endswith("bytes") else "max"
        (self.path / self._limit).write_text(none if size is None else str(size))


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of running etcd through the stages under one memory limit."""

    share: float
    """The limit as a fraction of the advised limit."""
    limit_bytes: int
    ended_in: str
    """The stage in which etcd exited or hung for a minute; empty if it survived."""
    is_killed: bool
    """Whether etcd was OOM-killed. Any other failure is reported as too slow."""
    seconds: float


class Subject:
    """One etcd binary with one load. Its data is restored before every trial."""

    def __init__(self, binary: str, load: Workload, group: Group, folder: Path) -> None:
        self._load = load
        self._group = group
        self._folder = folder
        self._kept = folder / "kept"
        launcher = folder / "launch"
        launcher.write_text(_LAUNCHER.format(group=group.path, folder=folder))
        launcher.chmod(0o755)
        self._go_limit(None)
        group.limit(None)
        self._cluster = Cluster(
            1,
            folder,
            flags=FLAGS,
            command=(str(launcher), binary),
            has_gates=False,
        )
        self.version, self._go = _versions(binary)
        self.counts = self._fill()

    def advise(self) -> MemoryLimit:
        """Return the memory limit that the model advises for this load."""
        profile = profile_of(self.version, go=self._go)
        return memory_limit(self.counts, profile, listing_clients=LISTING_CLIENTS)

    def live(self, advice: MemoryLimit, share: float) -> Trial:
        """Run all stages with the memory limit set to `share` times the advised one."""
        self._put_back()
        limit = round(share * advice.limit_bytes)
        go = advice.go_limit_bytes
        self._go_limit(None if go is None else round(share * go))
        self._group.limit(limit)
        began, stage = time.monotonic(), "start"
        kill_count = self._group.kill_count
        try:
            with self._cluster, self._client(timeout_s=60) as client:
                for reached in self._stages(client):
                    stage = reached
                stage = "second start"
                self._cluster.restart()
                stage = ""
        except StartError, ClientError:
            pass
        self._group.limit(None)
        is_killed = self._group.kill_count > kill_count
        return Trial(share, limit, stage, is_killed, time.monotonic() - began)

    def _stages(self, client: EtcdClient) -> Iterator[str]:
        yield "load"
        _put(client, self._load, MORE_SHARE)
        yield "defragmentation"
        client.defragment()
        yield "listing"
        clients = [self._client() for _ in range(LISTING_CLIENTS)]
        futures = [each.begin_range(b"\0", b"\0") for each in clients]
        for each, future in zip(clients, futures, strict=True):
            each.result(future)
            each.close()
        yield "load after it"
        _put(client, self._load, MORE_SHARE)

    def _fill(self) -> Counts:
        with self._cluster, self._client() as client:
            _put(client, self._load, 1)
            status = client.status()
        shutil.move(self._cluster.members[0].data_dir, self._kept)
        stages = list(self._load.stages(profile_of(self.version, go=self._go)))
        return replace(
            stages[-1].counts,
            backend_size_bytes=status.dbSize,
            backend_in_use_bytes=status.dbSizeInUse,
        )

    def _put_back(self) -> None:
        """Restore the data directory, and drop its files from the page cache.

        The pages are then charged to etcd's cgroup when etcd reads them.
        """
        data = self._cluster.members[0].data_dir
        shutil.rmtree(data, ignore_errors=True)
        shutil.copytree(self._kept, data)
        for file in data.rglob("*"):
            if file.is_file():
                descriptor = os.open(file, os.O_RDONLY)
                os.fsync(descriptor)
                os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
                os.close(descriptor)

    def _client(self, timeout_s: float = TIMEOUT_S) -> EtcdClient:
        return EtcdClient(self._cluster.endpoints[0], timeout_s=timeout_s)

    def _go_limit(self, size: int | None) -> None:
        (self._folder / "go-limit").write_text("off" if size is None else str(size))


def _put(client: EtcdClient, load: Workload, share: float) -> None:
    """Send the fraction `share` of the load's puts, cycling through its keys."""
    value = os.urandom(load.value_size)
    names = (
        f"{number % load.keys:0{load.key_size}}".encode()
        for number in range(round(share * load.puts))
    )
    if load.puts_per_txn == 1:
        client.put_all(((name, value) for name in names), in_flight=16)
        return
    while batch := list(islice(names, load.puts_per_txn)):
        client.put_together((name, value) for name in batch)


def _versions(binary: str) -> tuple[str, str]:
    """Return the etcd version and the Go version of a binary."""
    said = subprocess.run([binary, "--version"], capture_output=True, text=True)
    found = dict(line.split(": ", 1) for line in said.stdout.splitlines())
    return found["etcd Version"], found["Go Version"]


def _search(subject: Subject, advice: MemoryLimit) -> Iterator[Trial]:
    """Bisect for the lowest fraction of the advised limit at which etcd survives."""
    low, high = 0.3, 1.2
    for _ in range(SEARCH_STEPS):
        trial = subject.live(advice, (low + high) / 2)
        low, high = (trial.share, high) if trial.ended_in else (low, trial.share)
        yield trial


def main() -> None:
    """Test the limits for every etcd binary under every selected load."""
    parser = argparse.ArgumentParser(description="Try memory limits on real etcds.")
    parser.add_argument("etcd", nargs="+", help="programs to start")
    parser.add_argument("--shares", default="1.0,0.7", help="of the advised limit")
    parser.add_argument("--search", action="store_true", help="find the least one")
    parser.add_argument(
        "--loads", default="", help="words that a load must have one of"
    )
    arguments = parser.parse_args()
    shares = [float(text) for text in arguments.shares.split(",")]
    with Group() as group:
        for binary in arguments.etcd:
            for name, load in LOADS.items():
                if not any(word in name for word in arguments.loads.split(",")):
                    continue
                with tempfile.TemporaryDirectory() as folder:
                    subject = Subject(binary, load, group, Path(folder))
                    advice = subject.advise()
                    trials: Sequence[Trial] | Iterator[Trial]
                    trials = (
                        _search(subject, advice)
                        if arguments.search
                        else (subject.live(advice, share) for share in shares)
                    )
                    _report(subject, name, advice, trials)


def _report(
    subject: Subject, name: str, advice: MemoryLimit, trials: Iterator[Trial]
) -> None:
    needs = {need.situation: need.live_bytes // MIB for need in advice.needs}
    print(
        f"etcd {subject.version}, {name}: limit {advice.limit_bytes // MIB} MiB, "
        f"GOMEMLIMIT {(advice.go_limit_bytes or 0) // MIB}, live {json.dumps(needs)}"
    )
    for trial in trials:
        end = "survived"
        if trial.ended_in:
            end = f"{'killed' if trial.is_killed else 'too slow'} at {trial.ended_in}"
        print(
            f"  {trial.share:.2f} {trial.limit_bytes // MIB:>6} MiB "
            f"{trial.seconds:>6.1f} s  {end}",
            flush=True,
        )


if __name__ == "__main__":
    main()
