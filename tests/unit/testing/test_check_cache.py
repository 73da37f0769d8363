"""`check_cache` and its outages, on caches with and without bugs."""

import asyncio
import json
import threading
from contextlib import contextmanager, suppress
from functools import partial
from itertools import product
from random import Random
from types import SimpleNamespace

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from miniet.client import ClientError, EtcdClient
from miniet.client.watch import watcher_of
from miniet.testing import (
    caches,
    cannot_resume,
    check_cache,
    check_history,
    compacted_before_watch,
    histories,
    outages,
)
from miniet.testing.api import Compact, Compare, DeleteRange, Grant, Put, Revoke, Txn
from miniet.testing.generator import Generator, operations_of

KEYS = st.integers(0, 99).map("node-{}".format)
VALUES = st.integers(1, 9999).map(lambda port: json.dumps({"port": port}))


def history_of(seed):
    generator, random = Generator(restarts=False, prefix=b"/app/"), Random(seed)
    for _ in range(25):
        generator.step(random.randrange)
    return generator.finish()


class Resuming(threading.Thread):
    """A correct cache: it resumes its watch, and lists again after a notice."""

    def __init__(self, endpoint):
        super().__init__(daemon=True)
        self.client, self.done = EtcdClient(endpoint), threading.Event()
        self.data, self.revision, self.notices, self.stream = {}, 0, 0, None

    def run(self):
        while not self.done.wait(0.002):
            try:
                self.follow()
            except (ClientError, ValueError):  # the latter from a closed channel
                self.on_disconnection()

    def follow(self):
        if not self.revision:
            self.load(self.client.range("/app/", prefix=True))
        with self.watch(self.start_revision()) as stream:
            self.read(stream)

    def watch(self, start):
        # Given a key instead, the client would consume the `created` response.
        create = watcher_of(b"/app/", b"/app0", start_revision=start)
        self.stream = self.client.watch([create])
        return self.stream

    def read(self, stream):
        while not self.done.is_set():
            response = stream.receive()
            if response.compact_revision:
                self.notices += 1
                if self.on_notice(response.compact_revision) != "read on":
                    return
            if response.created:
                self.on_created(response.header.revision)
            for event in response.events:
                if event.type == event.DELETE:
                    self.data.pop(event.kv.key, None)
                else:
                    self.data[event.kv.key] = event.kv.value
                self.revision = self.position(response, event)

    def position(self, response, event):
        return event.kv.mod_revision

    def load(self, found):
        self.data = {kv.key: kv.value for kv in found.kvs}
        self.revision = found.header.revision

    def start_revision(self):
        return self.revision + 1

    def on_created(self, revision):
        pass

    def on_notice(self, revision):
        self.revision = 0

    def on_disconnection(self):
        pass


class Listing(Resuming):
    """A correct cache that lists again after each disconnection."""

    def on_disconnection(self):
        self.revision = 0


class WatchingFirst(Resuming):
    """A correct cache that never gets a notice."""

    def follow(self):
        with self.watch(0) as stream:
            stream.wait_created()
            self.load(self.client.range("/app/", prefix=True))
            self.read(stream)


class IgnoresNotices(Listing):
    def on_notice(self, revision):
        return "read on"


class SkipsCompactedEvents(Resuming):
    def on_notice(self, revision):
        self.revision = revision - 1


class KeepsDeletedKeys(Resuming):
    def load(self, found):
        old = self.data
        super().load(found)
        self.data = old | self.data


class KeepsOldValues(Resuming):
    def load(self, found):
        old = self.data
        super().load(found)
        self.data |= old


class IgnoresAnEmptyList(Resuming):
    def load(self, found):
        old = self.data
        super().load(found)
        self.data = self.data or old


class WatchesFromNowAfterAList(Resuming):
    def load(self, found):
        super().load(found)
        self.listed = self.revision

    def start_revision(self):
        return 0 if self.revision == self.listed else self.revision + 1


class WatchesFromItsNewestKey(Resuming):
    def load(self, found):
        super().load(found)
        self.revision = max((kv.mod_revision for kv in found.kvs), default=1)


class SkipsOneRevisionAfterANotice(Resuming):
    def load(self, found):
        super().load(found)
        self.revision += bool(self.notices)


class ListsOnlyOnce(Resuming):
    def on_notice(self, revision):
        self.revision = 0 if self.notices == 1 else revision - 1


