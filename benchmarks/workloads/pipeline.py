"""The path of a put from proposal to apply, without a network.

This uses the real engine, with the WAL and the backend on disk. As in the server's
driver, a thread writes and syncs the WAL while the previous batch is applied. Requests
arrive in batches, as they do when concurrent clients queue up behind an fsync.
"""

import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from miniet.clock import SystemClock
from miniet.engine.requests import RequestKind
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.server.member.bootstrap import BuiltMember, build_member
from miniet.server.rpc.recorders import Durations
from miniet.server.settings.config import Config

TARGETS = ("miniet",)

PUTS = 50_000
BATCH = 50
VALUE_BYTES = 256


class Answers:
    """Counts successful responses, and raises the error of a failed request."""

    def __init__(self) -> None:
        self.count = 0

    def take(self, outcome: object) -> None:
        if isinstance(outcome, RequestError):
            raise outcome
        self.count += 1


def measure(target: str, directory: Path, puts: int = PUTS) -> dict[str, float]:
    """Run one round and return its metrics."""
    bodies = [
        rpc_pb2.PutRequest(
            key=b"key-%012d" % number, value=random.randbytes(VALUE_BYTES)
        ).SerializeToString()
        for number in range(puts)
    ]
    answers = Answers()
    with _member(directory) as member, ThreadPoolExecutor(1) as executor:
        while not member.engine.is_serving:
            _turn(member, executor)
        started_s, cpu_s = time.perf_counter(), time.process_time()
        for first in range(0, puts, BATCH):
            for body in bodies[first : first + BATCH]:
                member.engine.propose(RequestKind.PUT, body, answers.take)
            _turn(member, executor)
        while answers.count < puts:
            _turn(member, executor)
        took_s = time.perf_counter() - started_s
        cpu_s = time.process_time() - cpu_s
    return {"puts_per_s": puts / took_s, "cpu_us_per_put": cpu_s / puts * 1e6}


@contextmanager
def _member(directory: Path) -> Iterator[BuiltMember]:
    config = Config()
    urls = config.client_urls
    member = build_member(
        config, str(directory), urls, SystemClock(), random.Random(1), Durations()
    )
    member.engine.campaign_soon()
    try:
        yield member
    finally:
        member.close()


def _turn(member: BuiltMember, executor: ThreadPoolExecutor) -> None:
    """Persist and apply one `Ready` batch of the engine, as `Driver` does."""
    engine, log = member.engine, member.log
    ready = engine.ready()
    if ready is None:
        return
    log.append(ready.hard_state, ready.entries)
    if not ready.must_sync:
        engine.apply(ready)
    else:
        durable = executor.submit(log.flush, True)
        engine.apply(ready)
        durable.result()
    engine.persisted(ready)
