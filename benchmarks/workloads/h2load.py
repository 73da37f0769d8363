"""Makes unary calls with `h2load`, nghttp2's load generator.

h2load is written in C and is independent of both servers. It repeats one gRPC message,
so all calls of a load are identical. It counts a gRPC error as a success, because the
HTTP status is 200. This module therefore verifies writes by the revision, and reads by
the total size of the responses.
"""

import re
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.json_format import MessageToJson
from google.protobuf.message import Message
from workloads.servers import Running

from miniet.client import Credentials, EtcdClient
from miniet.client.credentials import NO_CREDENTIALS
from miniet.server.gateway.paths import PATHS, PREFIX
from miniet.wire.messages import prefix

_REQUESTS = re.compile(
    r"requests: \d+ total, \d+ started, \d+ done, (\d+) succeeded, "
    r"(\d+) failed, (\d+) errored, (\d+) timeout"
)
_STATUSES = re.compile(r"status codes: (\d+) 2xx")
_RATE = re.compile(r"finished in .*, ([\d.]+) req/s")
_DATA = re.compile(r"\((\d+)\) data$", re.MULTILINE)


class FailedCallsError(Exception):
    """At least one call of a load failed, so the measurements are invalid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """A request, with the number of calls and their concurrency."""

    method: str
    """The etcd service and method, such as `KV/Put`."""
    request: Message
    connections: int
    streams: int = 1
    """The number of concurrent calls on each connection."""
    calls: int
    """The total number of calls over all connections."""
    is_json: bool = False
    """Whether to call the JSON gateway, by HTTP/1.1; then `streams` must be 1."""
    token: str = ""
    """The auth token to send with each call, if any."""

    @property
    def path(self) -> str:
        """The URL path of the request."""
        path = f"/etcdserverpb.{self.method}"
        return PREFIX + PATHS[path][0] if self.is_json else path

    @property
    def body(self) -> bytes:
        """The encoded request body."""
        if self.is_json:
            return MessageToJson(self.request, indent=None).encode()
        return framed(self.request)

    @property
    def flags(self) -> list[str]:
        """Flags of h2load: the protocol and the headers."""
        flags = (
            ["--h1", "--header=content-type: application/json"]
            if self.is_json
            else ["--header=content-type: application/grpc", "--header=te: trailers"]
        )
        if self.token:
            flags.append(f"--header=authorization: {self.token}")
        return flags


def write(
    server: Running, name: str, load: Load, reader: Credentials = NO_CREDENTIALS
) -> dict[str, float]:
    """Make calls that each increment the revision; return the metrics.

    Args:
        reader: the credentials for reading the revision.

    Raises:
        FailedCallsError: a call failed, or the revision did not grow by `load.calls`.
    """
    with EtcdClient(server.endpoint, credentials=reader) as client:
        before = client.status().header.revision
        figures, _ = _run(server, name, load)
        moved = client.status().header.revision - before
    if moved != load.calls:
        raise FailedCallsError(f"{name}: {load.calls} writes, {moved} revisions")
    return figures


def read(server: Running, name: str, load: Load, answer: bytes) -> dict[str, float]:
    """Make calls whose responses must be as long as `answer`; return the metrics.

    Args:
        answer: the complete body of one expected response; see `framed`.

    Raises:
        FailedCallsError: a call failed, or the responses had the wrong total length.
    """
    figures, data_bytes = _run(server, name, load)
    expected = load.calls * len(answer)
    if data_bytes != expected:
        raise FailedCallsError(f"{name}: {data_bytes} bytes, not {expected}")
    return figures


def _run(server: Running, name: str, load: Load) -> tuple[dict[str, float], int]:
    """Run h2load. Return the metrics and the total size of the response bodies."""
    body, log = (server.directory / f"h2load.{end}" for end in ("body", "log"))
    body.write_bytes(load.body)
    log.unlink(missing_ok=True)
    command = [
        "h2load",
        f"--requests={load.calls}",
        f"--clients={load.connections}",
        f"--max-concurrent-streams={load.streams}",
        f"--data={body}",
        *load.flags,
        f"--log-file={log}",
        f"http://{server.endpoint}{load.path}",
    ]
    cpu_s = server.cpu_s()
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    cpu_s = server.cpu_s() - cpu_s
    counts = [*_numbers(_REQUESTS, done.stdout), *_numbers(_STATUSES, done.stdout)]
    if counts != [load.calls, 0, 0, 0, load.calls]:
        raise FailedCallsError(f"{name}: h2load says\n{done.stdout}")
    (per_s,) = _numbers(_RATE, done.stdout)
    (data_bytes,) = _numbers(_DATA, done.stdout)
    figures = {
        f"{name}_per_s": per_s,
        f"{name}_server_cpu_us": cpu_s / load.calls * 1e6,
        **_latencies(name, load, log),
    }
    return figures, int(data_bytes)


def _latencies(name: str, load: Load, log: Path) -> dict[str, float]:
    """Return the mean, p50 and p99 latency from h2load's log.

    A call's latency runs from the first byte sent to the end of the response.
    """
    latencies_us = sorted(int(row.split()[2]) for row in log.read_text().splitlines())
    if len(latencies_us) != load.calls:
        raise FailedCallsError(f"{name}: {load.calls} calls, {len(latencies_us)} ended")
    return {
        f"{name}_mean_ms": statistics.fmean(latencies_us) / 1000,
        f"{name}_p50_ms": latencies_us[load.calls // 2] / 1000,
        f"{name}_p99_ms": latencies_us[load.calls * 99 // 100] / 1000,
    }


def framed(message: Message) -> bytes:
    """Encode a message with gRPC's length prefix."""
    body = message.SerializeToString()
    return prefix(len(body)) + body


def _numbers(pattern: re.Pattern[str], text: str) -> list[float]:
    found = pattern.search(text)
    if found is None:
        raise FailedCallsError(f"h2load says\n{text}")
    return [float(number) for number in found.groups()]
