"""`check_history` blames the server only for what the server did by itself."""

import os
import signal
import threading
from contextlib import ExitStack, contextmanager, nullcontext
from random import Random
from shutil import rmtree
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

import miniet
from miniet.backend.batch_tx import BatchTx
from miniet.client import ClientError
from miniet.embedded import controls as embedded_controls
from miniet.embedded.cluster.real_etcd import RealEtcd
from miniet.mvcc import Store
from miniet.server.rpc.rpc_errors import STATUSES, CallError, Code
from miniet.server.services.kv import KvService
from miniet.testing import Model, check_history, remote, targets
from miniet.testing.api import (
    Compact,
    DeleteRange,
    Grant,
    MeasureSpace,
    OpenWatcher,
    Put,
    Range,
    ReadEvents,
    Restart,
    Revoke,
    Watch,
)
from miniet.testing.generator import random_history
from miniet.testing.outages import eventually
from miniet.testing.space import compaction_batches
from tests.conformance.disturbed_histories import running
from tests.support.binaries import find_binary
from tests.unit.testing.test_handwritten import once

PUT = Put("a", "1")
WITH_OUTAGE = [PUT, PUT, PUT, Compact(4), PUT]
USERS = {"users": {"app": "secret"}, "bcrypt_cost": 4}


def as_outage(action):
    """Return an outage that runs an action when it begins."""
    return lambda: nullcontext(action())


def fail_by_itself(monkeypatch, code, message):
    """Make the next server that starts fail each DeleteRange, as a bug would."""

    async def delete_range(*_):
        raise CallError(code, message)

    monkeypatch.setattr(KvService, "delete_range", delete_range)


# ---- injected faults


@pytest.mark.parametrize("fault", ["failing", "losing_responses"])
@pytest.mark.parametrize(
    "code", ["INTERNAL", "OUT_OF_RANGE", "RESOURCE_EXHAUSTED", "UNAVAILABLE"]
)
def test_injected_error_is_blamed_on_the_test(etcd, fault, code):
    with (
        getattr(etcd, fault)("Put", code, times=1),
        pytest.raises(ValueError, match="the test has injected an error into Put"),
    ):
        check_history([PUT], etcd)


@pytest.mark.parametrize(
    ("method", "request_"),
    [
        ("Watch", OpenWatcher(1, "a")),
        ("Watch", Watch("a")),
        ("Defragment", MeasureSpace()),
    ],
)
def test_injected_error_is_blamed_for_streams_and_measurements(etcd, method, request_):
    with (
        etcd.failing(method, "INTERNAL"),
        pytest.raises(ValueError, match=f"injected an error into {method}"),
    ):
        check_history([PUT, request_], etcd)


@pytest.mark.parametrize("method", ["Put", "Status"])
def test_injected_timeout_is_still_a_miniet_error(etcd, method):
    with (
        etcd.failing(method),
        pytest.raises(miniet.MinietError, match="test has injected"),
    ):
        check_history([PUT], etcd)


def test_write_that_an_injected_error_repeats_is_blamed_on_the_test(etcd_factory):
    etcd = etcd_factory(**USERS)
    with (
        etcd.losing_responses("DeleteRange", "UNAUTHENTICATED", times=1),
        pytest.raises(ValueError, match="injected an error into DeleteRange"),
    ):
        check_history([PUT, DeleteRange("a")], etcd)


KINDS = [
    *("server", "process", "async"),
    *(pytest.param(kind, marks=pytest.mark.extended) for kind in ("cluster", "member")),
]


@pytest.mark.parametrize("after", [None, id])
@pytest.mark.parametrize("kind", KINDS)
def test_range_faults_do_not_reach_a_history_without_a_range(kind, after):
    @contextmanager
    def outage():
        member = getattr(server, "leader", server)
        calls.append(controls.enter(member.recording("Range")))
        controls.enter(member.failing("Range", "OUT_OF_RANGE"))
        yield

    calls = []
    with running(kind) as (server, controls):
        check_history(WITH_OUTAGE, server, outage=outage, after=after)
        assert not calls[0]


