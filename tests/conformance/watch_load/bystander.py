"""A client that has nothing to do with the watchers, and must not suffer from them."""

import multiprocessing
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

import grpc

from miniet.pb import rpc_pb2

_ALONE_S = 0.5
_CHECK_PERIOD_S = 0.1
_TIMEOUT_S = 7
"""After this time, etcd itself gives up on a write."""


@dataclass
class Service:
    """How a server treated the bystander.

    puts_per_s: of one put after another.
    wait_s_max: the longest wait for a put, a lease renewal or a health check.
    failed_count: requests that timed out or were refused.
    """

    puts_per_s: float = 0.0
    wait_s_max: float = 0.0
    failed_count: int = 0


class Bystander:
    """Puts, renews a lease and checks /health from a process of its own."""

    def __init__(self, endpoint):
        context = multiprocessing.get_context("spawn")
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=_serve, args=(endpoint, theirs))
        self.service = Service()

    def __enter__(self):
        self._process.start()
        return self

    def __exit__(self, *_):
        self._process.kill()
        self._process.join()

    @contextmanager
    def working(self):
        """Send requests while the block runs; afterwards, `service` has the result."""
        self._pipe.send("start")
        self._pipe.recv()
        yield
        self._pipe.send("stop")
        self.service = self._pipe.recv()

    def puts_per_s_alone(self):
        with self.working():
            time.sleep(_ALONE_S)
        return self.service.puts_per_s


def _serve(endpoint, pipe):
    channel = grpc.insecure_channel(endpoint)
    put = channel.unary_unary("/etcdserverpb.KV/Put")
    grant = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
    keep_alive = channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
    put_body = rpc_pb2.PutRequest(key=b"unwatched", value=b"v").SerializeToString()
    renewal = rpc_pb2.LeaseKeepAliveRequest(ID=1).SerializeToString()
    grant(rpc_pb2.LeaseGrantRequest(ID=1, TTL=600).SerializeToString())
    http = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def renew():
        next(keep_alive(iter([renewal]), _TIMEOUT_S))

    def check_health():
        http.open(f"http://{endpoint}/health", timeout=_TIMEOUT_S).close()

    def repeat(request, pause_s):
        """Return the count of responses, the longest wait and the failures."""
        count, wait_s_max, failed_count = 0, 0.0, 0
        while not pipe.poll(pause_s):
            begun_s = time.monotonic()
            try:
                request()
                count += 1
            except grpc.RpcError, OSError:
                failed_count += 1
            wait_s_max = max(wait_s_max, time.monotonic() - begun_s)
        return count, wait_s_max, failed_count

    with ThreadPoolExecutor() as pool:
        while pipe.recv() == "start":
            pipe.send("started")
            begun_s = time.monotonic()
            checks = [
                pool.submit(repeat, each, _CHECK_PERIOD_S)
                for each in (renew, check_health)
            ]
            puts = repeat(lambda: put(put_body, _TIMEOUT_S), 0)
            puts_per_s = puts[0] / (time.monotonic() - begun_s)
            _, waits, failures = zip(puts, *(c.result() for c in checks), strict=True)
            pipe.recv()
            pipe.send(Service(puts_per_s, max(waits), sum(failures)))
