"""`Load`: the parameters and helpers for planting one cause."""

import random
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from . import client as calls
from .background import Background, value_size
from .client import Call, Client
from .plan import Plan
from .servers import Member

_SLOW_GROWTH_ENTRIES = 25_000


@dataclass(frozen=True)
class Load:
    """The parameters, connections and helpers of one misbehaving client."""

    plan: Plan
    client: Client
    background: Background
    followers: Sequence[Member]
    stack: ExitStack
    """Cleanup callbacks that run when the incident ends."""
    rng: random.Random
    cause: str
    variant: str
    size: int
    prefix: bytes

    def keys(self, count: int) -> list[bytes]:
        """Return keys below the prefix, the same ones if the load runs again."""
        bits = self.rng.getrandbits
        return [
            self.prefix + b"team-%d/%012x" % (bits(2), bits(48)) for _ in range(count)
        ]

    def updates(self, keys: list[bytes], count: int, total: int) -> Iterator[Call]:
        """Build `count` writes of about `total` bytes in all."""
        for _ in range(count):
            key = self.rng.choice(keys)
            size = int(total / count * self.rng.uniform(0.7, 1.3))
            if self.variant == "failed-txn":
                yield calls.guarded_put(key, size, succeeds=False)
            else:
                yield self.background.put(key, size)

    def objects(self, total: int, median: int) -> list[Call]:
        """Build writes of new keys of mixed sizes, `total` bytes in all."""
        writes = []
        while total > 0:
            size = value_size(self.rng, median)
            writes.append(self.background.put(*self.keys(1), size))
            total -= size
        return writes

    def grow_slowly(self, writes: Iterable[Call], count: int) -> None:
        """Interleave `writes` with small heartbeat writes.

        As a result, the raft log never holds most of `writes` at the same time.
        """
        ratio = max(_SLOW_GROWTH_ENTRIES / count - 1, 0)
        self.client.send(self.background.among_heartbeats(writes, ratio))

    def store(self, writes: Iterable[Call], count: int) -> None:
        """Fill the backend as weeks of use would, and make its pages resident."""
        if self.plan.is_restarted:  # startup maps the file and drops the old raft log
            self.client.send(writes)
        else:
            self.grow_slowly(writes, count)
            # The corruption check reads the backend, which makes its pages resident.
            self.client.send([("Maintenance/HashKV", b"")])

    def call_concurrently(self, requests: Sequence[Call]) -> None:
        """Make each call on a new connection, which stays open."""
        connections = [self.client.connect(self.cause) for _ in requests]
        for connection, request in zip(connections, requests, strict=True):
            connection.open(*request, is_last=True)
            connection.flush()
        for connection in connections:
            connection.finish()