@pytest.mark.parametrize("fault", ["failing", "holding_calls"])
def test_range_fault_as_an_outage_does_not_reach_the_check_of_a_wrapper(etcd, fault):
    wrapper = SimpleNamespace(client=lambda: etcd.client())
    check_history(WITH_OUTAGE, wrapper, outage=lambda: getattr(etcd, fault)("Range"))
    assert etcd.client().revision() == 5


def test_injected_error_that_hides_a_write_is_not_taken_for_a_compaction():
    def write_and_fail():
        etcd.load({"other": "1"})
        controls.enter(etcd.failing("Range", "OUT_OF_RANGE"))

    with (
        running("server") as (etcd, controls),
        pytest.raises(ValueError, match="into Range") as raised,
    ):
        check_history([PUT, PUT], etcd, after=once(0, write_and_fail))
    assert str(raised.value).count("injected") == 1


@pytest.mark.patching
@pytest.mark.parametrize("is_process", [False, True])
def test_stuck_server_is_inconclusive_and_does_not_block_the_check(
    monkeypatch, is_process
):
    def get_stuck():
        monkeypatch.setattr(remote, "TIMEOUT_S", 0.05)
        monkeypatch.setattr(embedded_controls, "_PROBE_S", 0.05)
        if is_process:
            os.kill(etcd._run._process.pid, signal.SIGSTOP)  # `stop` resumes it
        else:
            etcd._run._loop.call_soon_threadsafe(is_released.wait)

    is_released = threading.Event()
    with miniet.Server(process=is_process) as etcd, ExitStack() as stack:
        stack.callback(is_released.set)
        with pytest.raises(miniet.MinietError, match="no response within"):
            check_history(WITH_OUTAGE, etcd, outage=as_outage(get_stuck))


def test_server_that_returns_internal_by_itself_is_a_violation(monkeypatch):
    """That holds even if the test injects the same error into other calls."""

    def after(position):
        for method, call in ("DeleteRange", client.delete), ("Put", client.put):
            with etcd.failing(method, "INTERNAL"), pytest.raises(ClientError):
                call("other")

    fail_by_itself(monkeypatch, Code.INTERNAL, "miniet: injected failure")
    with miniet.Server() as etcd, etcd.failing("LeaseGrant", "INTERNAL"):
        client = etcd.client()
        with pytest.raises(AssertionError, match=r"(?s)del a.*Expected: deleted 1"):
            check_history([PUT, DeleteRange("a")], etcd, after=after)


@pytest.mark.parametrize("wrong", ["response", "error"])
def test_error_injected_into_another_client_does_not_hide_a_bug(monkeypatch, wrong):
    call, history = remote.Remote._call, [PUT, DeleteRange("a", prev_kv=True)]

    def call_beside_a_failing_client(self, request):
        with pytest.raises(ClientError):
            etcd.client().delete("other")
        return call(self, DeleteRange("a") if request == history[-1] else request)

    if wrong == "error":
        fail_by_itself(monkeypatch, Code.INTERNAL, "a bug")
    monkeypatch.setattr(remote.Remote, "_call", call_beside_a_failing_client)
    with (
        miniet.Server() as etcd,
        etcd.failing("DeleteRange", "INTERNAL", key="other"),
        pytest.raises(AssertionError, match="Violated: Writes"),
    ):
        check_history(history, etcd)


def test_right_error_text_with_a_wrong_code_is_a_violation(monkeypatch):
    text = "etcdserver: mvcc: required revision has been compacted"
    fail_by_itself(monkeypatch, Code.UNKNOWN, text)
    with (
        miniet.Server() as etcd,
        pytest.raises(AssertionError, match="gRPC code UNKNOWN, not OUT_OF_RANGE"),
    ):
        check_history([DeleteRange("a")], etcd)


