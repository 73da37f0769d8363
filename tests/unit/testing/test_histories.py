"""Generating, judging, shrinking and printing histories, without a server."""

import subprocess
import sys
from collections import Counter
from dataclasses import replace
from itertools import pairwise
from random import Random
from typing import get_args

import pytest
from hypothesis import given, settings

from miniet.engine.request_codec import txn_request
from miniet.engine.validation import check_txn
from miniet.pb import rpc_pb2
from miniet.releases import release_of
from miniet.testing import histories, wire
from miniet.testing.api import (
    CancelWatcher,
    Compact,
    Compare,
    Defragment,
    DeleteRange,
    Grant,
    HashAnswer,
    HashKV,
    MeasureSpace,
    OpenWatcher,
    ProgressAnswer,
    Put,
    Range,
    ReadEvents,
    Reason,
    RequestProgress,
    Restart,
    Revoke,
    SizeAnswer,
    StopReading,
    StreamRequest,
    Txn,
    Watch,
    WatchAnswer,
)
from miniet.testing.counterexample import counterexample_text, violation_text
from miniet.testing.etcdctl import commands, line
from miniet.testing.generator import (
    Generator,
    has_last_event,
    operations_of,
    random_history,
)
from miniet.testing.hashes import expected_hash
from miniet.testing.known_issues import (
    EARLY_PROGRESS,
    LOST_DELETION,
    LOST_REVISIONS,
    LOST_VALUE,
    REPLAYED_TXN,
    SKIPPED_EVENTS,
    known_issue,
)
from miniet.testing.model import Model
from miniet.testing.properties import CrashError, Property, play
from miniet.testing.shrinking import Shrinker, edit
from tests.support.retained import retained_by_key
from tests.unit.testing.model_stream import ModelStream

HISTORIES = [random_history(Random(seed), 30) for seed in range(40)]
PUT, DELETE = Put(b"a", b"1"), DeleteRange(b"a")


def model_of(history, release="3.4"):
    model = Model(release=release_of(release))
    for request in history:
        model.apply(request)
    return model


class Correct:
    """A server that is the model."""

    def __init__(self):
        self.model = Model()

    def send(self, request):
        if isinstance(request, HashKV):
            return expected_hash(self.model, request.revision, None)
        return self.model.apply(request)

    def watch(self, request, until):
        return self.model.watch(request)

    def measure(self, awaited_bytes):
        return SizeAnswer(20_000 + sum(map(record_bytes, self.records())))

    def records(self):
        left = retained_by_key(self.model, self.model.compact_revision, True)
        return [each for changes in left.values() for each in changes]

    def open_stream(self):
        return ModelStream(self)


def record_bytes(change):
    return len(change.key) + len(change.value or b"")


class DropsDeletions(Correct):
    def watch(self, request, until):
        answer = self.model.watch(request)
        left = [each for each in answer.events if not self.model.may_be_missed(each[0])]
        return replace(answer, events=left)


class ForgetsCompactions(Correct):
    def send(self, request):
        if request == Restart(kill=True):
            self.model.compactions.clear()
        return super().send(request)


class GoesSilent(Correct):
    def open_stream(self):
        stream = ModelStream(self)
        stream.is_silent = lambda: bool(self.model.compactions)
        return stream


class CrashesOnRevoke(Correct):
    def send(self, request):
        if isinstance(request, Revoke) and self.model.compactions:
            raise CrashError("the server ended")
        return super().send(request)


def test_model_imports_neither_the_engine_nor_hypothesis():
    code = "import sys, miniet.testing.model; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"miniet.engine", "miniet.mvcc", "hypothesis", "grpc"} & {*loaded}


@pytest.mark.parametrize(
    ("release", "in_order", "kept_value"),
    [
        ("3.5", Reason.LEASE_NOT_FOUND, Reason.KEY_NOT_FOUND),
        ("3.6", Reason.FUTURE_REVISION, Reason.KEY_NOT_FOUND),
        ("3.7", Reason.FUTURE_REVISION, Reason.LEASE_NOT_FOUND),
    ],
)
def test_reference_model_validates_a_txn_as_each_etcd_release_does(
    release, in_order, kept_value
):
    model, leased = model_of([], release), Put(b"b", lease=9)
    assert model.apply(Txn(success=(Range(b"a", revision=9), leased))) is in_order
    assert model.apply(Txn(success=(replace(leased, ignore_value=True),))) is kept_value