class EndsIfTheListFails(Resuming):
    def on_disconnection(self):
        if self.notices and not self.revision:
            self.done.set()


class EmptiesItselfWhenCutOff(Resuming):
    def on_disconnection(self):
        self.data = {}


class ResumesFromCreated(Resuming):
    """It is right after any single disconnection."""

    created = 0

    def on_created(self, revision):
        self.created = revision

    def on_disconnection(self):
        if self.revision:
            self.revision = max(self.revision, self.created)


class ResumesFromTheHeader(Resuming):
    """It is right unless a backlog takes several responses."""

    def position(self, response, event):
        return response.header.revision


@contextmanager
def running(kind, endpoint):
    cache = kind(endpoint)
    cache.start()
    try:
        yield cache
    finally:
        cache.done.set()
        while cache.is_alive():
            with suppress(AttributeError):
                cache.stream.cancel()
            cache.join(0.01)
        cache.client.close()


@pytest.fixture(scope="module")
def second(etcd_server):
    with etcd_server.second_endpoint() as opened:
        yield opened


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(outages, "PATIENCE_S", 60)


def check(kind, etcd, second, seeds):
    for seed in seeds:
        etcd.reset()
        with running(kind, second.endpoint) as cache:
            check_cache(history_of(seed), etcd, second, lambda: cache.data)


@pytest.mark.extended
@pytest.mark.parametrize("kind", [Resuming, Listing, WatchingFirst])
def test_correct_cache_passes(etcd, second, kind):
    check(kind, etcd, second, range(2))


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "kind",
    [
        IgnoresNotices,
        SkipsCompactedEvents,
        KeepsDeletedKeys,
        IgnoresAnEmptyList,
        WatchesFromNowAfterAList,
        WatchesFromItsNewestKey,
        SkipsOneRevisionAfterANotice,
        ListsOnlyOnce,
        EndsIfTheListFails,
        EmptiesItselfWhenCutOff,
        ResumesFromCreated,
        ResumesFromTheHeader,
    ],
)
def test_faulty_cache_fails(etcd, second, kind, monkeypatch):
    monkeypatch.setattr(outages, "PATIENCE_S", 10)
    crashes = []
    monkeypatch.setattr(threading, "excepthook", crashes.append)
    with pytest.raises(AssertionError, match="The last steps"):
        check(kind, etcd, second, range(30))
    assert not crashes  # or it has failed for another reason than its bug


def on_any_key(writes):
    """Draw the writes for a key and a value, with the events that they can cause."""
    keys = st.sampled_from([b"/app/x", b"/app/y", b"/app/z"])
    return st.builds(writes, keys, st.sampled_from([b"on", b"off"]))


WRITES = {
    "put": on_any_key(lambda k, v: ([Put(k, v)], {(k, v)})),
    "txn put": on_any_key(lambda k, v: ([Txn((), (Put(k, v),))], {(k, v)})),
    "leased put": on_any_key(lambda k, v: ([Grant(1), Put(k, v, 1)], {(k, v)})),
    "delete": on_any_key(lambda k, v: ([DeleteRange(k)], {(k, None)})),
    "txn delete": on_any_key(lambda k, v: ([Txn((), (DeleteRange(k),))], {(k, None)})),
    "revoke": on_any_key(
        lambda k, v: ([Grant(2), Put(k, v, 2), Revoke(2)], {(k, v), (k, None)})
    ),
    "unused branch": on_any_key(lambda k, v: ([Txn((), (), (DeleteRange(k),))], set())),
    "no effect": st.just(([DeleteRange(b"/app/none"), Grant(3), Revoke(3)], set())),
}
SOME_KINDS = st.lists(st.sampled_from([*WRITES]), min_size=1, max_size=3).flatmap(
    lambda kinds: st.lists(st.one_of(*map(WRITES.get, kinds)), min_size=2, max_size=8)
)