# ---- other controls


@pytest.mark.parametrize("last", [PUT, Watch("a"), Restart(), MeasureSpace()], ids=repr)
def test_closed_node_is_blamed_on_the_test(last):
    with miniet.ToyNode() as node, pytest.raises(ValueError, match="test has closed"):
        check_history([PUT, last], node, after=lambda _: node.close())


def test_after_may_close_the_node_after_the_last_request():
    with miniet.ToyNode() as node:
        check_history([PUT, Range("a")], node, after=once(1, node.close))
        assert "closed" in repr(node)


def test_reset_during_an_outage_is_blamed_on_the_test(etcd):
    with pytest.raises(ValueError, match="has been reset"):
        check_history(WITH_OUTAGE, etcd, outage=as_outage(etcd.reset))


def stop_and_start(etcd):
    etcd.stop()
    etcd.start()


def outage_that_restarts(etcd, step):
    @contextmanager
    def outage():
        if step == "begin":
            stop_and_start(etcd)
        yield
        if step == "end":
            stop_and_start(etcd)

    return outage


@pytest.mark.parametrize("is_wrapped", [False, True])
@pytest.mark.parametrize("step", ["begin", "end"])
def test_outage_that_loses_the_data_is_blamed_on_the_test(step, is_wrapped):
    with miniet.Server() as etcd:
        server = SimpleNamespace(client=lambda: etcd.client()) if is_wrapped else etcd
        with pytest.raises(ValueError, match="without a data_dir"):
            check_history(WITH_OUTAGE, server, outage=outage_that_restarts(etcd, step))


@pytest.mark.parametrize("step", ["begin", "end"])
def test_outage_may_stop_and_start_a_server_that_keeps_its_data(tmp_path, step):
    with miniet.Server(tmp_path) as etcd:
        check_history(WITH_OUTAGE, etcd, outage=outage_that_restarts(etcd, step))
        assert etcd.client().revision() == 5


def test_data_directory_that_loses_revisions_in_an_outage_is_a_violation(tmp_path):
    @contextmanager
    def outage():
        yield
        etcd.stop()
        rmtree(tmp_path / "data")  # etcd's bug 17780 can also go back to revision 1
        etcd.start()

    with (
        miniet.Server(tmp_path / "data") as etcd,
        pytest.raises(AssertionError, match="Violated: Writes"),
    ):
        check_history(WITH_OUTAGE, etcd, outage=outage)


def test_write_behind_a_mock_is_blamed_on_the_test(etcd):
    mock = MagicMock(client=Mock(side_effect=etcd.client))
    with pytest.raises(ValueError, match="is at revision 3, but the history at 2"):
        check_history([PUT, PUT], mock, after=lambda _: etcd.load({"b": "1"}))


@pytest.mark.extended
def test_outage_that_loses_a_real_etcds_data_is_blamed_on_the_test():
    binary = find_binary("etcd", "3.6") or pytest.skip("needs etcd 3.6")
    with RealEtcd(binary) as etcd, pytest.raises(ValueError, match="without a data_d"):
        check_history(WITH_OUTAGE, etcd, outage=outage_that_restarts(etcd, "end"))


def test_outage_may_lose_the_data_after_the_last_request():
    with miniet.Server() as etcd:
        check_history(WITH_OUTAGE[:-1], etcd, outage=outage_that_restarts(etcd, "end"))
        assert etcd.dump() == {}


def test_reset_of_an_empty_server_does_not_hide_a_later_bug(monkeypatch):
    fail_by_itself(monkeypatch, Code.INTERNAL, "a bug")
    history = [Range("a"), PUT, DeleteRange("a")]
    with miniet.Server() as etcd, pytest.raises(AssertionError, match="a bug"):
        check_history(history, etcd, after=once(0, etcd.reset))