def test_history_is_determined_by_the_seed():
    assert random_history(Random(0), 30) == HISTORIES[0] != HISTORIES[1]


def test_histories_are_valid_and_have_every_kind_of_request():
    kinds = set()
    for history in HISTORIES:
        model = Model()
        for request in history:
            kinds.add(type(request))
            assert model.apply(request) is not Reason.LEASE_NOT_FOUND
            if isinstance(request, Txn):
                check_txn(txn_request(wire.message(request)), 128)
            if isinstance(request, Watch):
                assert has_last_event(model, request)
    assert kinds == {
        *wire.METHODS,
        Watch,
        Restart,
        MeasureSpace,
        *get_args(StreamRequest),
    }


NOT_GENERATED = {
    "WatchCreateRequest.progress_notify": "it needs a timer; RequestProgress does not",
    "WatchCreateRequest.watch_id": "it only names the watcher",
    "WatchCreateRequest.fragment": "it only splits a response of over 1.5 MiB",
}


def set_fields(message):
    for field, value in message.ListFields():
        yield f"{message.DESCRIPTOR.name}.{field.name}"
        if field.message_type:
            for each in [value] if hasattr(value, "ListFields") else value:
                yield from set_fields(each)


def test_each_field_of_a_request_is_generated_or_excluded_with_a_reason():
    sent, random = set(), Random(0)
    for _ in range(30):  # without the fixed requests that end a history
        generator = Generator(restarts=False, all_fields=True)
        for _ in range(30):
            generator.step(random.randrange)
        for request in generator.finish():
            sent.update(set_fields(wire.message(request)))
    names = [
        "Range",
        "Put",
        "DeleteRange",
        "Txn",
        "Compaction",
        "HashKV",
        "WatchCreate",
    ]
    messages = [getattr(rpc_pb2, f"{name}Request") for name in names]
    described = {
        f"{message.DESCRIPTOR.name}.{field.name}"
        for message in (*messages, rpc_pb2.Compare, rpc_pb2.RequestOp)
        for field in message.DESCRIPTOR.fields
    }
    assert described - sent == NOT_GENERATED.keys()


FIELDS_BY_DEFAULT = {
    Range: {"key", "range_end", "revision", "limit"},
    Put: {"key", "value", "lease"},
    DeleteRange: {"key", "range_end", "prev_kv"},
    Watch: {"key", "range_end", "start_revision", "prev_kv"},
}


@settings(max_examples=20)
@given(histories(min_steps=20, watchers=True))
def test_default_histories_use_only_requests_that_etcdctl_can_send(history):
    """A program that sends them with its own client knows no others."""
    for request in history:
        assert not isinstance(request, MeasureSpace)
        assert isinstance(request, CancelWatcher) or "# Send" not in line(request)
        for each in operations_of(request):
            assert {*each.given()} <= FIELDS_BY_DEFAULT.get(type(each), {*each.given()})


def before_each(is_kind):
    """Select the record that each change of a kind has replaced."""
    return lambda changes: [a for a, b in pairwise(changes) if is_kind(b)]


@pytest.mark.parametrize(
    "leaked",
    [
        before_each(lambda change: not change.is_deletion),
        before_each(lambda change: change.is_deletion),
        lambda changes: [each for each in changes if each.is_deletion],
        lambda changes: [each for each in changes if each.sub],
        lambda changes: [each for each in changes if each.lease],
        lambda changes: changes[:1],
    ],
    ids=["overwritten", "deleted", "tombstone", "of a txn", "leased", "first"],
)
def test_db_size_check_detects_each_kind_of_leaked_record(leaked):
    class Leaking(Correct):
        def records(self):
            kept = map(leaked, self.model.histories.values())
            return set(super().records()).union(*kept)

    found = (v for history in HISTORIES for v in play(history, Leaking()))
    violation = next(found)
    assert violation.property is Property.SPACE
    assert violation.expected[0].startswith("a database of at most ")


@pytest.mark.parametrize(("size", "is_exercised"), [(10, False), (10**7, True)])
def test_db_size_property_is_reported_as_tested_only_if_enough_data_was_compacted(
    size, is_exercised
):
    history, exercised = (
        [Put(b"a", bytes(size)), PUT, Compact(3), MeasureSpace()],
        set(),
    )
    assert not [*play(history, Correct(), exercised=exercised)]
    assert (Property.SPACE in exercised) == is_exercised


