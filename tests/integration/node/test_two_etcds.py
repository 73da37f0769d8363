"""`compare_memory` reads RSS on one etcd, and the heap on a second that mirrors it."""

import json
import os
import re
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from urllib.request import ProxyHandler, build_opener

import pytest

import miniet
from miniet.client import ClientError, EtcdClient, watcher_of
from miniet.common.units import KIB, MIB
from miniet.pb.rpc_pb2 import PutRequest, PutResponse, RangeRequest, TxnRequest
from miniet.tools.comparison.etcd_calls import EtcdCalls
from miniet.tools.comparison.mirrored_calls import MirroredCalls
from tests.integration.node.test_compare_memory import binary_of

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
]


def on_etcd(experiment, release="3.6", **settings):
    return miniet.compare_memory(experiment, binary_of(release), node=False, **settings)


def mib(result, name):
    return [stage.etcd.sizes[name] / MIB for stage in result.stages]


def summary(result):
    return " ".join(str(result).rpartition("\n\n")[2].split())


def second_of(etcd):
    return etcd.mirror.run(lambda second: second)


def debug_vars(client):
    with build_opener(ProxyHandler({})).open(f"{client.member.url}/debug/vars") as page:
        return json.load(page)


@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_each_structure_is_attributed_to_its_row(release):
    def experiment(etcd):
        for _ in range(30):
            etcd.put("key", bytes(MIB))
        yield "values"
        for first in range(0, 15_000, 100):
            etcd.txn(success={f"{first + n:01024}": "" for n in range(100)})
        yield "long keys"
        for _ in range(20):
            etcd.watch("key")
        etcd.put("key", bytes(MIB))
        yield "unread watchers"

    result = on_etcd(experiment, release)
    is_coarse = result.stages[0].etcd.is_coarse
    assert is_coarse == ("~" in str(result))
    error = 12 if is_coarse else 2
    assert mib(result, "raft log") == pytest.approx([30, 46, 47], abs=error)
    assert mib(result, "keyIndex") == pytest.approx([0, 17, 17], abs=error)
    assert mib(result, "watchers") == pytest.approx([0, 0, 21], abs=error)
    for stage in result.stages:
        *parts, rss = [*stage.etcd.sizes.values()][:8]
        assert sum(parts) == rss == stage.etcd.sizes["RSS"]
        assert stage.node is None


def test_values_that_a_watcher_holds_are_not_confused_with_keys():
    def experiment(etcd):
        etcd.put_all((b"/small/%d" % n, b"") for n in range(6000))
        etcd.put(bytes(200 * KIB))  # one key that is longer than the values
        etcd.watch("key")
        for _ in range(50):
            etcd.put("key", bytes(40 * KIB))

    result = on_etcd(experiment)
    assert mib(result, "watchers") == pytest.approx([2.2], abs=0.9)
    assert mib(result, "keyIndex") == pytest.approx([1.2], abs=0.8)


def write_keys(etcd, prefix, count, value):
    for first in range(0, count, 100):
        etcd.txn(success={f"{prefix}{first + n:06}": value for n in range(100)})


@pytest.mark.parametrize("release", ["3.5", "3.6", "3.7"])
def test_small_values_that_a_watcher_holds_are_not_in_the_key_index(release):
    def experiment(etcd):
        write_keys(etcd, "/other/" + 200 * "x", 10_000, "")
        yield "keys"
        with etcd.watch("/pods/", prefix=True):
            for _ in range(100):
                write_keys(etcd, "/pods/", 100, bytes(400))
            yield "unread events"
        yield "closed"

    result = on_etcd(experiment, release)
    assert mib(result, "keyIndex") == pytest.approx([3.5, 3.7, 3.7], abs=0.9)
    assert mib(result, "watchers") == [0, pytest.approx(5, abs=1.2), 0]


@pytest.mark.parametrize("ending", ["compaction", "restart"])
def test_keys_that_etcd_has_freed_take_no_bytes_from_the_watchers(ending):
    def experiment(etcd):
        write_keys(etcd, "/old/" + 400 * "x", 10_000, "")
        etcd.delete("/old/", prefix=True)
        etcd.compact(etcd.put("last"))
        if ending == "restart":
            etcd.restart()
        etcd.watch("/pods/", prefix=True)
        for _ in range(100):  # only a restart shows that no key has the values' size
            write_keys(etcd, "/pods/", 100, bytes(411 if ending == "restart" else 470))

    result = on_etcd(experiment)
    # Go samples the heap at random: the watchers take 4.8 MiB, with a standard
    # deviation of 0.25. The freed keys could claim 4 MiB of that.
    assert mib(result, "keyIndex")[0] < 1 < 3 < mib(result, "watchers")[0]


