"""`check_history` blames the server only for what the server did by itself."""

import os
import signal
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

import pytest

import miniet
from miniet.client import ClientError
from miniet.mvcc import Store
from miniet.server.rpc.rpc_errors import STATUSES, CallError, Code
from miniet.server.services.kv import KvService
from miniet.testing import check_history, remote, targets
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
    Txn,
    Watch,
)
from tests.conformance.disturbed_histories import running
from tests.unit.testing.test_handwritten import once

PUT = Put("a", "1")
WITH_OUTAGE = [PUT, PUT, PUT, Compact(4), PUT]
USERS = {"users": {"app": "secret"}, "bcrypt_cost": 4}


def as_outage(action):
    """Return an outage that runs an action. Unlike `after`, no read follows it."""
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


def test_injected_error_in_the_read_around_after_is_not_taken_for_a_compaction():
    with running("server") as (etcd, controls):
        fail = once(0, lambda: controls.enter(etcd.failing("Range", "OUT_OF_RANGE")))
        with pytest.raises(ValueError, match="injected an error into Range"):
            check_history([PUT, PUT], etcd, after=fail)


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
        client = server.client()
        os.kill(getattr(server, "leader", server).pid, signal.SIGKILL)
        return client.put("a")

    monkeypatch.setattr(remote.Remote, "_call", crash)
    with (
        running(kind) as (server, _),
        pytest.raises(AssertionError, match="Violated: The server keeps running"),
    ):
        check_history([PUT], server)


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
# The 500 later keys raise the bound on the pauses to 25 s, far above the 0.5 s needed.
SLOW_HISTORY = [
    *(Compact(1), *[LARGE] * 10),
    *(Txn((), [Put(f"k{n}/{m}") for m in range(100)]) for n in range(5)),
    *(Compact(11), MeasureSpace()),
]


@pytest.fixture
def impatient(monkeypatch):
    """Give a compaction 20 ms instead of 10 s, in addition to its pauses."""
    monkeypatch.setattr(remote, "Remote", partial(remote.Remote, silence_s=0.01))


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
