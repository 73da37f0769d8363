"""Puts, a range, a backup and a restart with large values.

A round measures, in order:

- puts to one key: 1 MiB with 1 and 4 calls in flight, and 100 KiB with 16 in flight;
- a range of 50 values of 1 MiB;
- `etcdctl snapshot save`;
- the peak memory usage, after further puts have grown the raft log to 1 GiB;
- the time from a restart to the first read.
"""

import subprocess
import time
from pathlib import Path

from workloads.h2load import Load, framed, read, write
from workloads.servers import Running, first_answer, first_put, key, running

from miniet.client import EtcdClient
from miniet.pb import rpc_pb2

TARGETS = ("miniet", "etcd", "etcd_3_6")
NEEDS = ("h2load", "etcdctl")

MIB = 1 << 20
LOADS = {
    "put_1mib_x1": (MIB, 1, 100),
    "put_1mib_x4": (MIB, 4, 200),
    "put_100kib_x16": (100 << 10, 16, 2_000),
}
"""For each load: value bytes, concurrent calls on one connection, and total calls."""
RANGE_KEYS = 50
LOG_BYTES = 1 << 30


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    figures = {}
    with running(target, directory) as server:
        first_put(server.endpoint)
        logged_bytes = 0
        for name, (value_bytes, at_once, calls) in LOADS.items():
            load = _puts(value_bytes, at_once, calls)
            measured = write(server, name, load)
            figures[f"{name}_mib_per_s"] = measured[f"{name}_per_s"] * value_bytes / MIB
            figures[f"{name}_server_cpu_ms"] = measured[f"{name}_server_cpu_us"] / 1000
            logged_bytes += value_bytes * calls
        with EtcdClient(server.endpoint) as client:
            for number in range(RANGE_KEYS):
                client.put(key(number), bytes(MIB))
                logged_bytes += MIB
            request = rpc_pb2.RangeRequest(key=key(0), range_end=key(RANGE_KEYS))
            answer = framed(client.call("KV/Range", request, rpc_pb2.RangeResponse))
            load = Load(method="KV/Range", request=request, connections=1, calls=5)
            figures |= {
                "range_50mib_ms": read(server, "range", load, answer)["range_mean_ms"]
            }
        figures["snapshot_save_ms"] = _save_snapshot(server) * 1000
        calls = (LOG_BYTES - logged_bytes) // MIB
        write(server, "fill", _puts(MIB, 4, calls))
        peak_bytes = server.resident_bytes("VmHWM") - server.resident_bytes("RssFile")
        figures["peak_beyond_log_and_files_mib"] = (peak_bytes - LOG_BYTES) / MIB
    started_s = time.perf_counter()
    with running(target, directory) as server:
        first_answer(server.endpoint, "KV/Range", rpc_pb2.RangeRequest(key=key(0)))
        figures["restart_to_first_read_ms"] = (time.perf_counter() - started_s) * 1000
    return figures


def _save_snapshot(server: Running) -> float:
    """Return the seconds that `etcdctl snapshot save` takes."""
    # Use etcdctl: Python's grpcio would need a whole core, and be the bottleneck.
    file = server.directory / "snapshot.db"
    command = [
        "etcdctl",
        f"--endpoints={server.endpoint}",
        "snapshot",
        "save",
        str(file),
    ]
    started_s = time.perf_counter()
    subprocess.run(command, check=True, capture_output=True)
    took_s = time.perf_counter() - started_s
    file.unlink()
    return took_s


def _puts(value_bytes: int, at_once: int, calls: int) -> Load:
    return Load(
        method="KV/Put",
        request=rpc_pb2.PutRequest(key=b"key", value=bytes(value_bytes)),
        connections=1,
        streams=at_once,
        calls=calls,
    )
