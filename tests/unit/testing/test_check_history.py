"""`check_history` on an embedded server."""

from contextlib import contextmanager
from random import Random

import pytest
from hypothesis import find, given, settings
from hypothesis import strategies as st

from miniet.releases import CURRENT
from miniet.testing import Model, check_history, histories
from miniet.testing.api import (
    Compact,
    DeleteRange,
    Grant,
    OpenWatcher,
    Put,
    Range,
    ReadEvents,
    Reason,
    Restart,
    SortTarget,
    StopReading,
    Txn,
    Watch,
)
from miniet.testing.generator import Generator, random_history
from tests.support.binaries import find_binary

BY_RELEASE = [
    Txn(success=(Range(b"a", revision=99), Put(b"b", lease=9))),
    Txn(success=(Put(b"x", lease=9, ignore_value=True),)),
    Grant(1),
    Put(b"b", lease=1),
    Range(b"b", keys_only=True),
    Range(b"b", keys_only=True, sort_target=SortTarget.VALUE),
]
ERRORS = [
    Range(b"a", revision=1),
    Range(b"a", revision=99),
    Put(b"x", ignore_value=True),
    Put(b"x", lease=9),
    Grant(1),
    Grant(2, 10**10),
]
LOST_EVENT = [
    Put(b"a"),
    DeleteRange(b"a"),
    Compact(3, True),
    Put(b"a"),
    Watch(b"a", b"", 3),
]


def test_check_history_calls_the_callback_after_each_request(etcd):
    seen = []
    check_history(LOST_EVENT, etcd, after=lambda n: seen.append((n, len(etcd.dump()))))
    assert seen == [(0, 1), (1, 0), (2, 0), (3, 1), (4, 1)]


@pytest.mark.parametrize("release", CURRENT)
def test_reference_model_matches_the_etcd_release_that_the_server_emulates(
    etcd_factory, release
):
    check_history(LOST_EVENT + BY_RELEASE + ERRORS, etcd_factory(emulate=release))


@pytest.mark.etcd
@pytest.mark.extended
@pytest.mark.parametrize("release", CURRENT)
def test_reference_model_matches_the_behavior_of_each_real_etcd_release(
    etcd_cluster_factory, release
):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    [member] = etcd_cluster_factory(1, command=[binary]).members
    check_history(LOST_EVENT + BY_RELEASE + ERRORS, member)


@pytest.mark.parametrize(
    "interfere",
    [
        lambda etcd: etcd.load({"/locks/job": ""}),
        lambda etcd: etcd.delete("a"),
        lambda etcd: etcd.compact(),
    ],
)
def test_write_by_another_client_raises_value_error(etcd, interfere):
    with pytest.raises(ValueError, match="neither `after` nor another client"):
        check_history(LOST_EVENT, etcd, after=lambda position: interfere(etcd))


def test_write_during_an_outage_raises_value_error(etcd):
    @contextmanager
    def write():
        etcd.load({"/locks/job": ""})
        yield

    with pytest.raises(ValueError, match="is at revision 3, but the history at 2"):
        check_history(LOST_EVENT, etcd, outage=write)


@pytest.mark.parametrize(
    "request_",
    [
        Put(b""),
        Put(b"a", bytes(3 << 20)),
        Txn(success=tuple(Put(b"%d" % n) for n in range(129))),
        Txn(success=(Put(b"a"), Put(b"a"))),
        Watch(b"b", b"a"),
        OpenWatcher(1, b"b", b"a"),
    ],
    ids=lambda each: type(each).__name__,
)
def test_invalid_request_raises_value_error(etcd, request_):
    with pytest.raises(ValueError, match="not valid: the server rejects"):
        check_history([request_], etcd)


@pytest.mark.parametrize(("key", "begin"), [(b"a", (6, 3)), (b"b", (1, -1))])
def test_client_outage_includes_the_last_compaction_and_a_write_that_survives_it(
    etcd, key, begin
):
    seen = []

    @contextmanager
    def outage():
        seen.append(etcd.statistics().store)
        yield
        seen.append(etcd.statistics().store)

    puts = [Put(b"a")] * 4
    history = [Put(key), *puts[1:], Compact(3), *puts, Compact(8), Compact(2), *puts]
    check_history(history, etcd, outage=outage)
    assert [(s.current_revision, s.compact_revision) for s in seen] == [begin, (9, 8)]


@settings(max_examples=20)
@given(histories(prefix="/app/"))
def test_histories_write_only_under_their_prefix(history):
    model = Model()
    for request in history:
        model.apply(request)
    assert all(key.startswith(b"/app/") for key in model.histories)