@pytest.mark.extended
@settings(max_examples=settings().max_examples // 10, phases=[Phase.generate])
@given(steps=SOME_KINDS)
def test_cache_sees_only_the_events_of_its_history(etcd_server, second, steps):
    class Recording(Resuming):
        def position(self, response, event):
            is_put = event.type == event.PUT
            seen.add((event.kv.key, event.kv.value if is_put else None))
            return super().position(response, event)

        def load(self, found):
            old = self.data
            super().load(found)
            seen.update((key, self.data.get(key)) for key in old | self.data)

    seen, history = set(), [write for writes, _ in steps for write in writes]
    etcd_server.reset()
    with running(Recording, second.endpoint) as cache:
        check_cache(history, etcd_server, second, lambda: cache.data)
    assert seen <= {event for _, events in steps for event in events}


@pytest.mark.slow
@pytest.mark.parametrize(
    "history",
    [
        [Put(b"/app/x", b"on"), Put(b"/app/x", b"off"), Put(b"/app/y", b"on")],
        [Put(b"/app/x", b"on"), Put(b"/app/x", b"on"), Put(b"/app/y", b"on")],
        [Put(b"/app/x", b"on"), DeleteRange(b"/app/x")],
        [Grant(1), Put(b"/app/x", b"on", 1), Revoke(1)],
    ],
    ids=["second value", "second key", "delete", "revoke"],
)
def test_any_two_changes_expose_resuming_from_the_header(etcd, second, history):
    with (
        running(ResumesFromTheHeader, second.endpoint) as cache,
        pytest.raises(AssertionError, match="backlog: the client is cut off"),
    ):
        check_cache(history, etcd, second, lambda: cache.data, timeout_s=5)


def create(key, value):
    return Txn((Compare(key),), (Put(key, value),))


WITHOUT_EFFECT = {
    "failed txn": create(b"/app/a", b"v9"),
    "failed txn on a new key": Txn((Compare(b"/app/a"),), (Put(b"/app/c", b"v9"),)),
    "unused branch": Txn((), (), (Put(b"/app/a", b"v9"),)),
    "nested txn": Txn((), (create(b"/app/a", b"v9"),)),
    "missing lease": Put(b"/app/a", b"v9", 7),
    "missing key": Put(b"/app/c", b"v9", ignore_lease=True),
}


@pytest.fixture
def backlogs(etcd, monkeypatch):
    """The server's keys and values at the end of each backlog."""
    found, send = [], etcd._catch_up_one_revision

    def spy():
        found.append(etcd.dump("/app/"))
        send()

    monkeypatch.setattr(etcd, "_catch_up_one_revision", spy)
    return found


@pytest.mark.parametrize("value", ["v1", "custom"])
@pytest.mark.parametrize("write", WITHOUT_EFFECT.values(), ids=WITHOUT_EFFECT)
def test_put_without_effect_is_not_counted_or_repeated(
    etcd, second, backlogs, write, value
):
    def read():
        assert "v9" not in etcd.dump().values()
        return cache.data

    history = [create(b"/app/a", value), write, create(b"/app/b", value)]
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd, second, read)
    assert backlogs == [{"/app/a": value, "/app/b": value}]


@pytest.mark.parametrize(
    "history",
    [
        [create(b"/app/a", b"v2"), Put(b"/app/b", b"v3"), Put(b"/app/c", b"v4")],
        [Put(b"/app/a", b"v1"), Put(b"/app/a", b"v2")],
    ],
)
def test_backlog_allows_for_existing_keys(etcd, second, backlogs, history):
    etcd.load({"/app/a": "v1"})
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd, second, lambda: cache.data)
    assert backlogs == [etcd.dump("/app/")]


def short_history(seed, shape):
    """Draw a history as people type it, with some writes that have no effect."""
    random = Random(seed)
    count = random.randint(4 if shape == "new keys" else 2, 10)
    keys = [b"/app/a", *(b"/app/key-%d" % n for n in range(1, count))]
    history = [random.choice([Put, create])(key, b"on") for key in keys]
    if shape != "new keys":
        position = random.randrange(count)
        key = keys[position]
        change = DeleteRange(key) if shape == "a delete" else Put(key, b"off")
        history.insert(random.randint(position + 1, count), change)
    for _ in range(random.randrange(3)):
        idle = random.choice([WITHOUT_EFFECT["missing lease"], DeleteRange(b"/app/no")])
        history.insert(random.randrange(len(history)), idle)
    return history


SHAPES = ["new keys", "a second value", "a delete"]
LOSING_EVENTS = [SkipsCompactedEvents, ResumesFromCreated, ResumesFromTheHeader]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("kind", "shape"), [*product(LOSING_EVENTS, SHAPES), (KeepsDeletedKeys, "a delete")]
)
def test_short_history_exposes_a_lost_event(etcd, second, kind, shape, seed):
    history = short_history(seed, shape)
    with (
        running(kind, second.endpoint) as cache,
        pytest.raises(AssertionError, match="in the cache, but"),
    ):
        check_cache(history, etcd, second, lambda: cache.data, timeout_s=3)