def test_correct_server_has_no_violation_and_every_property_is_checked():
    checks = Counter()
    assert [v for each in HISTORIES for v in play(each, Correct(), checks)] == []
    assert checks.keys() == {*Property}


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ([PUT, Range(b"a"), HashKV(), Defragment(), Restart(), Watch(b"a")], set()),
        ([PUT, PUT, Compact(3), Range(b"a", revision=9), HashKV(1)], set()),
        ([PUT, Compact(2), Range(b"a", revision=1)], {"availability", "bounds"}),
        (
            [PUT, Compact(2), Range(b"a"), Restart()],
            {"availability", "reads", "restarts"},
        ),
        ([OpenWatcher(1, b"a"), PUT, RequestProgress(), ReadEvents()], set()),
        (
            [OpenWatcher(1, b"a"), PUT, PUT, ReadEvents(), Compact(3), ReadEvents()],
            {"delivery"},
        ),
    ],
)
def test_property_is_reported_as_tested_only_if_a_compaction_affected_its_check(
    history, expected
):
    exercised = set()
    assert not [*play(history, Correct(), exercised=exercised)]
    assert {each.label for each in exercised} == expected


@pytest.mark.extended
@pytest.mark.parametrize(
    ("server", "violated", "length"),
    [
        (DropsDeletions, Property.WATCHES, 5),
        (ForgetsCompactions, Property.BOUNDS, 4),
        (GoesSilent, Property.DELIVERY, 4),
        (CrashesOnRevoke, Property.AVAILABILITY, 3),
    ],
)
def test_failures_shrink_to_a_few_requests_in_few_attempts(server, violated, length):
    lengths = []

    def attempt(history):
        return next(
            (v for v in play(history, server()) if v.property is violated), None
        )

    for found in filter(None, map(attempt, HISTORIES[:20])):
        shrinker = Shrinker(found, attempt)
        assert len([*shrinker.fully()]) < 80
        lengths.append(len(shrinker.violation.history))
    assert min(lengths) <= length
    assert max(lengths) <= 8


def test_history_with_a_wrong_hash_is_minimized_to_use_a_physical_compaction():
    class RemembersOnlyRightHashes(Correct):
        remembered = None

        def send(self, request):
            if isinstance(request, Compact) and request.physical:
                self.remembered = HashKV(request.revision)
            is_wrong = isinstance(request, HashKV) and request != self.remembered
            if is_wrong and self.model.compact_revision > 1:
                return HashAnswer(0, self.model.compact_revision)
            return super().send(request)

    def attempt(history):
        return next(play(history, RemembersOnlyRightHashes()), None)

    shrinker = Shrinker(attempt([PUT, Compact(2), HashKV(2)]), attempt)
    assert [*shrinker.fully()]
    assert shrinker.violation.history[1:] == [Compact(2, physical=True), HashKV()]


def test_removing_a_write_from_a_history_renumbers_the_later_revisions():
    history = [PUT, PUT, DELETE, Compact(4), Range(b"a", revision=3), HashKV(5)]
    shorter = [PUT, DELETE, Compact(3), Range(b"a", revision=2), HashKV(4)]
    assert edit(history, {0: None}) == shorter


def test_removing_a_grant_from_a_history_removes_the_uses_of_its_lease():
    assert edit([Grant(1), replace(PUT, lease=1), Revoke(1)], {0: None}) == [PUT]


@pytest.mark.parametrize(
    ("revision", "actual", "is_accepted"),
    [
        (4, Reason.COMPACTED, True),  # before 3.5.5
        (3, Reason.COMPACTED, True),  # not remembered
        (5, Reason.COMPACTED, False),
        (6, Reason.COMPACTED, False),
        (3, HashAnswer(1, -1), False),
        (2, HashAnswer(1, 4), False),
    ],
)
def test_hash_check_tolerates_only_the_known_differences_between_releases(
    revision, actual, is_accepted
):
    model = model_of([PUT, PUT, Compact(3), PUT, Compact(4), PUT])
    assert (expected_hash(model, revision, actual) == actual) == is_accepted


REWRITE = Txn(success=(DeleteRange(b"a", b"\0"), PUT))
FAILING = Txn(success=(PUT, Range(b"a", revision=9)))
KILL, GET = Restart(kill=True), Range(b"a")


