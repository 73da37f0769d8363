"""Seeded calls give the same results on a ToyNode, a Server and a real etcd."""

from random import Random

import pytest
from google.protobuf.message import Message

import miniet
from miniet.client import ClientError
from miniet.mvcc import KeyValue
from miniet.mvcc.revision import parse_revision_key
from miniet.pb import rpc_pb2
from tests.support.binaries import find_binary
from tests.support.bolt_reader import BoltFile

KEYS = ["hot", "hot", "hot", "/a", "/a/1", b"/a/1", "/a/2", "é", b"\xff\xff", b"\0"]
# Too few to fill a watcher's queue of 128 responses. When a compaction cancels such a
# watcher depends on how many events the connection has buffered.
CALL_COUNT = 120


class Player:
    """Draws calls, and returns their results without the server's own IDs."""

    def __init__(self, seed, client, restart, advance=None):
        self.random = Random(seed)
        self.client = client
        self.restart_member = restart
        self.advance = advance
        self.leases = [0]
        self.watchers = []

    def play(self):
        calls = [self.put] * 6 + [self.get, self.range, self.delete, self.txn] * 2
        calls += [self.lease, self.lease, self.keep_alive, self.revoke, self.wait]
        calls += [self.compact, self.defragment, self.watch, self.read, self.invalid]
        calls += [self.nested_txn, self.ttl]
        chosen = self.random.choices(calls, k=CALL_COUNT)
        for _ in range(2):
            chosen.insert(self.random.randrange(CALL_COUNT), self.restart)
        results = [self.attempt(call) for call in chosen]
        while self.watchers:
            results.append(self.attempt(self.read))
            self.watchers.pop()[1].cancel()
        return results

    def attempt(self, call):
        try:
            result = call()
        except ClientError as error:
            text = str(error).split(": ", 1)[-1]
            result = type(error), error.code, text, vars(error)
        if isinstance(result, Message):
            for name in ("cluster_id", "member_id", "raft_term"):
                result.header.ClearField(name)
            for kv in getattr(result, "kvs", ()):
                kv.lease = self.leases.index(kv.lease)
        return call.__name__, result

    def key(self):
        return self.random.choice(KEYS)

    def value(self):
        return self.random.randbytes(self.random.choice([0, 1, 10, 10, 500, 9000]))

    def revision(self):
        return self.client.revision() - self.random.choice([-1, 0, 0, 1, 2, 5, 20, 200])

    def some_lease(self):
        return self.random.choice(self.leases[-3:])

    def interval(self):
        return self.random.choice([{}, {"prefix": True}, {"range_end": self.key()}])

    def put(self):
        lease = self.random.choice([0, self.some_lease()])
        return self.client.put(self.key(), self.value(), lease=lease)

    def get(self):
        return self.client.get(self.key(), revision=self.revision())

    def range(self):
        options = {
            "limit": self.random.randint(0, 3),
            "revision": self.revision(),
            "keys_only": True,
            "count_only": True,
            "sort_order": self.random.choice(["ASCEND", "DESCEND"]),
            "sort_target": "KEY",
            "min_mod_revision": self.revision(),
            "max_create_revision": self.revision(),
        }
        chosen = dict(self.random.sample([*options.items()], self.random.randint(0, 3)))
        key = self.random.choice(["", self.key()])
        return self.client.range(key, **self.interval(), **chosen)

    def delete(self):
        return self.client.delete(self.key(), **self.interval())

    def values(self, count_max):
        return {
            self.key(): self.random.choice([None, self.value()])
            for _ in range(self.random.randint(0, count_max))
        }

    def txn(self):
        return self.client.txn(
            compare=self.values(1),
            success=self.values(5),
            failure=self.values(2),
            lease=self.random.choice([0, self.some_lease()]),
        )

    def nested_txn(self):
        put = {
            "request_put": {"key": b"nested", "value": self.value(), "prev_kv": True}
        }
        read = {"request_range": {"key": b"nested"}}
        operations = [read, {"request_txn": {"success": [put, read]}}]
        return self.client.txn(rpc_pb2.TxnRequest(success=operations))

    def ttl(self):
        remaining_s = self.client.ttl(self.some_lease())
        return remaining_s if self.advance else remaining_s > 0

    def pause(self):
        """Keep expiry times distinct: the order of ties depends on etcd's timers."""
        if self.advance:
            self.advance(1 / 1024)

    def lease(self):
        self.pause()
        ttls = [-1, 1, 5, 60] if self.advance else [600, 900]
        self.leases.append(self.client.lease(self.random.choice(ttls)))

    def keep_alive(self):
        self.pause()
        return self.client.keep_alive(self.some_lease())

    def revoke(self):
        return self.client.revoke(self.some_lease())

    def wait(self):
        if self.advance:
            self.advance(self.random.choice([0, 1, 2, 5, 60]))

    def compact(self):
        return self.client.compact(self.revision())

    def defragment(self):
        return self.client.defragment()

    def restart(self):
        while self.watchers:
            self.watchers.pop()[1].cancel()
        self.restart_member()

    def watch(self):
        key, prefix = self.random.choice([("hot", False), ("/a", True), ("", True)])
        start = self.random.choice([0, self.revision()])
        events = self.client.watch(key, prefix=prefix, start_revision=start)
        self.watchers.append((key or "any", events))
        try:
            return self.read()  # it must catch up before the next compaction
        except ClientError:
            self.watchers.pop()[1].cancel()
            raise

    def read(self):
        """Return the newest watcher's events, up to that of a new put."""
        found = []
        for key, events in self.watchers[-1:]:
            revision = self.client.put(key)
            while not found or found[-1].revision < revision:
                found.append(next(events))
        return found

    def invalid(self):
        return self.random.choice(
            [
                lambda: self.client.put("", "v"),
                lambda: self.client.put("k", bytes(1_572_850)),
                lambda: self.client.put("k", lease=2**40),
                lambda: self.client.delete(""),
                lambda: self.client.lease(2**40),
                lambda: self.client.range("k", sort_order=7),
                lambda: self.client.txn(success={"k": "v", "": None}),
                lambda: self.client.txn(success={"k": "v", b"k": None}),
                lambda: self.client.txn(success={str(n): None for n in range(129)}),
            ]
        )()

    def records(self, pairs):
        """Return the backend's records by revision, with each lease's position."""
        records = dict(pairs)
        for record in records.values():
            record.lease = self.leases.index(record.lease)
        return records