@pytest.mark.parametrize("has_other_client", [False, True])
def test_heap_is_measured_even_if_godebug_turns_profiling_off(
    monkeypatch, has_other_client
):
    def experiment(etcd):
        for _ in range(20):
            if has_other_client and not isinstance(etcd, miniet.ToyNode):
                write_with_another_client(etcd)
            else:
                etcd.put("key", bytes(MIB))

    monkeypatch.setenv("GODEBUG", "memprofilerate=0")
    result = miniet.compare_memory(experiment, binary_of("3.6"))
    etcd = result.stages[0].etcd
    assert 20 * MIB < etcd.heap_bytes < 45 * MIB
    if has_other_client:  # the first etcd has the user's GODEBUG, and so no profile
        assert "raft log" not in etcd.sizes
        assert "profile is off, so the rows with ? are unknown" in summary(result)
    else:
        assert mib(result, "raft log") == pytest.approx([20], abs=1)


def test_unknown_rows_get_a_note_if_the_second_etcd_has_no_profile(monkeypatch):
    monkeypatch.setenv("GODEBUG", "memprofilerate=00")
    result = on_etcd(lambda etcd: etcd.put("key", bytes(MIB)))
    assert result.stages[0].etcd.heap_bytes > MIB
    assert "profile is off, so the rows with ? are unknown" in summary(result)


def test_users_finer_sampling_rate_applies_and_an_idle_watcher_is_small(monkeypatch):
    def experiment(etcd):
        etcd.watch("key")
        assert "heap/2\n" in second_of(etcd).read_page("/debug/pprof/heap?debug=1")

    monkeypatch.setenv("GODEBUG", "memprofilerate=1")
    assert 0 < mib(on_etcd(experiment), "watchers")[0] < 0.1


def test_rows_that_exceed_the_rss_get_a_note():
    def experiment(etcd):
        yield "alike"
        for _ in range(100):
            second_of(etcd).put("key", bytes(MIB))
        yield "larger second"

    result = on_etcd(experiment)
    sizes = result.stages[1].etcd.sizes
    excess_mib = (sum([*sizes.values()][:7]) - sizes["RSS"]) / MIB
    assert excess_mib > 50
    assert f'"larger second", the rows exceed the RSS by {excess_mib:.1f}' in summary(
        result
    )
    assert "alike" not in summary(result)


def test_stage_name_in_a_note_cannot_add_lines():
    def experiment(etcd):
        for _ in range(60):
            second_of(etcd).put("key", bytes(MIB))
        yield "a\n\nWAL: b"

    assert r'"a\n\nWAL: b", the rows exceed' in summary(on_etcd(experiment))


def test_first_etcd_is_never_collected_and_the_second_gets_no_ranges(monkeypatch):
    def experiment(etcd):
        etcd.put("key", bytes(MIB))
        yield
        second = second_of(etcd)
        before = debug_vars(second)["memstats"]["TotalAlloc"]
        for _ in range(20):
            etcd.get("key")
            etcd.txn(TxnRequest(success=[{"request_range": {"key": b"key"}}]))
        assert debug_vars(second)["memstats"]["TotalAlloc"] - before < 5 * MIB
        assert debug_vars(etcd)["memstats"]["NumForcedGC"] == 0
        for client, expected in (etcd, "="), (second, "=memprofilerate=16384,"):
            environment = Path(f"/proc/{client.member.pid}/environ").read_text()
            assert f"GODEBUG{expected}madvdontneed=1" in environment.split("\0")
        yield

    monkeypatch.setenv("GODEBUG", "madvdontneed=1")
    assert len(on_etcd(experiment).stages) == 2


def test_events_are_read_and_cancelled_on_both_etcds():
    def experiment(etcd):
        read, cancelled = etcd.watch("key"), etcd.watch("key")
        both = etcd.watch([watcher_of(b"other"), watcher_of(b"key")])
        both.wait_created()
        for _ in range(30):
            etcd.put("key", bytes(MIB))
        yield "unread"
        assert len(list(read)) == len(list(both)) == 30
        cancelled.cancel()
        yield "read"

    unread, read = mib(on_etcd(experiment), "watchers")
    assert unread > 25 > 2 > read


