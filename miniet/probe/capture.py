"""Captures a server's memory: miniet reports it itself, a real etcd is examined.

A real etcd needs to serve only the Status RPC. If another source is missing, the
capture names the counts that are unknown.
"""

import json
import time
import tracemalloc
from dataclasses import replace

from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.memory import stacks
from miniet.memory.capture import Capture
from miniet.memory.go_memory import GoMemory
from miniet.memory.process import ProcessMemory, read_process, reset_peak
from miniet.pb import memory_pb2
from miniet.probe.counts import count
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.go_heap import read_heap
from miniet.probe.health import read_health


def read_capture(
    endpoint: str,
    *,
    credentials: Credentials = NO_CREDENTIALS,
    pid: int | None = None,
    label: str = "",
    collect: bool = False,
    new_peak: bool = False,
    samples: bool = True,
) -> Capture:
    """Return a `Capture` of a running server's memory usage.

    Args:
        pid: the process ID of a real etcd on this machine; by default, it is detected.
            It is used to read etcd's flags, connections and resident pages. A miniet
            server reports these itself.
        label: a text to keep with the capture, such as what was done before it.
        collect: make a real etcd with --enable-pprof collect its garbage first, so
            that `Capture.go` shows the live heap. The process's memory is read right
            after the collection.
        new_peak: reset the peaks of RSS and of traced bytes after this capture.
        samples: for a real etcd, assume a typical key length, and estimate the number
            of keys attached to leases from a sample of the leases.
    Raises:
        ClientError: the server does not respond, or `pid` is not the server's process.
    """
    with EtcdClient(endpoint, credentials=credentials) as client:
        if capture := own_capture(client, label=label, new_peak=new_peak):
            return capture
        server = EtcdServer.open(client, pid)
        go = read_heap(server, collect=collect)
        capture = capture_etcd(server, go, label=label, samples=samples)
        if new_peak and server.process is not None:
            reset_peak(server.process.pid)
        return capture


def own_capture(
    client: EtcdClient,
    *,
    label: str = "",
    new_peak: bool = False,
    with_snapshot: bool = False,
    hashes: bool = False,
) -> Capture | None:
    """Fetch the capture that miniet makes of itself; None for a real etcd."""
    request = memory_pb2.CaptureRequest(
        label=label, reset_peak=new_peak, with_snapshot=with_snapshot
    )
    try:
        response = client.call(
            "/miniet.Memory/Capture", request, memory_pb2.CaptureResponse
        )
    except ClientError as error:
        if error.code != "UNIMPLEMENTED":
            raise
        return None
    try:
        capture = Capture.from_json(json.loads(response.json))
    except ValueError as error:
        raise ClientError(
            f"{client.endpoint.address} runs an incompatible miniet version: {error}"
        ) from error
    return replace(capture, health=read_health(client, client.status(), hashes=hashes))


def read_snapshot(
    endpoint: str, *, credentials: Credentials = NO_CREDENTIALS, label: str = ""
) -> tuple[Capture, tracemalloc.Snapshot]:
    """Return a capture of a miniet server, and the tracemalloc snapshot behind it.

    Raises:
        ClientError: the server does not respond, is a real etcd, or is not tracing.
    """
    with EtcdClient(endpoint, credentials=credentials) as client:
        capture = own_capture(client, label=label, with_snapshot=True)
        if capture is None:
            raise _not_miniet(client)
        address, traced = client.endpoint.address, capture.traced
    if traced is None:
        raise ClientError(
            f"tracing is off in {address}; start it with `miniet memory ENDPOINT "
            "--trace on`"
        )
    if not traced.packed_snapshot:
        raise ClientError(f"{address} cannot send snapshots; upgrade its miniet")
    try:
        snapshot = stacks.unpack(traced.packed_snapshot, traced.frame_count)
    except ValueError as error:
        raise ClientError(f"{address}: {error}") from error
    return replace(capture, traced=replace(traced, packed_snapshot="")), snapshot


def set_tracing(
    endpoint: str, on: bool, *, credentials: Credentials = NO_CREDENTIALS
) -> None:
    """Switch the memory tracing of a miniet server on or off.

    Raises:
        ClientError: the server does not respond, or is a real etcd.
    """
    request = memory_pb2.SetTracingRequest(on=on)
    with EtcdClient(endpoint, credentials=credentials) as client:
        try:
            client.call(
                "/miniet.Memory/SetTracing", request, memory_pb2.SetTracingResponse
            )
        except ClientError as error:
            if error.code != "UNIMPLEMENTED":
                raise
            raise _not_miniet(client) from error


def _not_miniet(client: EtcdClient) -> ClientError:
    return ClientError(
        f"{client.endpoint.address} is a real etcd; memory tracing works only on a "
        "miniet server",
        "UNIMPLEMENTED",
    )


def capture_etcd(
    server: EtcdServer,
    go: GoMemory | None,
    *,
    label: str = "",
    samples: bool = True,
    is_bounded: bool = False,
    hashes: bool = False,
) -> Capture:
    """Capture a server, given its heap statistics `go`.

    Read `go` immediately before this call. Reading it can force a GC, which frees pages
    and so changes the RSS that is measured here.
    """
    memory = _memory(server)
    health = read_health(server.client, server.status, server.metrics, hashes=hashes)
    peer_count = max(len(health.members) - 1, 0)
    seen = count(
        server, go, peer_count=peer_count, samples=samples, is_bounded=is_bounded
    )
    return Capture(
        label=label,
        time_s=time.time(),
        product=f"etcd {server.status.version}",
        profile=server.release.name,
        flags=server.flags,
        counts=seen.counts,
        unseen=seen.unseen,
        estimated=seen.estimated,
        bounds=seen.bounds,
        process=memory,
        go=go,
        health=health,
    )


def _memory(server: EtcdServer) -> ProcessMemory | None:
    if server.process is not None:
        try:
            return read_process(server.process.pid, server.process.backend_path)
        except OSError:
            pass  # the process has ended, or this system does not show its memory
    resident = server.metrics.integer("process_resident_memory_bytes")
    return None if resident is None else ProcessMemory(resident_bytes=resident)