def saved_records(client):
    blob = b"".join(part.blob for part in client.snapshot())
    for key, value in BoltFile(blob[:-32], exact=False).buckets[b"key"]:
        yield parse_revision_key(key)[:2], KeyValue.decode(value)


def generations(index):
    return {key: index[key].generations() for key in index}


def random_settings(random):
    return {
        "emulate": random.choice([None, "3.4.9", "3.4", "3.5", "3.6", "3.7"]),
        "snapshot_count": random.choice([None, 0, 7, 30, 150]),
        "snapshot_catchup_entries": random.choice([0, 1, 5, 40]),
    }


def assert_same(node, on_node, on_server):
    for ours, theirs in zip(on_node.play(), on_server.play(), strict=True):
        assert ours == theirs
    records = on_node.records((each, node.backend[each]) for each in node.backend)
    assert records == on_server.records(saved_records(on_server.client))


@pytest.mark.parametrize(
    "seed",
    [*range(3), *(pytest.param(n, marks=pytest.mark.extended) for n in range(3, 20))],
)
def test_node_agrees_with_server(seed):
    settings = random_settings(Random(seed))
    with (
        miniet.ToyNode(**settings) as node,
        miniet.Server(clock="frozen", **settings) as etcd,
    ):
        on_server = Player(seed, etcd.client(), etcd.restart, etcd.advance)
        assert_same(node, Player(seed, node, node.restart, node.advance), on_server)
        index = etcd._server._driver.engine.store.index
        assert generations(node.key_index) == generations(index)


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(12))
def test_raft_log_is_truncated_as_on_a_server(seed, tmp_path):
    settings = random_settings(Random(seed))
    with (
        miniet.ToyNode(**settings) as node,
        miniet.Server(tmp_path, unsafe_no_fsync=True, **settings) as etcd,
    ):

        def server_log():
            etcd.client().get("key")  # a read waits for a truncation that is due
            return etcd.statistics().raft.storage

        def assert_same_first_entry():
            # A server drops entry 1 with its first snapshot, which frees nothing.
            assert max(node.raft_log.first_index(), 2) == max(
                server_log().first_index, 2
            )

        while node.raft_log.last_index() < server_log().last_index:
            node.put("key")  # a server's startup adds more entries
        while node.raft_log.last_index() < 321:
            node.put("key")
            etcd.client().put("key")
            assert_same_first_entry()
        if settings["snapshot_count"]:  # otherwise, 3.6 reloads entries from its WAL
            node.restart()
            etcd.restart()
            assert_same_first_entry()


@pytest.mark.etcd
@pytest.mark.skipif(find_binary("etcd", "3.6") is None, reason="no etcd 3.6")
@pytest.mark.parametrize("seed", range(100, 104))
def test_node_agrees_with_etcd(seed):
    command = [find_binary("etcd", "3.6"), "--unsafe-no-fsync"]
    with (
        miniet.ToyNode() as node,
        miniet.Cluster(1, command=command, has_gates=False) as cluster,
    ):
        on_etcd = Player(seed, cluster.client(), cluster.leader.restart)
        assert_same(node, Player(seed, node, node.restart), on_etcd)
