"""Time and peak RSS to read a 1 GiB etcd log as evidence.

The log imitates an overloaded member with 50 clients and 200 namespaces. Each slow
request produces three lines: a warning, a trace and the request's statistics. Every
tenth request is a large list. The others are small reads, which the log reader samples.
"""

import json
import random
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

TARGETS = ("miniet",)
_LOG_BYTES = 1 << 30
_READ = """
import sys, time
from miniet.diagnosis.evidence import collect
from miniet.memory.process import read_process
assert collect(sys.argv[1]).log.line_count == int(sys.argv[2])
print(read_process().peak_resident_bytes, time.process_time())
"""


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    lines = list(overload_lines(20_000))
    block = "".join(lines).encode()
    repeats, count = -(-_LOG_BYTES // len(block)), len(lines)
    path = directory / "etcd.log"
    path.parent.mkdir()
    with path.open("wb") as file:
        file.writelines([block] * repeats)
    arguments = [sys.executable, "-c", _READ, str(path), str(repeats * count)]
    started = time.monotonic()
    peak_bytes, cpu_s = subprocess.check_output(arguments).split()
    return {
        "wall_s": time.monotonic() - started,
        "cpu_s": float(cpu_s),
        "peak_rss_mib": int(peak_bytes) / 2**20,
    }


def overload_lines(request_count: int) -> Iterator[str]:
    """Yield three lines for each request."""
    generator = random.Random(0)
    for number in range(request_count):
        key = generator.randrange(100_000)
        request, size = f'key:"/registry/pods/ns{key % 200}/web-{key}" ', 4000
        if number % 10 == 0:
            request, size = 'key:"/registry/pods/" range_end:"/registry/pods0" ', 10**8
        took = f"{generator.uniform(300, 999):.6f}ms"
        stamp = datetime.fromtimestamp(1.8e9 + number / 100, UTC).isoformat()
        slow = {
            "msg": "apply request took too long",
            "took": took,
            "expected-duration": "100ms",
            "prefix": "read-only range ",
            "request": request,
            "response": f"range_response_count:1 size:{size}",
        }
        trace = {
            "msg": f"trace[{key}] range",
            "detail": f"{{{request}}}",
            "duration": took,
            "start": stamp,
            "end": stamp,
            "steps": [f"trace[{key}] 'range keys from bolt db' (duration: {took})"],
        }
        stats = {
            "msg": "request stats",
            "start time": stamp,
            "time spent": took,
            "remote": f"10.0.0.{generator.randrange(50)}:40000",
            "response type": "/etcdserverpb.KV/Range",
            "request count": 0,
            "request size": 40,
            "response count": 1,
            "response size": size,
            "request content": request,
        }
        head = {"level": "warn", "ts": stamp, "caller": "etcdserver/util.go:170"}
        for record in (slow, trace, stats):
            yield json.dumps(head | record, separators=(",", ":")) + "\n"
