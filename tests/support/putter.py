"""A client process that puts a key every 10 ms, and records the latencies.

`python -m tests.support.putter ENDPOINT` runs until its stdin is closed. It then prints
one line per put: the scheduled time, and the latency from that time. A slow put does
not delay the next put, so every put during a stall is measured.
"""

import subprocess
import sys
import threading
import time
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from miniet.pb import rpc_pb2
from tests.support.api_client import ANSWER_SECONDS_MAX, ApiClient

PERIOD_S = 0.01
_ROOT = Path(__file__).parents[2]


class Putter:
    """Runs the client process during a `with` block, and then fills `waits`."""

    def __init__(self, endpoint: str) -> None:
        self.waits: list[tuple[float, float]] = []
        """For each put: (scheduled time by `time.monotonic`, latency in seconds)."""
        self._endpoint = endpoint

    def __enter__(self) -> Self:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.support.putter", self._endpoint],
            cwd=_ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self._process.stdout is not None
        self._process.stdout.readline()  # the first put is done
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        lines, _ = self._process.communicate()
        for line in lines.splitlines():
            due, took = map(float, line.split())
            self.waits.append((due, took))


def main(endpoint: str) -> None:
    """Put until standard input ends."""
    waits: list[tuple[float, float]] = []
    ended = threading.Event()

    def wait_for_the_end() -> None:
        sys.stdin.read()
        ended.set()

    threading.Thread(target=wait_for_the_end).start()

    def answered(due: float, _: Any) -> None:
        waits.append((due, time.monotonic() - due))

    request = rpc_pb2.PutRequest(key=b"putter", value=bytes(100)).SerializeToString()
    with ApiClient(endpoint) as calls:
        put = calls.channel.unary_unary("/etcdserverpb.KV/Put")
        put(request)
        sys.stdout.write("connected\n")
        sys.stdout.flush()
        due = time.monotonic()
        while not ended.wait(max(0.0, due - time.monotonic())):
            pending = put.future(request, timeout=ANSWER_SECONDS_MAX)
            pending.add_done_callback(partial(answered, due))
            due += PERIOD_S
        pending.result()
    sys.stdout.writelines(f"{due} {took}\n" for due, took in waits)


if __name__ == "__main__":
    main(sys.argv[1])