@pytest.mark.extended
@settings(max_examples=50)
@given(histories(min_steps=20, double_writes=False))
def test_generated_histories_can_avoid_writing_a_key_twice_in_one_revision(history):
    model = Model()
    for request in history:
        model.apply(request)
    places = [(each.key, each.revision) for each in model.changes()]
    assert len(places) == len({*places})


def discards_a_revision(history):
    model = Model()
    for request in history:
        model.apply(request)
    later = (each for changes in model.histories.values() for each in changes[1:])
    return any(each.revision <= model.compact_revision for each in later)


@pytest.mark.extended
@pytest.mark.parametrize("options", [{}, {"restarts": False}])
def test_most_generated_histories_compact_away_at_least_one_revision(options):
    results = []

    @settings(max_examples=100)
    @given(histories(**options))
    def record(history):
        results.append(discards_a_revision(history))

    record()
    assert 70 <= sum(results) < len(results) == 100


@pytest.mark.extended
def test_shrinking_removes_the_final_requests_added_by_the_generator():
    def puts_c(history):
        return any(isinstance(each, Put) and each.key == b"c" for each in history)

    assert find(histories(), puts_c, random=Random(0)) == [Put("c", "v1")]


@pytest.mark.parametrize("max_steps", [*range(5), 12])
def test_final_requests_added_by_the_generator_count_towards_max_steps(
    monkeypatch, max_steps
):
    monkeypatch.setattr(Generator, "step", lambda generator, choose: generator.put())
    monkeypatch.setattr(Generator, "_check_boundary", lambda generator: None)
    monkeypatch.setattr(Generator, "is_compacted", False)
    counts = set()

    @given(histories(min_steps=0, max_steps=max_steps))
    def record(history):
        counts.add(
            sum(isinstance(each, Put | DeleteRange | Txn | Compact) for each in history)
        )

    record()
    assert max(counts) == max_steps


def test_model_accepts_a_version_string_as_its_release():
    assert Model(release="3.6").apply(BY_RELEASE[0]) is Reason.FUTURE_REVISION
    assert Model(release="3.5").apply(BY_RELEASE[0]) is Reason.LEASE_NOT_FOUND
    for wrong in "latest", 3.6:
        with pytest.raises((TypeError, ValueError), match="release"):
            Model(release=wrong)


@given(histories(min_steps=0, max_steps=4, watchers=True))
def test_generated_histories_end_above_the_compact_revision(history):
    model = Model()
    for request in history:
        model.apply(request)
    assert model.compact_revision < model.revision


@pytest.mark.extended
@settings(max_examples=settings().max_examples // 10)
@given(history=histories(min_steps=5, watchers=True, all_fields=True))
def test_server_helper_methods_work_after_any_history(
    etcd_server, tmp_path_factory, history
):
    etcd = etcd_server
    etcd.reset()
    check_history(history, etcd)
    data = etcd.dump()
    with etcd.memory_budget("1 MiB"):
        assert etcd.compact() == etcd.inspect().compact_revision
    etcd.capture()
    etcd.cancel_watches()
    etcd.drop_connections()
    with etcd.no_space():
        etcd.save(tmp_path_factory.mktemp("history") / "snapshot")
    etcd.restart()
    assert etcd.dump() == data
    with etcd.hold("apply") as held:
        held.put("held", "")
    etcd.load(data, lease=etcd.client().lease(60))
    etcd.advance(60)
    assert etcd.delete("", prefix=True) == 1


@given(st.binary(max_size=8), st.binary(min_size=1, max_size=8), st.binary(max_size=8))
def test_repetitive_key_prints_as_a_short_expression(before, unit, after):
    put = Put(before + unit * 8000 + after)
    assert len(repr(put)) < 200
    assert eval(repr(put)) == put


def test_blocked_watch_stream_creates_victims_with_auth_enabled(etcd_factory):
    etcd, victims = etcd_factory(users={"root": "secret"}), []
    large = [Put(b"a", b"1".zfill(20_000))] * 8
    check_history(
        [
            OpenWatcher(1, b"a", count=48),
            StopReading(),
            *large,
            Compact(9),
            ReadEvents(),
        ],
        etcd,
        after=lambda position: victims.append(etcd.statistics().watch.victim_count),
    )
    assert max(victims) > 0


def test_non_empty_server_is_rejected_and_left_unchanged(etcd):
    etcd.load({"a": "mine"})
    with pytest.raises(ValueError, match="empty server"):
        check_history([DeleteRange(b"a")], etcd)
    assert etcd.dump() == {"a": "mine"}


def test_data_survives_a_kill_and_restart_in_a_history(etcd):
    history = [*random_history(Random(1), 10), Restart(kill=True)]
    check_history([*history, Put(b"z", b"1")], etcd)
    assert etcd.dump("z") == {"z": "1"}