def test_close_disconnects_from_both_etcds_until_the_next_yield():
    def experiment(etcd):
        clients.append(etcd)
        watcher = etcd.watch("key")
        for _ in range(20):
            etcd.put("key", bytes(MIB))
        yield "connected"
        etcd.close()
        yield "closed"
        with pytest.raises(ClientError):
            list(watcher)
        with etcd:
            etcd.put("key", bytes(MIB))
        etcd.close()
        yield "closed again"
        etcd.close()

    clients = []
    result = on_etcd(experiment)
    assert mib(result, "watchers") == [pytest.approx(20, abs=3), 0, 0]
    assert mib(result, "raft log") == pytest.approx([20, 20, 21], abs=0.5)
    assert "after the last yield" not in result.summary
    with pytest.raises(ValueError, match="closed channel"):
        clients[0].put("key")


def test_close_stops_other_threads_and_leases_then_expire():
    def experiment(etcd):
        def poll():
            while True:
                etcd.get("key")

        etcd.put("key", lease=etcd.grant(2))
        with ThreadPoolExecutor() as pool:
            polling = pool.submit(poll)
            etcd.close()
            assert isinstance(polling.exception(30), ValueError | ClientError)
        etcd.advance(2)
        with pytest.raises(ValueError, match="closed channel"):
            etcd.get("key")
        yield "expired"
        etcd.put("due", lease=etcd.grant(2))
        etcd.close()
        etcd.advance(2)
        etcd.restart()
        etcd.put("key")
        yield "restarted"

    readings = [stage.etcd for stage in on_etcd(experiment).stages]
    assert [(each.key_count, each.lease_count) for each in readings] == [(0, 0), (1, 0)]


def test_threads_bulk_calls_and_expiring_leases_keep_the_etcds_alike():
    def experiment(etcd):
        def update(number):
            for _ in range(150):
                key = f"/pods/{number % 2}".encode()  # two threads conflict on each key
                seen = etcd.range(key).kvs[0].mod_revision
                compare = {"key": key, "target": "MOD", "mod_revision": seen}
                put = {"request_put": {"key": key, "value": bytes(20 * KIB)}}
                etcd.txn(TxnRequest(compare=[compare], success=[put]))
                with suppress(ClientError):  # a slow machine lets the lease expire
                    etcd.put(f"/events/{seen}", lease=etcd.lease(2))

        etcd.put_all((b"/pods/%d" % n, bytes(100 * KIB)) for n in range(100))
        etcd.attach_all([(n, [(b"k%d" % n, b"")]) for n in etcd.grant_all(99, [0] * 9)])
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(update, range(4)))
        etcd.advance(2)
        etcd.compact(etcd.revision())
        yield
        first, second = (
            c.range("", prefix=True).count for c in (etcd, second_of(etcd))
        )
        assert first == second == 109
        assert sorted(etcd.leases()) == sorted(second_of(etcd).leases())

    assert mib(on_etcd(experiment), "raft log") == pytest.approx([22.5], abs=2)


def test_writes_in_flight_at_a_yield_are_not_taken_for_another_client():
    def experiment(etcd):
        def write():
            while not is_done.is_set():
                etcd.put("key")

        is_done = threading.Event()
        with ThreadPoolExecutor(4) as pool:
            writers = [pool.submit(write) for _ in range(4)]
            try:
                yield from range(3)
            finally:
                is_done.set()
        assert not any(writer.exception() for writer in writers)

    assert "?" not in str(on_etcd(experiment))


def test_txn_takes_the_same_branch_on_the_second_etcd_and_keeps_its_size():
    def experiment(etcd):
        second_of(etcd).put("leader", "not yet expired")
        assert etcd.txn(compare={"leader": None}, success={"leader": "me"}).succeeded
        for _ in range(10):
            etcd.txn(compare={"leader": bytes(MIB)}, success={"leader": "wrong"})
        assert second_of(etcd).get("leader") == b"me"

    assert mib(on_etcd(experiment), "raft log") == pytest.approx([10], abs=0.5)


