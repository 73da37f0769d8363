"""`EtcdClient` against miniet and a real etcd."""

from collections.abc import Iterator

import pytest

from miniet.client import ClientError, CompactedError, EtcdClient, watcher_of
from miniet.embedded.cluster.ports import free_ports
from miniet.pb import rpc_pb2


@pytest.fixture
def client(endpoint: str) -> Iterator[EtcdClient]:
    with EtcdClient(endpoint) as client:
        yield client
        client.delete(b"\0", b"\0")


def test_written_keys_can_be_read_and_deleted(client: EtcdClient) -> None:
    revision = client.put(b"a", b"1")
    assert client.put(b"b", b"2") == revision + 1
    answer = client.range(b"a", b"c", limit=1)
    assert [(kv.key, kv.value) for kv in answer.kvs] == [(b"a", b"1")]
    assert answer.count == 2
    assert client.delete(b"a", b"c") == 2


def test_put_all_writes_every_key_and_returns_the_last_revision(
    client: EtcdClient,
) -> None:
    before = client.put(b"first")
    done: list[None] = []
    revision = client.put_all(
        ((b"k%03d" % number, b"v") for number in range(200)),
        in_flight=7,
        on_put=lambda: done.append(None),
    )
    assert revision == before + 200
    assert len(done) == 200
    assert client.range(b"k", b"l", count_only=True).count == 200


def test_put_all_with_no_keys_returns_zero(client: EtcdClient) -> None:
    assert client.put_all(()) == 0


def test_put_together_method_writes_all_keys_in_one_revision(
    client: EtcdClient,
) -> None:
    before = client.put(b"a")
    revision = client.put_together((b"t%d" % number, b"") for number in range(100))
    assert revision == before + 1


def test_large_values_round_trip(client: EtcdClient) -> None:
    value = bytes(1 << 20)
    client.put_all(((b"big%d" % number, value) for number in range(8)), in_flight=4)
    future = client.begin_range(b"big", b"bih")
    assert sum(len(kv.value) for kv in client.result(future).kvs) == 8 << 20


def test_old_revision_is_unreadable_after_compact_and_defragment(
    client: EtcdClient,
) -> None:
    revision = client.put(b"a")
    client.compact(revision)
    client.defragment()
    with pytest.raises(ClientError, match="has been compacted") as refusal:
        client.range(b"a", revision=revision - 1)
    assert refusal.value.code == "OUT_OF_RANGE"


@pytest.mark.parametrize(
    "call",
    [
        lambda client, at: client.get("a", revision=at),
        lambda client, at: client.range("", prefix=True, revision=at),
        lambda client, at: client.result(client.begin_range(b"a", revision=at)),
        lambda client, at: client.compact(at),
    ],
    ids=["get", "range", "begin_range", "compact"],
)
def test_only_a_compacted_revision_raises_compacted_error(client, call):
    old, new = client.put("a"), client.put("a")
    client.compact(new)
    text = r"failed: etcdserver: mvcc: required revision has been compacted$"
    with pytest.raises(CompactedError, match=text) as compacted:
        call(client, old)
    with pytest.raises(ClientError, match="future") as future:
        call(client, new + 1)
    assert compacted.value.code == future.value.code == "OUT_OF_RANGE"
    assert (compacted.value.compact_revision, future.type) == (0, ClientError)


@pytest.mark.parametrize("option", ["sort_order", "sort_target"])
def test_range_with_an_empty_key_and_an_invalid_sort_fails_on_the_empty_key(
    client, option
):
    with pytest.raises(ClientError, match="key is not provided"):
        client.range("", **{option: 7})


def test_lease_can_be_granted_listed_and_revoked(client: EtcdClient) -> None:
    lease = client.grant(3600)
    client.put(b"leased", lease=lease)
    assert lease in client.leases()
    client.revoke(lease)
    assert lease not in client.leases()
    assert client.range(b"leased").count == 0


def test_grant_all_and_revoke_all_handle_100_leases(client: EtcdClient) -> None:
    leases = client.grant_all(3600, (0 for _ in range(100)))
    assert len(set(leases)) == 100
    assert set(leases) <= set(client.leases())
    pairs = [[(b"l%02d-0" % n, b""), (b"l%02d-1" % n, b"")] for n in range(100)]
    client.attach_all(zip(leases, pairs, strict=True))
    assert client.range(b"l99-1").kvs[0].lease == leases[99]
    assert client.range(b"l", b"m", count_only=True).count == 200
    client.revoke_all(leases)
    assert not set(leases) & set(client.leases())
    assert client.range(b"l", b"m", count_only=True).count == 0


def test_watch_stream_stays_open_after_its_last_request(
    client: EtcdClient,
) -> None:
    stream = client.watch(watcher_of(b"w%d" % number) for number in range(3))
    stream.wait_created()
    client.put(b"w0", b"1")
    client.put(b"w2", b"2")
    assert len(stream.receive().events) == 1
    assert len(stream.receive().events) == 1
    stream.cancel()


def test_rejected_watcher_raises_a_client_error(client: EtcdClient) -> None:
    same = rpc_pb2.WatchCreateRequest(key=b"a", watch_id=7)
    stream = client.watch([same, same])
    with pytest.raises(ClientError, match="refused to create a watcher"):
        stream.wait_created()
    stream.cancel()


def test_rpc_error_includes_the_server_message_and_code(client: EtcdClient) -> None:
    with pytest.raises(ClientError) as refusal:
        client.put(b"")
    assert str(refusal.value) == (
        f"the Put request to {client.endpoint.address} failed: "
        "etcdserver: key is not provided"
    )
    assert refusal.value.code == "INVALID_ARGUMENT"


def test_unreachable_server_raises_a_one_line_error() -> None:
    (port,) = free_ports(1)
    with EtcdClient(f"127.0.0.1:{port}") as client, pytest.raises(ClientError) as error:
        client.status()
    assert str(error.value).startswith(f"cannot reach 127.0.0.1:{port}: ")
    assert "\n" not in str(error.value)