def test_restart_that_loses_the_data_is_a_violation(etcd):
    forgetful = SimpleNamespace(client=etcd.client, restart=etcd.reset)
    with pytest.raises(AssertionError, match="Violated: A read"):
        check_history([PUT, Restart(), Range("a")], forgetful, after=id)


@pytest.mark.parametrize(
    ("history", "control", "text"),
    [
        ([Grant(1, 60), Revoke(1)], lambda etcd: etcd.advance(99), "has expired"),
        (
            [OpenWatcher(1, "a"), PUT, ReadEvents()],
            lambda etcd: etcd.cancel_watches(),
            "cancel_watches",
        ),
    ],
)
def test_controls_of_an_async_server_are_blamed_on_the_test(history, control, text):
    with (
        running("async") as (etcd, controls),
        pytest.raises(ValueError, match=text),
    ):
        check_history(history, etcd, after=lambda _: controls.wait(control(etcd)))


@pytest.mark.extended
def test_killed_member_is_not_a_violation():
    with (
        running("member") as (member, _),
        pytest.raises(miniet.NotRunningError, match="infra1 is stopped"),
    ):
        check_history(WITH_OUTAGE, member, outage=as_outage(member.kill))


@pytest.mark.extended
@pytest.mark.patching
@pytest.mark.parametrize("kind", ["cluster", "member"])
def test_member_that_dies_during_a_request_is_a_violation(kind, monkeypatch):
    def crash(self, request):
        client = self._host.client()
        os.kill(getattr(server, "leader", server).pid, signal.SIGKILL)
        return client.put("a")

    monkeypatch.setattr(remote.Remote, "_call", crash)
    with (
        running(kind) as (server, _),
        pytest.raises(AssertionError, match="Violated: The server keeps running"),
    ):
        check_history([PUT], server)


@pytest.mark.extended
def test_dead_follower_is_not_blamed_for_an_error_of_the_leader(etcd_cluster_factory):
    cluster = etcd_cluster_factory(3)
    follower = next(each for each in cluster.members if each is not cluster.leader)
    os.kill(follower.pid, signal.SIGKILL)
    with (
        cluster.leader.failing("Put", "INTERNAL"),
        pytest.raises(ValueError, match="injected"),
    ):
        check_history([PUT], cluster)


# ---- the server's state


def test_nospace_is_named_instead_of_calling_the_history_invalid(etcd):
    with etcd.no_space(), pytest.raises(ValueError, match="NOSPACE alarm") as raised:
        check_history([Range("a"), PUT], etcd)
    assert raised.match(r"^the server rejects Put.*history\[1\]")


@pytest.mark.parametrize("release", ["3.4", "3.6"])
def test_expired_token_is_named_instead_of_calling_the_history_invalid(
    etcd_factory, release
):
    etcd = etcd_factory(emulate=release, **USERS)
    history = [OpenWatcher(1, "a"), OpenWatcher(2, "a")]
    with pytest.raises(ValueError, match=r"^the server rejects.*token has expired"):
        check_history(history, etcd, after=lambda _: etcd.advance(400))


@pytest.mark.parametrize("text", sorted({*targets._STATES} - {"invalid auth token"}))
def test_each_rejection_for_a_state_names_that_state(monkeypatch, text):
    [status] = {each for each in STATUSES.values() if each.message.endswith(text)}
    fail_by_itself(monkeypatch, status.code, status.message)
    with miniet.Server() as etcd, pytest.raises(ValueError, match=text) as raised:
        check_history([DeleteRange("a")], etcd)
    assert str(raised.value).endswith(targets._STATES[text])


def test_watch_logs_in_again_after_a_restart(etcd_factory):
    etcd = etcd_factory(**USERS)
    check_history([PUT, Restart(), Watch("a")], etcd)
    assert etcd.statistics().watch.events_total == 1


# ---- slow compactions

