"""A `miniet serve` process, driven only through what every release offers."""

import hashlib
import socket
import subprocess
import sys
import urllib.request
from contextlib import contextmanager
from random import Random

import grpc

from miniet.pb import rpc_pb2

MINIET = (sys.executable, "-m", "miniet")
COMPACTED = 30


class Client:
    def __init__(self, endpoint, channel):
        self.endpoint = endpoint
        self.channel = channel
        self.metadata = ()

    def call(self, method, **fields):
        service, name = method.replace("Compact", "Compaction").split("/")
        if service == "Auth" and not name.startswith("Auth"):
            name = f"Auth{name}"
        send = self.channel.unary_unary(f"/etcdserverpb.{method}")
        request = getattr(rpc_pb2, f"{name}Request")(**fields).SerializeToString()
        response = send(
            request, timeout=60, wait_for_ready=True, metadata=self.metadata
        )
        return getattr(rpc_pb2, f"{name}Response").FromString(response)

    def http(self, path, body=None):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.endpoint}{path}", body, 60) as response:
            return response.read().decode()

    def log_in(self):
        response = self.call("Auth/Authenticate", name="root", password="secret")
        self.metadata = [("token", response.token)]

    def fill(self):
        """Write hot keys of mixed sizes, deletions, leases and a compaction."""
        random = Random(1)
        for lease in (1, 2, 3):
            self.call("Lease/LeaseGrant", ID=lease, TTL=1000 * lease)
        for n in range(60):
            value = random.randbytes(5) * n * n
            self.call("KV/Put", key=b"/k/%d" % (n % 15), value=value, lease=n % 4)
            if n % 17 == 0:
                self.call("KV/DeleteRange", key=b"/k/%d" % (n % 7))
        self.call("Lease/LeaseRevoke", ID=3)
        self.call("KV/Compact", revision=COMPACTED, physical=True)
        self.call("KV/Put", key=b"\xff\0", value=b"last")

    def state(self):
        """Summarize the history, leases and alarms."""
        header = self.call("KV/Range", key=b"x").header
        history = hashlib.sha256()
        for revision in range(COMPACTED, header.revision + 1):
            found = self.call("KV/Range", key=b"\0", range_end=b"\0", revision=revision)
            history.update(b"".join(each.SerializeToString() for each in found.kvs))
        leases = [
            self.call("Lease/LeaseTimeToLive", ID=each.ID, keys=True)
            for each in self.call("Lease/LeaseLeases").leases
        ]
        hashed = self.call("Maintenance/HashKV")
        return {
            "ids": [header.cluster_id, header.member_id],
            "revisions": [hashed.compact_revision, header.revision],
            "history": history.hexdigest(),
            "hash": hashed.hash,
            "leases": sorted(f"{x.ID} {x.grantedTTL} {sorted(x.keys)}" for x in leases),
            "alarms": [each.alarm for each in self.call("Maintenance/Alarm").alarms],
        }


@contextmanager
def connect(endpoint):
    options = [("grpc.initial_reconnect_backoff_ms", 100)]
    with grpc.insecure_channel(endpoint, options) as channel:
        yield Client(endpoint, channel)


@contextmanager
def serve(*flags, kill=False):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        endpoint = f"127.0.0.1:{probe.getsockname()[1]}"
    urls = [
        f"--{each}-client-urls=http://{endpoint}" for each in ("listen", "advertise")
    ]
    with subprocess.Popen([*MINIET, "serve", *urls, *flags]) as process:
        try:
            with connect(endpoint) as client:
                yield client
        finally:
            (process.kill if kill else process.terminate)()