def test_writes_that_the_quota_rejects_stay_out_of_the_raft_log():
    def experiment(etcd):
        for _ in range(100):
            with suppress(ClientError):
                accepted.append(etcd.put("key", bytes(MIB)))
                etcd.advance(0.02)
        yield "full"
        etcd.compact(etcd.revision())
        etcd.defragment()
        etcd.watch("key")
        for _ in range(20):  # the alarm is still active, and rejects these after raft
            with pytest.raises(ClientError, match="space exceeded"):
                etcd.put("key", bytes(MIB))
        yield "still alarmed"

    accepted = []
    result = on_etcd(experiment, quota_backend_bytes=16 * MIB)
    full, alarmed = mib(result, "raft log")
    assert max(mib(result, "watchers")) < 1
    assert full == pytest.approx(len(accepted), abs=1.5)
    assert alarmed == pytest.approx(full + 20, abs=1)


def test_bulk_call_that_reaches_the_quota_is_mirrored():
    def experiment(etcd):
        with pytest.raises(ClientError, match="space exceeded"):
            etcd.put_all((b"%d" % n, bytes(200 * KIB)) for n in range(2000))

    (raft_log,) = mib(on_etcd(experiment, quota_backend_bytes=16 * MIB), "raft log")
    assert raft_log > 12


def test_writes_do_not_wait_for_the_second_etcd_and_are_copied():
    def experiment(etcd):
        second, request = second_of(etcd), PutRequest()
        second.member.pause()
        for request.key in b"a", b"b", b"c":
            etcd.call("KV/Put", request, PutResponse)
        second.member.resume()
        assert second_of(etcd).range("", prefix=True).count == 3

    on_etcd(experiment)


def test_stacks_of_watch_streams_are_a_part_of_the_garbage_row():
    def experiment(etcd):
        yield
        for _ in range(500):
            etcd.watch("key")
        yield

    result = on_etcd(experiment)
    empty, watched = (stage.etcd for stage in result.stages)
    assert empty.stack_bytes < 2 * MIB < 6 * MIB < watched.stack_bytes
    assert watched.stack_bytes < watched.sizes["garbage and runtime"]
    assert re.search(r"runtime .*\n    of which stacks .*\n  mapped", str(result))
    assert "\nstacks: " in result.summary


def leave_ranges_unread(etcd):
    request = RangeRequest(key=b"/big/", range_end=b"/big0")
    etcd.unread = [etcd.send_range(request) for _ in range(3)]
    etcd.wait_for_range()


def leave_a_future_unread(etcd):
    etcd.begin_range(b"/big/", b"/big0").exception()  # waits for the response


@pytest.mark.parametrize("send", [leave_a_future_unread, leave_ranges_unread])
def test_unread_range_after_the_last_yield_gets_a_note(send):
    def experiment(etcd):
        yield
        send(etcd)

    assert "after the last yield" in on_etcd(experiment).summary