LARGE = Put("a", b"1".zfill(100_000))
SLOW_HISTORY = [*[LARGE] * 10, Compact(11), MeasureSpace()]


@pytest.fixture
def impatient(monkeypatch):
    shorten_the_wait(monkeypatch)


def shorten_the_wait(monkeypatch):
    """Give a compaction 20 ms instead of 10 s, and 40 times its pauses as a margin."""

    def create(host, pauses_s, kind=remote.Remote):
        return kind(host, silence_s=0.01, pauses_s=lambda: 40 * pauses_s())

    monkeypatch.setattr(remote, "Remote", create)


def paced(kind, interval_s):
    return running(
        kind, compaction_batch_limit=1, compaction_sleep_interval_s=interval_s
    )


@pytest.mark.parametrize(
    "kind", ["server", "async", pytest.param("cluster", marks=pytest.mark.extended)]
)
def test_check_waits_for_a_compaction_that_the_flags_slow_down(impatient, kind):
    with paced(kind, 0.05) as (server, _):
        check_history(SLOW_HISTORY, server)
        assert server.client().status().dbSize < 300_000


@pytest.mark.parametrize("seed", range(8))
def test_bound_on_the_pauses_is_close_to_their_number(seed):
    history = random_history(Random(seed), 30, restarts=False)
    model = Model()
    for request in history:
        model.apply(request)
    with paced("server", 0.0001) as (etcd, _):
        check_history(history, etcd)
        assert eventually(lambda: not etcd.statistics().store.compaction_count)
        pause_count = etcd._server._driver._pauses_begun
    assert pause_count <= compaction_batches(model, 1) <= 2 * pause_count + 10


@pytest.mark.extended
def test_members_compaction_flags_are_read_as_etcd_reads_them(etcd_cluster_factory):
    cluster = etcd_cluster_factory(
        1,
        flags=["--experimental-compaction-batch-limit", "2_000"],
        environment={"ETCD_COMPACTION_SLEEP_INTERVAL": "1m"},
    )
    config = cluster.leader._compaction_config()
    assert config.compaction_batch_limit == 2000
    assert config.compaction_sleep_interval_s == 60


def test_flag_that_miniet_cannot_parse_counts_as_the_default(tmp_path):
    command = [tmp_path / "etcd", "--compaction-batch-limit=-1"]
    member = miniet.Member("etcd", command, "127.0.0.1:1", tmp_path, {}, 0, bool)
    assert member._compaction_config().compaction_batch_limit == 1000


def test_compaction_that_the_flags_make_too_slow_is_inconclusive(impatient):
    with (
        paced("server", 3600) as (etcd, _),
        pytest.raises(miniet.MinietError, match=r"inconclusive.*_interval_s$"),
    ):
        check_history(SLOW_HISTORY, etcd, after=id)


@pytest.mark.patching
@pytest.mark.parametrize(
    "flags",
    [
        {},
        {"compaction_batch_limit": 1, "compaction_sleep_interval_s": 0.001},
        {"compaction_sleep_interval_s": 3600},  # the first batch should finish it
    ],
    ids=repr,
)
def test_compaction_that_never_finishes_is_a_violation(impatient, monkeypatch, flags):
    monkeypatch.setattr(Store, "step_compaction", lambda *_, **__: True)
    monkeypatch.setattr(Store, "is_compaction_pause_due", True)
    with (
        miniet.Server(**flags) as etcd,
        pytest.raises(AssertionError, match="Violated: Compaction and defrag"),
    ):
        check_history(SLOW_HISTORY, etcd)


@pytest.mark.patching
def test_leak_is_a_violation_behind_a_spy(impatient, monkeypatch):
    monkeypatch.setattr(BatchTx, "delete", lambda *_: None)
    with miniet.Server() as etcd, pytest.raises(AssertionError, match="Violated: Comp"):
        check_history(SLOW_HISTORY, Mock(wraps=etcd))