@pytest.mark.extended
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("kind", [Resuming, Listing, WatchingFirst])
def test_correct_cache_passes_a_short_history(etcd, second, kind, shape):
    with running(kind, second.endpoint) as cache:
        check_cache(short_history(0, shape), etcd, second, lambda: cache.data)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "puts", "fault"),
    [
        (KeepsOldValues, "a=1 a=2", "/app/a is '.' in the cache"),
        # Only a write outside the prefix shows this bug, also in a pasted history.
        (WatchesFromItsNewestKey, "a=v1 b=v2 a=v3", "key=b'-'"),
    ],
)
def test_short_history_exposes_a_wrong_list(etcd, second, kind, puts, fault):
    history = [Put(*f"/app/{each}".encode().split(b"=")) for each in puts.split()]
    with (
        running(kind, second.endpoint) as cache,
        pytest.raises(AssertionError, match=fault),
    ):
        check_cache(history, etcd, second, lambda: cache.data, timeout_s=5)


def test_history_may_have_text(etcd, second):
    history = [Put("/app/a", "é"), Txn((), (DeleteRange("/app/b", "/app/c"),))]
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd, second, lambda: cache.data)
    assert cache.data == {b"/app/a": "é".encode()}


def test_dropped_connection_is_not_probed_for_tls(etcd, monkeypatch):
    probes = []
    monkeypatch.setattr(
        "miniet.client.etcd.why_unreachable", lambda *to: probes.append(to)
    )
    with EtcdClient(etcd.endpoint) as client, client.watch("a") as stream:
        etcd.drop_connections()
        with pytest.raises(ClientError, match="cannot reach"):
            next(stream)
    assert not probes


def test_history_without_writes_still_has_the_compactions(etcd, second):
    with running(Resuming, second.endpoint) as cache:
        check_cache([], etcd, second, lambda: cache.data)
    assert cache.notices >= 2


@pytest.mark.parametrize(
    ("outage", "kind", "notices"),
    [
        (cannot_resume, Resuming, 1),
        (cannot_resume, Listing, 0),
        (compacted_before_watch, Listing, 1),
    ],
)
def test_outage_of_a_history_causes_a_notice(etcd, second, outage, kind, notices):
    history = [*[Put(b"/app/a")] * 3, Compact(4)]
    with running(kind, second.endpoint) as cache:
        check_history(history, etcd, outage=partial(outage, etcd, second))
        assert outages.eventually(lambda: outages.is_watched(etcd))
    assert cache.notices == notices


def test_wrong_cache_is_reported_with_its_keys_and_steps(etcd, second, monkeypatch):
    monkeypatch.setattr(caches, "eventually", lambda is_true, _: is_true())
    with running(Resuming, second.endpoint), pytest.raises(AssertionError) as error:
        check_cache([], etcd, second, lambda: {"/app/gone": "old"})
    assert "/app/gone is 'old' in the cache, but missing in etcd" in str(error.value)
    assert "\nThe last steps:\n    " in str(error.value)
    assert "\n    Put(key=b'-')  # revision 2; added to the" in str(error.value)


@pytest.mark.parametrize("seed", range(3))
def test_first_outage_compacts_nothing(etcd, second, monkeypatch, seed):
    monkeypatch.setattr(caches, "eventually", lambda is_true, _: is_true())
    with (
        running(Resuming, second.endpoint),
        pytest.raises(AssertionError, match="nothing was compacted meanwhile"),
    ):
        check_cache(history_of(seed), etcd, second, lambda: {"/app/gone": "old"})


def test_endpoint_may_be_the_callers_own_proxy(etcd, second):
    proxy = SimpleNamespace(
        endpoint=second.endpoint,
        black_hole=second.black_hole,
        drop_connections=second.drop_connections,
    )
    with running(Resuming, second.endpoint) as cache:
        check_cache([], etcd, proxy, lambda: cache.data)
    assert cache.notices >= 2


def test_wrong_argument_is_named(etcd, second):
    with pytest.raises(TypeError, match=r"endpoint must come from server\.second_end"):
        check_cache([], etcd, second.endpoint, dict)
    with pytest.raises(ValueError, match="timeout_s must be finite"):
        check_cache([], etcd, second, dict, timeout_s=-1)