FATAL = "the server ended: range failed to find revision pair"
EMPTY, WITH_PUT = Model().range(GET), model_of([PUT]).range(GET)
GONE = [PUT, REWRITE, Compact(3), KILL, GET]
UNDONE = Txn(success=(PUT, DeleteRange(b"a", b"\0")))
LOWERED = [PUT, DELETE, Compact(3), KILL, GET]
WATCHED = [PUT, DELETE, Compact(3), Watch(b"a", b"", 3)]
SKIPPING = [PUT, PUT, Compact(3), Watch(b"a", b"", 2)]
LATE = WITH_PUT.pairs[0], None
EARLY = ProgressAnswer(2, LATE, is_early=True)


@pytest.mark.parametrize(
    ("release", "history", "actual", "issue"),
    [
        ("3.6", [PUT, REWRITE, Compact(3), GET], FATAL, LOST_VALUE),
        ("3.6", [PUT, REWRITE, Compact(3), GET], "the server ended: no disk", None),
        ("3.6", [PUT, REWRITE, Compact(2), GET], FATAL, None),
        ("3.4", [PUT, REWRITE, Compact(3), GET], FATAL, None),
        ("3.6", GONE, replace(EMPTY, revision=3), LOST_VALUE),
        ("3.6", GONE, EMPTY, None),  # all data is lost
        ("3.6", [PUT, Compact(2), REWRITE, HashKV()], HashAnswer(1, 2), LOST_VALUE),
        (
            "3.6",
            [Put(b"0"), Compact(2), PUT, REWRITE, HashKV()],
            HashAnswer(1, 2),
            None,
        ),
        ("3.4", LOWERED, EMPTY, LOST_REVISIONS),
        ("3.4", [UNDONE, Compact(2), Restart(), GET], EMPTY, LOST_REVISIONS),
        ("3.4", [PUT, DELETE, Compact(3), PUT, KILL, GET], WITH_PUT, LOST_REVISIONS),
        ("3.4", [PUT, DELETE, PUT, Compact(3), KILL, GET], WITH_PUT, None),
        ("3.4", [PUT, DELETE, KILL, Compact(3), PUT, GET], WITH_PUT, None),
        ("3.4", [PUT, DELETE, Compact(3), PUT, KILL, GET], EMPTY, None),
        ("3.4.32", LOWERED, EMPTY, None),
        ("3.4", [PUT, PUT, Compact(3), KILL, GET], EMPTY, None),
        ("3.4", [PUT, DELETE, KILL, GET], EMPTY, None),
        ("3.6", [FAILING, KILL, GET], WITH_PUT, REPLAYED_TXN),
        ("3.4", [FAILING, Compact(1), KILL, GET], WITH_PUT, REPLAYED_TXN),
        ("3.7", [FAILING, KILL, GET], WITH_PUT, None),
        ("3.6", [PUT, FAILING, KILL, GET], EMPTY, None),
        ("3.6", [FAILING, KILL, KILL, GET], WITH_PUT, None),
        ("3.6", [FAILING, GET], WITH_PUT, None),
        ("3.4", WATCHED, WatchAnswer([]), LOST_DELETION),
        ("3.6", WATCHED, WatchAnswer([]), None),
        ("3.4", [PUT, DELETE, Compact(2), WATCHED[-1]], WatchAnswer([]), None),
        ("3.4", [StopReading(), *SKIPPING], WatchAnswer([]), SKIPPED_EVENTS),
        ("3.4", SKIPPING, WatchAnswer([]), None),
        ("3.4", [StopReading(), *SKIPPING], WatchAnswer([LATE], 3), SKIPPED_EVENTS),
        ("3.4", [StopReading(), *SKIPPING], WatchAnswer([], 2), None),
        ("3.4.24", [PUT, ReadEvents()], EARLY, EARLY_PROGRESS),
        ("3.5.8", [PUT, ReadEvents()], EARLY, None),
    ],
)
def test_violation_is_a_known_issue_only_with_the_same_version_and_cause_and_symptom(
    release, history, actual, issue
):
    model = model_of(history[:-1], release)
    expected = model.apply(history[-1])
    if isinstance(history[-1], HashKV):
        expected = expected_hash(model, 0, actual)
    assert known_issue(history, model, expected, actual) is issue