def test_experiment_may_catch_ctrl_c_in_a_write(monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    def experiment(etcd):
        with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
            patch.setattr(etcd.mirror, "repeat", interrupt)
            etcd.put("key")

    assert "?" not in str(on_etcd(experiment))
    assert "miniet-mirror" not in [thread.name for thread in threading.enumerate()]


def test_error_for_an_expired_lease_explains_the_real_clock():
    with pytest.raises(ClientError) as raised:
        on_etcd(lambda etcd: etcd.put("key", lease=7))
    assert raised.value.__notes__[0].endswith("may need a longer TTL")


def kill_second(etcd):
    second_of(etcd).member.kill()
    etcd.put("key")
    etcd.watch("key").cancel()
    etcd.restart()


def write_with_another_client(etcd):
    with EtcdClient(etcd.endpoint.address) as other:
        other.put("key", bytes(MIB))


def watch_with_another_client(etcd):
    other = EtcdClient(etcd.endpoint.address)
    return other, other.watch("key")


def grant_a_lease_that_the_second_already_has(etcd):
    second_of(etcd).grant(60, lease=7)
    etcd.grant(60, lease=7)


@pytest.mark.parametrize(
    ("disturb", "reason"),
    [
        (kill_second, "failed"),
        (write_with_another_client, "own client"),
        (watch_with_another_client, "own client"),
        (grant_a_lease_that_the_second_already_has, "responded to a LeaseGrant with"),
    ],
)
def test_heap_is_reported_as_unknown_once_the_second_etcd_differs(disturb, reason):
    def experiment(etcd):
        yield "before"
        kept = disturb(etcd)
        yield "after"
        del kept

    result = on_etcd(experiment)
    before, after = (stage.etcd for stage in result.stages)
    assert before.heap_bytes < MIB < after.sizes["RSS"]
    assert after.heap_bytes is after.sizes.get("raft log") is after.lease_count is None
    assert re.search(r"raft log +0.0 +\?\n", str(result))
    assert re.fullmatch(rf"The rows with \? are unknown.* {reason}.*", summary(result))


def grant_leases(etcd):
    for _ in range(50):
        etcd.lease(600)


def revoke_leases(etcd):
    for _ in range(50):
        etcd.revoke(etcd.lease(600))


def send_oversized_requests(etcd):
    for size in 3 * MIB, 1600 * KIB:  # gRPC rejects the first, and etcd the second
        with pytest.raises(ClientError, match="large"):
            etcd.put("key", bytes(size))


def write_and_crash(etcd):
    grant_leases(etcd)
    etcd.member.kill()
    etcd.restart()


def write_and_restart(etcd):
    grant_leases(etcd)
    etcd.restart()


@pytest.mark.parametrize(
    ("release", "before"),
    [
        *((release, grant_leases) for release in ("3.4", "3.5", "3.6", "3.7")),
        ("3.6", revoke_leases),
        ("3.6", write_and_restart),
        ("3.6", write_and_crash),
        ("3.6", send_oversized_requests),
    ],
)
def test_one_write_of_another_client_is_noticed_after_any_own_requests(release, before):
    def experiment(etcd):
        before(etcd)
        yield
        write_with_another_client(etcd)
        yield

    own, other = (stage.etcd for stage in on_etcd(experiment, release).stages)
    assert own.heap_bytes is not None
    assert other.heap_bytes is None


@pytest.mark.parametrize("has_crashed", [False, True])
def test_write_of_another_client_is_noticed_after_a_restart(has_crashed):
    def experiment(etcd):
        write_with_another_client(etcd)
        if has_crashed:
            etcd.member.kill()
        etcd.restart()

    assert "own client" in summary(on_etcd(experiment))


def test_write_of_another_client_is_noticed_after_only_the_first_etcd_restarted():
    def experiment(etcd):
        grant_leases(etcd)
        etcd.member.restart()
        write_with_another_client(etcd)

    assert "own client" in summary(on_etcd(experiment))


def expire_only_on_the_first_etcd(etcd, leases):
    while etcd.leases():
        for lease in leases:
            second_of(etcd).keep_alive(lease)


@contextmanager
def renewed_on_the_second_etcd(etcd, leases):
    """Keep the leases alive during a block, however long a reading takes."""

    def renew():
        with suppress(ClientError):  # the comparison has stopped the second etcd
            while not is_over.wait(0.1):
                for lease in leases:
                    second.keep_alive(lease)

    second, is_over = second_of(etcd), threading.Event()
    with ThreadPoolExecutor(1) as thread:
        thread.submit(renew)
        try:
            yield
        finally:
            is_over.set()


def test_leases_that_expire_sooner_on_the_first_etcd_explain_only_their_own_entries():
    def experiment(etcd):
        leases = [etcd.lease(2) for _ in range(30)]
        for lease in leases:
            etcd.put(f"/nodes/{lease}", lease=lease)
        expire_only_on_the_first_etcd(etcd, leases)
        with EtcdClient(etcd.endpoint.address) as reader:
            reader.txn(TxnRequest(success=[{"request_range": {"key": b"key"}}]))
        assert etcd.revision() > second_of(etcd).revision()
        with renewed_on_the_second_etcd(etcd, leases):
            yield
            write_with_another_client(etcd)
            yield

    own, other = (stage.etcd for stage in on_etcd(experiment).stages)
    assert own.heap_bytes is not None
    assert other.heap_bytes is None


def test_lease_that_expired_only_on_the_first_etcd_may_be_revoked_and_granted_again():
    def experiment(etcd):
        leases = [etcd.lease(2) for _ in range(30)]
        expire_only_on_the_first_etcd(etcd, leases)
        for lease in leases:
            with pytest.raises(ClientError, match="not found"):
                etcd.revoke(lease)
            etcd.grant(600, lease=lease)

    assert "?" not in str(on_etcd(experiment))


def test_leases_may_expire_before_the_responses_to_their_grants_arrive(monkeypatch):
    def call_slowly(client, method, *arguments, **options):
        response = call(client, method, *arguments, **options)
        if method.endswith("LeaseGrant") and isinstance(client, MirroredCalls):
            while client._has_lease(response.ID):
                time.sleep(0.05)
            all_expired.wait(60)
        return response

    def experiment(etcd):
        with ThreadPoolExecutor(20) as pool:
            list(pool.map(etcd.lease, [2] * 20))

    call, all_expired = EtcdCalls.call, threading.Barrier(20)
    monkeypatch.setattr(EtcdCalls, "call", call_slowly)
    assert "?" not in str(on_etcd(experiment))


def test_experiment_with_its_own_client_gets_its_heap_from_the_first_etcd():
    def write(client):
        for _ in range(20):
            client.put("key", bytes(MIB))

    def experiment(etcd):
        yield "before"
        if isinstance(etcd, miniet.ToyNode):
            write(etcd)
        else:
            with EtcdClient(etcd.endpoint.address) as other:
                write(other)
        yield "after"

    result = miniet.compare_memory(experiment, binary_of("3.6"))
    assert 20 * MIB < result.stages[1].etcd.heap_bytes < 45 * MIB
    assert mib(result, "raft log") == pytest.approx([0, 20], abs=8)
    assert re.search("own client.* forces garbage collections", summary(result))


@pytest.mark.parametrize("node", [True, False])
def test_experiment_runs_if_only_the_first_etcd_starts(monkeypatch, node):
    def cluster(*arguments, flags, **options):
        if "--quota-backend-bytes=-1" in flags:
            flags = [*flags, "--heartbeat-interval=100000"]
        return miniet.Cluster(*arguments, flags=flags, **options)

    def experiment(etcd):
        etcd.watch("key")
        etcd.put("key", bytes(MIB))
        etcd.restart()

    monkeypatch.setattr("miniet.tools.comparison.run.Cluster", cluster)
    result = miniet.compare_memory(experiment, binary_of("3.6"), node=node)
    assert (result.stages[0].etcd.heap_bytes is not None) == node
    assert re.search("did not start .*heartbeat-interval", summary(result))


def test_second_etcd_frees_its_disk_space_before_the_first_needs_it(monkeypatch):
    def experiment(etcd):
        directory = second_of(etcd).member.data_dir
        for free_mib, has_second in (200, True), (100, False):
            usage = SimpleNamespace(free=free_mib * MIB)
            monkeypatch.setattr("shutil.disk_usage", lambda _, usage=usage: usage)
            etcd.put("key")
            assert directory.exists() == has_second

    assert "the disk was nearly full" in summary(on_etcd(experiment))


def test_only_the_first_etcd_listens_on_the_metrics_url():
    with socket.create_server(("127.0.0.1", 0)) as unused:
        url = f"http://127.0.0.1:{unused.getsockname()[1]}"
    result = on_etcd(lambda etcd: etcd.put("key"), listen_metrics_urls=url)
    assert "?" not in str(result)


def test_flags_reach_etcd_under_their_own_names_and_under_those_of_server():
    def experiment(etcd):
        command.extend(debug_vars(etcd)["cmdline"])

    command = []
    on_etcd(
        experiment,
        "3.5",
        auto_compaction_retention=1,
        backend_batch_interval="50ms",
        compaction_batch_limit=500,
        backend_batch_limit=None,
        max_wals=2,
        unsafe_no_fsync=True,
    )
    assert {
        "--auto-compaction-retention=1",
        "--backend-batch-interval=50ms",
        "--experimental-compaction-batch-limit=500",
        "--max-wals=2",
        "--unsafe-no-fsync=True",
    } <= {*command}


@pytest.mark.traced
@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_node_and_etcd_start_at_the_same_index_and_revision(release):
    def experiment(etcd):
        is_node = isinstance(etcd, miniet.ToyNode)
        index = etcd.raft_log.last_index() if is_node else etcd.status().raftIndex
        starts.append((index, etcd.revision()))

    starts = []
    miniet.compare_memory(experiment, binary_of(release))
    miniet.compare_memory(experiment, emulate=release)
    assert starts == [(4, 1)] * 3


def test_value_that_etcd_rejects_leaves_no_process(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with pytest.raises(miniet.StartError, match=r"invalid value .*max-wals"):
        on_etcd(lambda etcd: None, max_wals="many")
    assert os.listdir(tmp_path) == []
