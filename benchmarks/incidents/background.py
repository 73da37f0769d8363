"""The normal load on every server: log-normal value sizes and Zipf key popularity."""

import random
from collections.abc import Iterable, Iterator
from itertools import accumulate

from miniet.pb import rpc_pb2 as pb

from .client import Call, Client, get, grant, guarded_put, put, put_batch, watch
from .plan import GIB, Plan, log_uniform

_ROOTS = {
    "application": (b"/service/", b"/gateway/", b"/prod/eu/", b"cluster/"),
    "kubernetes": (b"/registry/",),
    # Use a custom resource prefix, because a real API server could not decode these
    # values as built-in resources.
    "kube-apiserver": (b"/registry/example.com/",),
}
_KINDS = b"pods configmaps secrets events jobs endpoints routes reports tasks".split()


def value_size(rng: random.Random, median: int = 1200) -> int:
    """Return a random size in bytes. About 1% of sizes exceed 20 times the median."""
    return min(16 + int(median * rng.lognormvariate(0, 1.3)), 400_000)


class Background:
    """Well-behaved clients: objects, heartbeats, paginated lists, leases, watches."""

    def __init__(self, plan: Plan, client: Client) -> None:
        self._client = client
        self._rng = rng = plan.random("background")
        self._is_kubernetes = plan.background != "application"
        self.put = guarded_put if self._is_kubernetes else put
        root = rng.choice(_ROOTS[plan.background])
        # Planted causes take their prefixes from the same list, so the doctor cannot
        # recognize a cause by its prefix.
        prefixes = [root + kind + b"/" for kind in rng.sample(_KINDS, len(_KINDS))]
        self._prefixes, self.spare_prefixes = prefixes[2:], prefixes[:2]
        median = log_uniform(rng, *((2500, 4500) if plan.is_large else (300, 1800)))
        self._objects = [
            (self.key_in(rng.choice(self._prefixes)), value_size(rng, median))
            for _ in range(plan.keys)
        ]
        self._popularity = list(accumulate(1 / (n + 1) for n in range(plan.keys)))
        self._heartbeats = [
            self.put(root + b"leases/node-%d" % n, rng.randint(60, 400))
            for n in range(log_uniform(rng, 5, 200))
        ]
        self._archive_bytes = 2 * GIB * plan.is_huge
        self._sessions = root + b"sessions/"

    def key_in(self, prefix: bytes) -> bytes:
        """Return a random key with this prefix."""
        team = min(int(self._rng.paretovariate(1)), 30)
        return prefix + b"team-%d/%012x" % (team, self._rng.getrandbits(48))

    def populate(self) -> None:
        """Create the objects and leases."""
        rng, send = self._rng, self._client.send
        send(self.put(*each) for each in self._objects)
        send(self._archive())
        leases = [rng.getrandbits(62) for _ in range(log_uniform(rng, 3, 300))]
        send(grant(lease, 3600) for lease in leases)
        send(put_batch([(self.key_in(self._sessions), 80, each)]) for each in leases)

    def connect(self) -> None:
        """Connect clients that watch objects, and one that watches every prefix."""
        rng = self._rng
        watched = [self._prefixes] + [
            [key for key, _ in rng.sample(self._objects, rng.randint(1, 6))]
            for _ in range(log_uniform(rng, 3, 80))
        ]
        for keys in watched:
            connection = self._client.connect("background")
            for stream in [connection.open(*watch(key)) for key in keys]:
                connection.wait(stream)

    def run(self, count: int) -> None:
        """Send `count` requests, a random mix of lists, gets, puts and heartbeats."""
        self._client.send(self._request() for _ in range(count))

    def list_all(self) -> None:
        """List every prefix in pages of 500 keys, as an API server does at startup."""
        connection = self._client.connect("lists")
        for prefix in self._prefixes:
            method, encoded = get(prefix, limit=500)
            request, page = pb.RangeRequest.FromString(encoded), None
            while page is None or page.more:
                response = connection.call(method, request.SerializeToString())
                page = pb.RangeResponse.FromString(response)
                request.key = page.kvs[-1].key + b"\0"
        self._client.disconnect("lists")

    def heartbeats(self, count: int) -> list[Call]:
        """Return small writes, which push older entries out of the raft log."""
        return self._rng.choices(self._heartbeats, k=count)

    def among_heartbeats(self, calls: Iterable[Call], ratio: float) -> Iterator[Call]:
        """Follow each call with `ratio` heartbeats on average."""
        for call in calls:
            yield call
            yield from self.heartbeats(int(ratio + self._rng.random()))

    def compact(self) -> None:
        """Compact all history. A Kubernetes load also writes `compact_rev_key`."""
        self._client.send(self.heartbeats(1))
        revision = self._client.status().header.revision
        if self._is_kubernetes:
            marker = pb.PutRequest(key=b"compact_rev_key", value=b"%d" % revision)
            self._client.send([("KV/Put", marker.SerializeToString())])
        request = pb.CompactionRequest(revision=revision, physical=True)
        self._client.send([("KV/Compact", request.SerializeToString())])

    def _archive(self) -> Iterator[Call]:
        """Yield writes until the backend reaches `_archive_bytes`.

        The objects that they create are later listed, but never updated.
        """
        rng, median = self._rng, log_uniform(self._rng, 3000, 8000)
        while self._archive_bytes and self._database_bytes() < self._archive_bytes:
            for _ in range(200):
                prefix = rng.choice(self._prefixes)
                sizes = [value_size(rng, median) for _ in range(12)]
                yield put_batch(
                    (self.key_in(prefix), min(n, 100_000), 0) for n in sizes
                )

    def _database_bytes(self) -> float:
        return self._client.member.metrics()["etcd_mvcc_db_total_size_in_bytes"]

    def _request(self) -> Call:
        rng = self._rng
        [(key, size)] = rng.choices(self._objects, cum_weights=self._popularity)
        draw = rng.random()
        if draw < 0.01:
            return get(rng.choice(self._prefixes), limit=500)
        if draw < 0.3:
            return get(key)
        return self.put(key, size) if draw < 0.6 else rng.choice(self._heartbeats)
