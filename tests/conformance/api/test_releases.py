"""Where miniet and the etcd that it answers as still differ, one by one.

A comparison of random commands (`lockstep.py`) steers around each of these, or knows
it by a field of `Release`; see docs/compatibility.md.
"""

import math
from collections.abc import Iterator
from pathlib import Path

import pytest

from miniet.pb import rpc_pb2
from tests.conformance.api.conftest import servers
from tests.conformance.api.releases import Release
from tests.conformance.api.targets import MINIET_ON_DISK, Target, running
from tests.support.api_client import Refusal, path_of

EACH = servers(MINIET_ON_DISK)

MEMBER_NOT_FOUND = Refusal("NOT_FOUND", "etcdserver: member not found")


@pytest.fixture(params=EACH)
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    kind, release = request.param
    with running(kind, tmp_path, release=release) as target:
        yield target


def known(server: Target) -> Release:
    return Release("", server.release.name)


def is_etcd(server: Target) -> bool:
    return server.kind != MINIET_ON_DISK


@pytest.mark.parametrize("server_of", EACH)
def test_only_etcd_3_5_1_loses_negative_lease_ids_on_restart(
    server_of: tuple[str, str], tmp_path: Path
) -> None:
    kind, release = server_of
    with running(kind, tmp_path, release=release) as server:
        for lease_id in (-4, 4):
            server.call("LeaseGrant", ID=lease_id, TTL=1000)
            server.call("Put", key=b"%d" % lease_id, lease=lease_id)
    with running(kind, tmp_path, release=release) as server:
        leases = {lease.ID for lease in server.call("LeaseLeases").leases}
        keeps = not is_etcd(server) or known(server).keeps_negative_leases
        assert leases == ({-4, 4} if keeps else {4})
        # The key stays, and keeps the id of a lease that will never end.
        assert server.call("Range", key=b"-4").kvs[0].lease == -4


def test_sort_ties_keep_key_order_in_small_results(server: Target) -> None:
    unstable = []
    for count in (6, 7, 12):
        keys = [b"%d-%02d" % (count, position) for position in range(count)]
        # The first is put twice, the others are equal.
        server.put_all(*((key, b"") for key in (*keys, keys[0])))
        answer = server.call(
            "Range",
            key=b"%d-" % count,
            range_end=b"%d." % count,
            sort_target="VERSION",
        )
        if [pair.key for pair in answer.kvs] != [*keys[1:], keys[0]]:
            unstable.append(count)
    is_stable = not is_etcd(server) or known(server).stable_sort_max == 12
    assert unstable == ([] if is_stable else [7, 12])


def test_large_range_sort_is_stable_in_miniet_but_not_in_etcd(
    server: Target,
) -> None:
    keys = [b"%03d" % position for position in range(60)]
    server.put_all(*((key, b"") for key in (*keys, *keys[::2])))
    answer = server.call("Range", key=b"0", range_end=b"1", sort_target="VERSION")
    in_order = [pair.key for pair in answer.kvs] == [*keys[1::2], *keys[::2]]
    assert in_order != is_etcd(server)


def test_only_etcd_before_3_5_appends_a_raft_entry_for_a_failed_member_promotion(
    server: Target,
) -> None:
    def entries(name: str) -> int:
        before = server.call("Status").raftIndex
        assert server.refusal(name, ID=999) == MEMBER_NOT_FOUND
        return int(server.call("Status").raftIndex - before)

    # Later ones, as 3.5.33, look for the member first; so does miniet for all releases.
    is_logged = is_etcd(server) and server.release.minor < 5
    assert entries("MemberPromote") == is_logged
    assert (entries("MemberUpdate"), entries("MemberRemove")) == (1, 1)


def test_only_miniet_cancels_a_watch_from_a_negative_revision_after_compacting_at_0(
    server: Target,
) -> None:
    if server.release.refuses_negative_watches:
        pytest.skip("it is not created")
    server.call("Compact", revision=0)
    stream = server.watch(key=b"a", start_revision=-1)
    assert stream.receive().created
    # etcd tells by a compact revision other than 0 that it is the watcher's end.
    notice = stream.receive()
    assert notice.canceled != is_etcd(server)
    assert (notice.header.revision, notice.compact_revision) == (0, 0)
    # A watcher of its key hears of this put, that one does not.
    assert stream.created(key=b"a").watch_id == 1
    server.call("Put", key=b"a")
    assert stream.receive().watch_id == 1
    server.call("Put", key=b"a")
    assert stream.receive().watch_id == 1


def test_explicitly_empty_range_end_reads_later_keys_only_on_older_etcds(
    server: Target,
) -> None:
    server.put_all((b"a", b""), (b"b", b""))
    # Protobuf libraries omit an empty field, so append `range_end` to the encoding.
    request = rpc_pb2.RangeRequest(key=b"a").SerializeToString() + b"\x12\x00"
    encoded = server.channel.unary_unary(path_of("Range"))(request, timeout=10)
    first_fixed = {5: 37, 6: 18, 7: 0}.get(server.release.minor, math.inf)
    reads_on = is_etcd(server) and server.release.patch < first_fixed
    assert rpc_pb2.RangeResponse.FromString(encoded).count == (2 if reads_on else 1)
