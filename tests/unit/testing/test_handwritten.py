"""Handwritten histories: edge values, mistakes, and changes beside the history."""

from contextlib import contextmanager
from dataclasses import MISSING, fields, replace
from itertools import permutations
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from miniet import ToyNode
from miniet.errors import MinietError
from miniet.mvcc import Store
from miniet.pb import rpc_pb2
from miniet.releases import CURRENT
from miniet.testing import Model, api, check_cache, check_history
from miniet.testing.api import (
    CancelWatcher,
    Compact,
    Compare,
    CompareTarget,
    DeleteRange,
    Grant,
    HashKV,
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
from miniet.testing.etcdctl import commands
from miniet.testing.node_target import NodeTarget
from miniet.testing.properties import InvalidRequestError
from miniet.testing.remote import Remote
from miniet.testing.responses import describe, with_ties_as_in
from miniet.testing.space import size_limit
from miniet.testing.validation import NESTING_MAX, normalized

PUT = Put("a", "1")


def nested(depth):
    return Txn(success=(nested(depth - 1),)) if depth else Range("a")


@pytest.fixture(params=["node", "server"])
def member(request, etcd_factory):
    if request.param == "server":
        yield etcd_factory(clock="frozen")
    else:
        with ToyNode() as node:
            yield node


def client_of(member):
    return member if isinstance(member, ToyNode) else member.client()


# ---- edge values that etcd accepts

ACCEPTED = {
    "compaction at 0": [PUT, Compact(0), HashKV(), Compact(0), Restart(), HashKV()],
    "negative revisions": [PUT, PUT, Compact(3, True), HashKV(-3), Compact(-1)],
    "watch from 0": [PUT, PUT, Compact(3), Watch("a", start_revision=0)],
    "watch of the empty key": [Put("\0"), Watch("")],
    "last event is a compacted deletion": [
        *(PUT, DeleteRange("a"), Compact(3, True)),
        Watch("a", start_revision=3),
    ],
    "last event is replaced in its txn": [
        *(Txn(success=(PUT, DeleteRange("a", "\0"))), Compact(2, True)),
        Watch("a", start_revision=2, no_delete=True),
    ],
    "None": [Put("a", None, None), Range("a", None, None), Txn(None, [Range("a")])],
    "None as an operand": [
        Put("a"),
        Txn([Compare("a", target=each, operand=None) for each in CompareTarget]),
        Txn([Compare("a", target="VALUE", operand=None)], [Put("b")]),
    ],
    "bytearray": [Put(bytearray(b"a"), memoryview(b"1")), Range("a")],
    "names": [
        *(Put("b"), PUT, Range("a", "z", sort_order="DESCEND", sort_target="MOD")),
        Txn((Compare("a", result="GREATER", target="VALUE", operand="0"),)),
    ],
    "ties": [
        *(Put(f"k{number}", str(number % 3)) for number in range(40)),
        Range("k", "l", sort_order="DESCEND", sort_target="VERSION"),
        Txn((), (Range("k", "l", 17, 0, "ASCEND", "VALUE", keys_only=True),)),
    ],
    "deepest txn": [PUT, nested(NESTING_MAX)],
}


@pytest.mark.parametrize("release", CURRENT)
@pytest.mark.parametrize("name", ACCEPTED)
def test_history_with_edge_values_passes_on_a_toy_node(name, release):
    with ToyNode(emulate=release) as node:
        check_history(ACCEPTED[name], node)


@pytest.mark.parametrize("release", ["3.4", "3.6"])
def test_history_with_edge_values_passes_on_a_server(etcd_factory, release):
    etcd = etcd_factory(emulate=release)
    for history in ACCEPTED.values():
        check_history(history, etcd)
        etcd.reset()


def accepted_values(field):
    if field.name in api.ENUM_OF_FIELD:
        return [each.name for each in api.ENUM_OF_FIELD[field.name]]
    if isinstance(field.default, tuple):
        return [[Compare("a")] if field.name == "compare" else [PUT]]
    return ["b"] if field.name in ("key", "range_end", "value") else [field.default + 1]


@pytest.mark.parametrize(
    "base",
    [
        *(kind("a") for kind in (Put, Range, DeleteRange, Compare, Watch)),
        *(Txn(), Grant(1), Compact(1), HashKV(), Restart(), OpenWatcher(1, "a")),
    ],
    ids=repr,
)
def test_none_is_the_default_with_each_value_of_another_field(base):
    def sent(**values):
        request = replace(base, **values)
        return normalized([Txn([request]) if isinstance(base, Compare) else request])

    optional = [each for each in fields(base) if each.default is not MISSING]
    assert sent(**{each.name: None for each in optional}) == sent()
    for field, other in permutations(optional, 2):
        for value in accepted_values(other):
            values = {other.name: value}
            if value == "VALUE" and other.name == "target":
                values["operand"] = ""
            assert sent(**values | {field.name: None}) == sent(**values)


def test_watcher_id_may_be_a_string(etcd):
    check_history([OpenWatcher("w", "a"), PUT, ReadEvents(), CancelWatcher("w")], etcd)


def test_enum_fields_accept_names_as_strings():
    model = Model()
    for key in "ba":
        model.apply(Put(key))
    found = model.apply(Range("a", "z", sort_order="ASCEND", sort_target="MOD"))
    assert [pair.key for pair in found.pairs] == [b"b", b"a"]


@pytest.mark.parametrize("target", [2, CompareTarget.MOD, "MOD"])
def test_request_repr_uses_enum_names_and_round_trips_through_eval(target):
    txn = Txn((Compare("a", target=target),), (Range("a", sort_order=2),))
    assert "target='MOD'" in repr(txn)
    assert "sort_order='DESCEND'" in repr(txn)
    assert eval(repr(txn), vars(api)) == txn


def test_sorted_range_may_differ_from_the_model_only_in_ties():
    model = Model()
    for key, value in "a1", "b2", "c2", "d2", "e3":
        model.apply(Put(key, value))
    pairs = {pair.key.decode(): pair for pair in model.pairs(model.revision)}
    expected = model.apply(Range("a", "z", 3, 0, "ASCEND", "VALUE"))

    def is_accepted(keys):
        actual = replace(expected, pairs=[pairs[key] for key in keys])
        return describe(with_ties_as_in(actual, expected)) == describe(actual)

    assert all(map(is_accepted, ["abc", "acb", "adb"]))
    assert not any(map(is_accepted, ["bac", "abe", "abb", "ab", "abcd", "bcd"]))


def test_requests_with_negative_numbers_print_as_comments():
    history = [Grant(-1), Put("a", lease=-1), Compact(-1), Grant(1, -5), Revoke(-1)]
    assert all(line.startswith("# Send ") for line in commands(history))


# ---- mistakes

MISTAKES = [
    (Put(1), TypeError, ": Put.key takes str or bytes, not 1"),
    (Put(None), TypeError, ": Put.key takes str or bytes, not None"),
    (Put("a", "1", True), TypeError, ": Put.lease takes an integer, not True"),
    (Put("a", prev_kv="no"), TypeError, ": Put.prev_kv takes True or False, not 'no'"),
    (Grant(1, 1.5), TypeError, ": Grant.ttl_s takes an integer, not 1.5"),
    (Compact(2**63), ValueError, ": Compact.revision is out of range"),
    (Range("a", sort_order="up"), ValueError, ": Range.sort_order takes one of 'NONE'"),
    (Range("a", sort_target=9), ValueError, ": Range.sort_target takes one of 'KEY'"),
    (Range("a", sort_order=CompareTarget.MOD), ValueError, ": Range.sort_order takes"),
    (Grant(0), ValueError, ": Grant.lease_id takes a nonzero ID"),
    (Watch("a", start_revision=-1), ValueError, ": Watch.start_revision takes a"),
    (OpenWatcher(1, "a", count=-1), ValueError, ": OpenWatcher.count takes 0 to"),
    (OpenWatcher(1, "a", count=10**9), ValueError, ": OpenWatcher.count takes 0 to"),
    (Compare("a"), TypeError, ": Compare(key=b'a') is not a request"),
    (Txn(success={"a": "1"}), TypeError, ": Txn.success takes a tuple of Put or"),
    (Txn(success=PUT), TypeError, ": Txn.success takes a tuple of Put or"),
    (Txn((PUT,)), TypeError, ": Txn.compare takes a tuple of Compare, but item 0"),
    (
        Txn((Compare("a", operand="1"),)),
        TypeError,
        ".compare[0]: Compare.operand takes an integer, not b'1', because its target",
    ),
    (
        Txn((Compare("a", target="VALUE"),)),
        TypeError,
        ".compare[0]: Compare.operand takes str or bytes, not 0",
    ),
    (
        Txn(failure=(PUT, Txn(success=(Range("a", limit="1"),)))),
        TypeError,
        ".failure[1].success[0]: Range.limit takes an integer, not '1'",
    ),
    (nested(NESTING_MAX + 1), ValueError, ": txns are nested more than 49 deep"),
    (Txn(success=(Range(""),)), InvalidRequestError, ".success[0]: Range.key is empty"),
    (Put("a", "1", ignore_value=True), InvalidRequestError, ": Put.value must be"),
    (Put("a", lease=1, ignore_lease=True), InvalidRequestError, ": Put.lease must be"),
    (Watch("a", "a"), InvalidRequestError, ": Watch.range_end must be above key"),
    (Txn(success=(PUT, PUT)), InvalidRequestError, ": a branch of the Txn writes the"),
]


@pytest.fixture(scope="module")
def second(etcd_server):
    """A second endpoint, which is shared because it runs in its own process."""
    with etcd_server.second_endpoint() as endpoint:
        yield endpoint


@pytest.mark.parametrize(
    ("mistake", "error", "text"), MISTAKES, ids=[text for *_, text in MISTAKES]
)
def test_invalid_history_item_is_reported_before_anything_is_sent(
    etcd, second, mistake, error, text
):
    for check, rest in (check_history, ()), (check_cache, (second, dict)):
        with pytest.raises(error) as raised:
            check([PUT, mistake], etcd, *rest)
        assert f"history[1]{text}" in str(raised.value)
    assert etcd.client().revision() == 1


def test_single_request_instead_of_a_list_raises_type_error(etcd):
    with pytest.raises(TypeError, match="a history is a list of requests"):
        check_history(PUT, etcd)


@pytest.mark.parametrize("name", ["after", "outage"])
def test_callback_must_be_a_function(etcd, name):
    with pytest.raises(TypeError, match=f"{name} takes a function"):
        check_history([PUT], etcd, **{name: 5})


def test_request_beyond_a_server_limit_is_reported_with_its_position(etcd_factory):
    history = [PUT, Txn(success=(Put("a"), Put("b")))]
    with pytest.raises(ValueError, match=r"too many operations.*history\[1\]"):
        check_history(history, etcd_factory(max_txn_ops=1))


def test_permission_denied_is_a_usage_error_not_a_violation(etcd):
    with (
        etcd.failing("Defragment", "PERMISSION_DENIED"),
        pytest.raises(ValueError, match="the server rejects MeasureSpace"),
    ):
        check_history([MeasureSpace()], etcd)


# ---- changes beside the history


def once(position, action):
    return lambda done: action() if done == position else None


@pytest.mark.parametrize(
    "ending",
    [Put("a", lease=1), Revoke(1), Grant(1), Txn(success=(Put("a", lease=1),))],
    ids=repr,
)
def test_lease_that_expires_during_a_history_raises_value_error(member, ending):
    with pytest.raises(ValueError, match=r"lease 1 has expired before history\[2\]"):
        check_history(
            [Grant(1, 10), PUT, ending], member, after=lambda _: member.advance(6)
        )


def test_lease_expiry_is_not_mistaken_for_another_writer(member):
    history = [Grant(1, 10), Put("a", lease=1), Range("b")]
    with pytest.raises(ValueError, match="lease 1 has expired"):
        check_history(history, member, after=lambda _: member.advance(6))


@pytest.mark.patching
def test_lease_expiry_between_two_requests_raises_value_error(etcd):
    """On a real clock, a lease can expire at any time, and not only in `after`."""
    send = Remote.send

    def slow_send(remote, request):
        etcd.advance(11 * isinstance(request, DeleteRange))
        return send(remote, request)

    with (
        patch.object(Remote, "send", slow_send),
        pytest.raises(ValueError, match="lease 1 has expired"),
    ):
        check_history([Grant(1, 10), Put("a", lease=1), DeleteRange("a")], etcd)


@pytest.mark.extended
def test_lease_expiry_in_a_cluster_raises_value_error(etcd_cluster_factory):
    cluster = etcd_cluster_factory(1)
    with pytest.raises(ValueError, match="lease 1 has expired"):
        check_history(
            [Grant(1, 600), Revoke(1)], cluster, after=lambda _: cluster.advance(700)
        )


def test_check_history_accepts_a_duck_typed_server_wrapper(etcd):
    wrapper = SimpleNamespace(client=etcd.client, restart=etcd.restart, is_running=True)
    check_history([Grant(1), Restart(), Put("a", lease=1)], wrapper, after=id)


def test_lease_grant_or_revoke_in_the_after_callback_raises_value_error(member):
    client = client_of(member)
    grant = once(0, lambda: client.grant(60, lease=1))
    with pytest.raises(ValueError, match=r"lease 1 was granted before history\[1\]"):
        check_history([Range("a"), Grant(1)], member, after=grant)
    client.revoke(1)
    with pytest.raises(ValueError, match=r"lease 1 was revoked before history\[2\]"):
        check_history(
            [Grant(1), PUT, Revoke(1)], member, after=once(0, lambda: client.revoke(1))
        )


def test_lease_revoked_during_an_outage_raises_value_error(etcd):
    @contextmanager
    def outage():
        yield
        etcd.client().revoke(1)

    with pytest.raises(ValueError, match="lease 1 was revoked"):
        check_history([Grant(1), PUT, PUT, Compact(3), Revoke(1)], etcd, outage=outage)


def test_unrelated_lease_grants_and_expiries_are_ignored(member):
    def after(position):
        client_of(member).grant(10, lease=100 + position)
        member.advance(6)

    check_history([Grant(1, 10), PUT, PUT, Grant(2), Revoke(2)], member, after=after)


def test_preexisting_lease_is_an_error_only_if_the_history_uses_its_id(etcd):
    check_history([Grant(1)], etcd)
    with pytest.raises(ValueError, match=r"it has lease 1.*call reset\(\)"):
        check_history([PUT, Put("a", lease=1)], etcd)
    check_history([PUT, Grant(2)], etcd)


@pytest.mark.parametrize("last", [HashKV(), Compact(1)], ids=repr)
def test_check_history_rejects_a_server_that_was_already_compacted_at_revision_1(
    member, last
):
    check_history([Compact(1)], member)
    with pytest.raises(ValueError, match="has compacted more than the history"):
        check_history([PUT, last], member)


@pytest.mark.parametrize("last", [HashKV(2), Compact(1)], ids=repr)
def test_compaction_by_another_client_is_detected_even_at_revision_1(member, last):
    compact = once(0, lambda: client_of(member).compact(1))
    with pytest.raises(ValueError, match="has compacted more than the history"):
        check_history([Compact(0), PUT, last], member, after=compact)


def test_server_reset_in_the_after_callback_raises_value_error(etcd):
    with pytest.raises(ValueError, match="has been reset"):
        check_history([PUT, Range("a")], etcd, after=lambda _: etcd.reset())


@pytest.mark.patching
@pytest.mark.parametrize("has_after", [False, True])
def test_lease_that_the_server_loses_is_a_violation(has_after):
    send = NodeTarget.send

    def forgetful_send(target, request):
        if isinstance(request, Restart):
            node.revoke(1)
        return send(target, request)

    after = (lambda _: node.advance(1)) if has_after else None
    with (
        ToyNode() as node,
        patch.object(NodeTarget, "send", forgetful_send),
        pytest.raises(AssertionError, match="Violated: Leases are granted"),
    ):
        check_history([Grant(1, 10), Restart(), PUT, Revoke(1)], node, after=after)


@pytest.mark.patching
def test_compacting_more_than_requested_is_reported_as_a_possible_server_bug(member):
    compact = Store.compact
    with (
        patch.object(Store, "compact", lambda store, at: compact(store, at + 1)),
        pytest.raises((AssertionError, ValueError)) as raised,
    ):
        check_history([PUT, PUT, Compact(2), Range("a", revision=2)], member)
    if isinstance(member, ToyNode):  # it has no other client that could have compacted
        assert raised.match("Violated: A request fails exactly if")
    else:
        assert raised.match(r"history\[3\] got 'error: .*the server's bug")


def test_canceling_watchers_in_the_after_callback_raises_value_error(etcd):
    history = [OpenWatcher(1, "a"), PUT, ReadEvents()]
    with pytest.raises(ValueError, match=r"cancel_watches\(\) has canceled"):
        check_history(history, etcd, after=once(0, etcd.cancel_watches))


def test_watch_stream_ended_by_the_after_callback_is_an_error_not_a_violation(etcd):
    history = [OpenWatcher(1, "a"), PUT, ReadEvents()]
    with pytest.raises(MinietError, match=r"history\[2\].*`after` and `outage` must"):
        check_history(history, etcd, after=once(0, etcd.restart))


# ---- space


def test_db_size_check_allows_for_leases_granted_by_the_history():
    with ToyNode() as node:
        check_history([*map(Grant, range(1, 4001)), MeasureSpace()], node)
        assert node.backend.size_bytes > size_limit(Model())


def test_db_size_check_allows_for_leases_of_other_clients():
    with ToyNode() as node:
        grant = once(0, lambda: [node.lease(60) for _ in range(4000)])
        check_history([PUT, MeasureSpace()], node, after=grant)
        assert node.backend.size_bytes > size_limit(Model())


def test_db_size_check_allows_for_users_and_roles(etcd):
    def call(method, **fields):
        request = getattr(rpc_pb2, f"Auth{method}Request")(**fields)
        response_type = getattr(rpc_pb2, f"Auth{method}Response")
        etcd.client().call(f"Auth/{method}", request, response_type)

    call("RoleAdd", name="app")
    call("RoleGrantPermission", name="app", perm={"key": b"k" * 300_000})
    for number in range(400):
        call("UserAdd", name=f"{number:0300}", options={"no_password": True})
    check_history([PUT, MeasureSpace()], etcd)
    assert etcd.client().status().dbSize > size_limit(Model()) + 500_000