def test_second_cut_comes_between_created_and_the_first_event(etcd, second):
    class Recording(Resuming):
        def on_created(self, revision):
            seen.append(dict(self.data))

    seen = []
    with running(Recording, second.endpoint) as cache:
        with outages.cut_after_created(etcd, second):
            etcd.load({"/app/a": "1"})
        assert outages.eventually(lambda: cache.data == {b"/app/a": b"1"})
    assert seen
    assert not any(seen)  # the last watcher, too, was created before the event


def test_cut_in_a_backlog_comes_after_its_first_revision(etcd, second, monkeypatch):
    class Recording(Resuming):
        def position(self, response, event):
            seen.append((len(response.events), response.header.revision))
            return super().position(response, event)

    seen = []
    send = etcd._catch_up_one_revision

    def deliver():
        send()
        assert outages.eventually(lambda: seen)

    monkeypatch.setattr(etcd, "_catch_up_one_revision", deliver)
    with running(Recording, second.endpoint) as cache:
        with outages.cut_after_created(etcd, second, in_backlog=True):
            etcd.load({"/app/a": "1", "/app/b": "2", "/app/c": "3"})
        assert outages.eventually(lambda: cache.revision == 4)
    assert seen == [(1, 4), (2, 4), (2, 4)]


@pytest.mark.parametrize(
    "options",
    [{"keys": KEYS, "values": VALUES}, {"keys": KEYS}, {"values": VALUES}],
    ids=" and ".join,
)
def test_every_write_has_the_given_keys_and_values(options):
    @settings(max_examples=15)
    @given(histories(prefix="/app/", watchers=True, min_steps=0, **options))
    def check(history):
        sent = [*history, *caches._fillers(history)]
        for each in (each for request in sent for each in operations_of(request)):
            if isinstance(each, Put):
                assert each.key.startswith(b"/app/" + b"n" * ("keys" in options))
                assert "values" not in options or json.loads(each.value)["port"]

    check()


def test_default_history_is_filled_outside_the_prefix():
    assert caches._fillers(history_of(0)) == [Put(b"-")]


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"values": [b"1"]}, "values must be a Hypothesis strategy"),
        ({"values": st.just({})}, "must be str or bytes"),
        ({"keys": st.just("")}, "an empty key"),
        ({"min_steps": 500}, "above max_steps=40"),
    ],
)
def test_bad_options_of_histories_are_rejected(options, problem):
    with pytest.raises((TypeError, ValueError), match=problem):
        given(histories(**options))(lambda history: None)()


def test_timeout_applies_to_every_wait(etcd, second, monkeypatch):
    def spy(is_true, timeout_s=None):
        timeouts.add(timeout_s)
        return eventually(is_true, timeout_s)

    timeouts, eventually = set(), outages.eventually
    monkeypatch.setattr(outages, "eventually", spy)
    monkeypatch.setattr(caches, "eventually", spy)
    with running(Resuming, second.endpoint) as cache:
        check_cache([], etcd, second, lambda: cache.data, timeout_s=77)
    assert timeouts == {77}


def test_exception_of_a_dead_cache_replaces_the_timeout(etcd, second):
    with pytest.raises(KeyError, match="port"):
        check_cache([], etcd, second, lambda: {}["port"], timeout_s=0)


def test_parsed_values_from_read_are_rejected_with_advice(etcd, second):
    with (
        running(Resuming, second.endpoint),
        pytest.raises(TypeError, match=r"read\(\) must .* serialize them again"),
    ):
        check_cache([], etcd, second, lambda: {"/app/a": {"port": 1}})


def test_call_on_the_loop_of_the_cache_says_so(etcd, second):
    async def main():
        cache = asyncio.create_task(asyncio.Event().wait())
        with pytest.raises(RuntimeError, match=r"asyncio\.to_thread"):
            check_cache([], etcd, second, dict, timeout_s=0)
        with running(Resuming, second.endpoint) as on_a_thread:
            check_cache([], etcd, second, lambda: on_a_thread.data)
        cache.cancel()

    asyncio.run(main())


@pytest.mark.parametrize("outage", [cannot_resume, compacted_before_watch])
def test_outage_that_reaches_no_client_says_why(etcd, second, outage, monkeypatch):
    monkeypatch.setattr(outages, "PATIENCE_S", 0)
    with pytest.raises(ValueError, match="nothing watched"), outage(etcd, second):
        pass
    with (
        etcd.client().watch("a"),
        pytest.raises(ValueError, match="member list"),
        outage(etcd, second),
    ):
        pass