@pytest.mark.parametrize(("start", "issue"), [(1, SKIPPED_EVENTS), (2, None)])
def test_missed_event_is_a_known_etcd_bug_only_if_the_watch_start_was_compacted(
    start, issue
):
    watcher = OpenWatcher(0, b"a", start_revision=start)
    history = [PUT, watcher, Compact(2), StopReading(), PUT, ReadEvents()]
    model = model_of(history)
    events = [(each, None) for each in model.changes()]
    expected, actual = WatchAnswer(events), WatchAnswer(events[1:])
    assert known_issue(history, model, expected, actual) is issue


def test_filtered_watch_may_miss_a_change_overwritten_in_its_txn_after_compaction():
    class KeepsOnlyTheLastChange(Correct):
        def watch(self, request, until):
            return WatchAnswer(self.model.watch(request).events[1:])

    history = [UNDONE, Compact(2), PUT, Watch(b"a", b"", 2, no_delete=True)]
    assert not [*play(history, KeepsOnlyTheLastChange())]
    assert [*play([history[0], *history[2:]], KeepsOnlyTheLastChange())]


def test_open_watchers_print_as_one_interactive_etcdctl_watch_block():
    large = Put(b"a", b"7".zfill(20_000))
    history = [PUT, OpenWatcher(1, b"a"), large, RequestProgress(), ReadEvents()]
    assert repr(large) == "Put(key=b'a', value=b'7'.zfill(20000))"
    assert [each.partition("  #")[0] for each in commands(history)] == [
        "test_etcdctl put a 1",
        "{ exec 3>&1 >&2",
        '  echo "watch a" >&3; sleep 1',
        '  test_etcdctl put a "$(printf %020000d 7)"',
        "  echo progress >&3",
        "  sleep 1",
        "} | test_etcdctl watch --interactive",
    ]


def test_counterexample_shows_the_violated_property_with_commands_and_responses():
    history = [PUT, DELETE, Compact(3, True), PUT, Watch(b"a", start_revision=3)]
    [found] = play(history, DropsDeletions())
    assert violation_text(found).splitlines() == [
        f"Violated: {Property.WATCHES.value}",
        "",
        "    # Set TEST_ENDPOINT to a new, empty server: these commands destroy data.",
        '    test_etcdctl() { etcdctl --endpoints="${TEST_ENDPOINT:?}" '
        '--discovery-srv= "$@"; }',
        "    test_etcdctl put a 1  # revision 2",
        "    test_etcdctl del a  # revision 3",
        "    test_etcdctl compact 3 --physical",
        "    test_etcdctl put a 1  # revision 4",
        "    test_etcdctl watch a --rev=3",
        "",
        "Expected: DELETE a (mod 3)",
        "          PUT a=1 (create 4, mod 4, version 1)",
        "Actual:   PUT a=1 (create 4, mod 4, version 1)",
    ]


def test_long_counterexample_is_truncated_but_shows_the_first_difference():
    same = [f"line {n}" for n in range(50)]
    text = counterexample_text("", same, [*same, "this"], [*same, "\x1bthat", *same])
    assert len(text.splitlines()) < 38
    assert "this" in text
    assert r"\x1bthat" in text


@pytest.mark.parametrize(
    "request_",
    [
        Put(b"$(reboot)"),
        Put(b"--help"),
        Put(b"a", b"1\nreboot"),
        Range(b"a", count_only=True),
        Txn(success=(Txn(),)),
        Txn((Compare(b"a", b"c"),)),
    ],
)
def test_request_without_an_etcdctl_command_prints_as_a_comment(request_):
    assert line(request_) == f"# Send {request_!r}"
    assert line(request_).isprintable()


def test_watch_prints_as_a_command_only_when_it_is_the_last_request():
    lines = commands([Watch(b"a"), DELETE, Watch(b"a")])
    assert [each.startswith("#") for each in lines] == [True, False, False]


def test_printed_commands_do_not_run_without_the_endpoint_variable(tmp_path):
    (tmp_path / "etcdctl").write_text("#!/bin/sh\necho called\n")
    (tmp_path / "etcdctl").chmod(0o755)
    text = counterexample_text("", commands([DELETE, Defragment()]), [], [])
    script = "\n".join(each for each in text.splitlines() if each.startswith("    "))
    for variables, output in [({}, ""), ({"TEST_ENDPOINT": "x"}, "called\n" * 2)]:
        environment = {"PATH": str(tmp_path), **variables}
        done = subprocess.run(
            ["/bin/sh", "-c", script], env=environment, capture_output=True, text=True
        )
        assert done.stdout == output
