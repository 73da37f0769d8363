"""`check_cache` and its outages, on caches with and without bugs."""

import asyncio
import json
import re
import threading
import time
from functools import partial
from itertools import product
from operator import attrgetter
from random import Random

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from miniet.client import ClientError, EtcdClient
from miniet.testing import (
    Model,
    caches,
    cannot_resume,
    check_cache,
    check_history,
    compacted_before_watch,
    histories,
    outages,
)
from miniet.testing.api import Compact, Compare, DeleteRange, Grant, Put, Revoke, Txn
from miniet.testing.generator import Generator, operations_of, puts_of
from miniet.testing.outages import Outages
from miniet.testing.remote import Remote
from tests.repository.docs.examples import ROOT
from tests.unit.testing.example_caches import (
    CORRECT,
    FAULTY,
    AppliesOneEventPerRevision,
    KeepsDeletedKeys,
    KeepsOldValues,
    Listing,
    Paginating,
    Resuming,
    SkipsCompactedEvents,
    WatchingFirst,
    running,
)

KEYS = st.integers(0, 99).map("node-{}".format)
VALUES = st.integers(1, 9999).map(lambda port: json.dumps({"port": port}))


def history_of(seed):
    generator, random = Generator(restarts=False, prefix=b"/app/"), Random(seed)
    for _ in range(25):
        generator.step(random.randrange)
    return generator.finish()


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
@pytest.mark.parametrize("kind", FAULTY)
def test_check_cache_fails_for_a_faulty_cache(etcd, second, kind, monkeypatch):
    monkeypatch.setattr(outages, "PATIENCE_S", 10)
    crashes = []
    monkeypatch.setattr(threading, "excepthook", crashes.append)
    with pytest.raises(AssertionError, match="The last steps"):
        check(kind, etcd, second, range(30))
    assert not crashes  # or it has failed for another reason than its bug


def create(key, value):
    return Txn((Compare(key),), (Put(key, value),))


def puts(text):
    return [Put(*f"/app/{each}".split("=")) for each in text.split()]


DELETE_A, DELETE_ALL = DeleteRange("/app/a"), DeleteRange("/app/", "/app0")
IDLE = [Put("/app/a", "v9", 7), DeleteRange("/app/none")]

HISTORIES = {
    "manual": [*puts("a=on b=on a=off"), DELETE_ALL],
    "empty": [],
    "only a delete": [DELETE_A],
    "only a failed put": IDLE,
    "one put": puts("a=on"),
    "delete": [*puts("a=on b=on"), DELETE_A],
    "early delete": [*puts("a=on"), DELETE_A, *IDLE, *puts("b=on c=on")],
    "second value": puts("a=on b=on a=off"),
    "early second value": puts("x=on x=off y=on"),
    "generated values": puts("a=v1 b=v2 a=v3"),
    "four keys": puts("a=on b=on c=on d=on"),
    "four txns": [*IDLE, *(create(f"/app/{key}", "on") for key in "abacd")],
    "two keys": puts("x=on x=on y=on"),
    "one key, second value": puts("a=1 a=2"),
    "one key, delete": [*puts("a=on"), DELETE_A],
    "one key, revoke": [Grant(1), Put("/app/x", "on", 1), Revoke(1)],
}
"""Hand-written histories. Most lack a second key, a second value or a delete."""


def cells(kinds):
    """Pair each history with each cache; only the empty history's are not `slow`."""
    return [
        pytest.param(
            HISTORIES[name],
            kind,
            id=f"{name}-{kind.__name__}",
            marks=[pytest.mark.slow] * (name != "empty"),
        )
        for name, kind in product(HISTORIES, kinds)
    ]


def result_of(history):
    model = Model()
    for request in history:
        model.apply(request)
    return {pair.key: pair.value for pair in model.pairs(model.revision)}


@pytest.mark.parametrize(("history", "kind"), cells(CORRECT))
def test_correct_caches_pass_each_sample_history(etcd, second, history, kind):
    with running(kind, second.endpoint) as cache:
        check_cache(history, etcd, second, lambda: cache.data)
    assert etcd.dump(b"") == result_of(history)


@pytest.mark.parametrize(("history", "kind"), cells(FAULTY))
def test_faulty_caches_fail_each_sample_history(
    etcd, second, history, kind, monkeypatch
):
    assert_fails(etcd, second, history, kind, monkeypatch)


def be_impatient(monkeypatch):
    """Shorten the wait for a cache's data. The outages keep the longer timeout."""
    monkeypatch.setattr(
        caches, "eventually", lambda is_true, _: outages.eventually(is_true, 1)
    )


def errors_for(kind):
    """A cache that misses a supplied write even without an outage is refused."""
    needs_no_outage = issubclass(kind, AppliesOneEventPerRevision)
    return (AssertionError, ValueError) if needs_no_outage else AssertionError


def assert_fails(etcd, second, history, kind, monkeypatch):
    crashes = []
    monkeypatch.setattr(threading, "excepthook", crashes.append)
    be_impatient(monkeypatch)
    with (
        running(kind, second.endpoint) as cache,
        pytest.raises(errors_for(kind), match="The last steps"),
    ):
        check_cache(history, etcd, second, lambda: cache.data, timeout_s=3)
    assert not crashes


def test_sample_histories_include_the_example_from_the_manual():
    [source] = re.findall(r"`(\[Put.*\])`", (ROOT / "docs/compaction.md").read_text())
    assert HISTORIES["manual"] == eval(source)


@pytest.mark.parametrize(
    "history",
    [
        [Grant(1), Put("/app/a", "on", 1), *puts("b=on c=on d=on"), Revoke(1)],
        [*puts("a=on"), Txn((Compare("/app/a", operand=1),), (Put("/app/b", "on"),))],
    ],
    ids=["lease", "version"],
)
def test_writes_added_by_check_cache_do_not_change_the_final_data(
    etcd, second, history
):
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd, second, lambda: cache.data)
    assert etcd.dump(b"") == result_of(history)


def leased(text, lease):
    return [Put(put.key, put.value, lease) for put in puts(text)]


LEASED = {
    "updated": [*leased("a=1 a=2", 1), *puts("b=1")],
    "only the lease changes": [*leased("a=1 a=2", 1), *leased("a=2 b=1", 2)],
    "detached": [*leased("a=1 a=2 b=1", 1), *puts("a=2")],
    "deleted": [*leased("a=1 b=1", 1), Revoke(1), *leased("a=1 b=2", 2)],
}


@pytest.mark.parametrize("writes", LEASED.values(), ids=LEASED)
def test_check_cache_leaves_each_key_with_the_lease_that_the_history_gave_it(
    etcd, second, writes
):
    history, model = [Grant(1), Grant(2), *writes], Model()
    for request in history:
        model.apply(request)
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd, second, lambda: cache.data)
    fields = attrgetter("key", "value", "lease")
    stored = etcd.client().range("/app/", prefix=True).kvs
    assert [*map(fields, stored)] == [*map(fields, model.pairs(model.revision))]


@pytest.mark.parametrize("during", ["_check_watcher", "_compact_away"])
def test_key_whose_lease_expires_during_the_check_stays_deleted(
    etcd, second, monkeypatch, during
):
    def expire_first(*arguments):
        etcd.advance(601)
        step(*arguments)

    step = getattr(caches._Check, during)
    monkeypatch.setattr(caches._Check, during, expire_first)
    history = [Grant(1, 600), *leased("a=1 a=2", 1), *puts("b=1 b=2")]
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd, second, lambda: cache.data)
    assert etcd.dump("/app/") == {"/app/b": "2"}


SHORT_LEASE = [Grant(1, 2), *leased("a=on b=on a=off", 1), Revoke(1)]


@pytest.fixture
def _hurried(etcd, monkeypatch):
    """Let a short lease's TTL pass after every write."""
    send = Remote.send

    def send_and_advance(remote, request):
        outcome = send(remote, request)
        if not isinstance(request, Txn):  # the check's own read
            etcd.advance(10)
        return outcome

    monkeypatch.setattr(Remote, "send", send_and_advance)


def slow_except(quick, kinds):
    return [pytest.param(k, marks=[pytest.mark.slow] * (k is not quick)) for k in kinds]


@pytest.mark.usefixtures("_hurried")
@pytest.mark.parametrize("kind", slow_except(KeepsOldValues, FAULTY))
def test_short_lease_does_not_mask_a_cache_bug(etcd, second, kind, monkeypatch):
    assert_fails(etcd, second, SHORT_LEASE[:-1], kind, monkeypatch)


@pytest.mark.usefixtures("_hurried")
@pytest.mark.parametrize("kind", slow_except(Resuming, CORRECT))
def test_leases_of_all_keys_expire_in_the_last_outage(etcd, second, kind):
    def read():
        seen.append(etcd.dump())
        return cache.data

    for key in ("/app/old", "/app/other"):
        etcd.load({key: "on"}, lease=etcd.client().grant(9))
    seen, history = [], [*SHORT_LEASE[:-1], Put("/app/old", "off", ignore_lease=True)]
    with running(kind, second.endpoint) as cache:
        check_cache(history, etcd, second, read)
        assert cache.data == etcd.dump() == {}
    assert {
        "/app/a": "off",
        "/app/b": "on",
        "/app/old": "off",
        "/app/other": "on",
    } in seen


@pytest.mark.usefixtures("_hurried")
def test_cache_that_misses_an_expiry_fails(etcd, second, monkeypatch):
    history = [*SHORT_LEASE[:-1], *puts("c=on")]
    assert_fails(etcd, second, history, KeepsDeletedKeys, monkeypatch)


@pytest.mark.usefixtures("_hurried")
def test_short_lease_of_a_deleted_key_does_not_mask_a_cache_bug(
    etcd, second, monkeypatch
):
    keys = [f"/app/{name}" for name in "abcd"]
    etcd.load(dict.fromkeys(keys, "on"), lease=etcd.client().grant(9))
    history = [*map(DeleteRange, keys)]
    assert_fails(etcd, second, history, SkipsCompactedEvents, monkeypatch)


def test_check_cache_passes_on_a_follower_if_the_history_has_a_short_lease(
    etcd_cluster,
):
    def read():
        etcd_cluster.advance(3)
        return cache.data

    leader = etcd_cluster.leader
    follower = next(each for each in etcd_cluster.members if each is not leader)
    with (
        follower.second_endpoint() as second,
        running(Resuming, second.endpoint) as cache,
    ):
        history = [Grant(1, 30), *SHORT_LEASE[1:-1]]
        check_cache(history, follower, second, read)
        assert cache.data == leader.dump() == {}


def test_leases_can_still_expire_after_check_cache_fails(etcd, second):
    lease = etcd.client().grant(600)
    with pytest.raises(ValueError, match="nothing watched"):
        check_cache(leased("a=1", lease), etcd, second, dict, timeout_s=0)
    assert etcd.statistics().lease.lease_count == 1
    etcd.advance(600)
    assert etcd.statistics().lease.lease_count == 0


def test_check_cache_raises_if_one_of_its_own_writes_fails(etcd, second):
    with (
        running(Resuming, second.endpoint) as cache,
        etcd.failing("Put", "INTERNAL"),
        pytest.raises(ValueError, match=r"^Put.*, which the check added, failed"),
    ):
        check_cache([], etcd, second, lambda: cache.data)


@pytest.mark.parametrize("history", [[], puts("a=on")])
def test_timeout_error_mentions_backoff_when_the_client_does_not_retry(
    etcd, second, history
):
    class BacksOff(Resuming):
        def on_disconnection(self):
            self.done.wait()

    with running(BacksOff, second.endpoint) as cache:
        Outages.of(etcd, second, None).wait_for_watcher()
        with pytest.raises(AssertionError, match=r"backoff .* raise timeout_s"):
            check_cache(history, etcd, second, lambda: cache.data, timeout_s=1)


def test_stored_keys_keep_their_values_and_leases(etcd, second):
    lease = etcd.client().grant(600)
    etcd.load({"/app/leased": "on"}, lease=lease)
    etcd.load({f"/app/{number}": "on" for number in range(300)})
    before = etcd.dump()
    with running(Paginating, second.endpoint) as cache:
        check_cache([], etcd, second, lambda: cache.data)
    assert etcd.dump() == before
    assert etcd.client().range("/app/leased").kvs[0].lease == lease


def test_timeout_restarts_while_the_cache_is_catching_up(etcd, second, monkeypatch):
    class Busy(Resuming):
        def apply(self, event):
            self.done.wait(0.01)
            super().apply(event)

    be_impatient(monkeypatch)  # one second, and the check's deletions take two
    etcd.load({f"/app/{number}": "on" for number in range(200)})
    with running(Busy, second.endpoint) as cache:
        check_cache([], etcd, second, lambda: cache.data)
    assert cache.data == etcd.dump(b"") != {}


def test_cache_may_close_a_watcher_after_it_has_opened_the_next(etcd, second):
    class Overlapping(Resuming):
        def follow(self):
            if not self.revision:
                self.load(self.list())
            stream = self.watch(self.start_revision())
            self.read(stream)
            threading.Timer(0.1, stream.cancel).start()

        def on_events(self):
            return "watch again"

    def read():
        time.sleep(0.01)  # so that the check sees both watchers
        return cache.data

    with running(Overlapping, second.endpoint) as cache:
        check_cache([], etcd, second, read, timeout_s=5)
    assert cache.data == etcd.dump() == {}


def parsing(cache):
    """Return the `read` of a cache that knows two keys, whose values have a port."""

    def read():
        data = cache.data.copy()
        assert {*data} <= {b"/app/a", b"/app/b"}
        return {k: json.dumps({"port": json.loads(v)["port"]}) for k, v in data.items()}

    return read


@pytest.mark.parametrize(
    ("keys", "ports", "supplied"),
    [("ab", "11", r"/app/a', value=b'1'"), ("aa", "12", "/app/a1")],
)
def test_cache_that_rejects_a_supplied_write_is_refused(
    etcd, second, keys, ports, supplied
):
    history = [
        Put(f"/app/{key}", f'{{"port": {port}}}')
        for key, port in zip(keys, ports, strict=True)
    ]
    with (
        running(Resuming, second.endpoint) as cache,
        pytest.raises(ValueError, match=f"did not follow Put.*{supplied}.* two keys"),
    ):
        check_cache(history, etcd, second, parsing(cache))


@settings(max_examples=5, phases=[Phase.generate])
@given(
    histories(prefix="/app/", keys=st.sampled_from("ab"), values=VALUES, max_steps=2)
)
def test_generated_history_has_all_that_a_parsing_cache_needs(
    etcd_server, second, history
):
    etcd_server.reset()
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd_server, second, parsing(cache))


@given(histories(keys=st.just("a"), values=st.just("on")))
def test_histories_accepts_a_single_key_and_value(history):
    assert {(put.key, put.value) for put in puts_of(history)} == {(b"a", b"on")}


@pytest.mark.parametrize("kind", [Resuming, SkipsCompactedEvents, KeepsOldValues])
@pytest.mark.parametrize("keys", [(b"/app/a", b""), (b"\0", b"\0"), (b"", b"\0")])
def test_cache_of_one_key_or_of_all_keys_is_checked(
    etcd, second, kind, keys, monkeypatch
):
    class Cache(kind):
        def list(self):
            return self.client.range(self.keys[0] or b"\0", self.keys[1] or None)

        def run(self):
            self.keys = keys
            super().run()

    if kind is not Resuming:
        assert_fails(etcd, second, [], Cache, monkeypatch)
        return
    with running(Cache, second.endpoint) as cache:
        check_cache(puts("a=on"), etcd, second, lambda: cache.data)
    assert etcd.dump() == {"/app/a": "on"}


def test_history_accepts_str_keys_and_values(etcd, second):
    history = [Put("/app/a", "é"), Txn((), (DeleteRange("/app/b", "/app/c"),))]
    with running(Resuming, second.endpoint) as cache:
        check_cache(history, etcd, second, lambda: cache.data)
    assert cache.data == {b"/app/a": "é".encode()}


def test_client_does_not_probe_for_a_tls_mismatch_after_a_dropped_connection(
    etcd, monkeypatch
):
    probes = []
    monkeypatch.setattr(
        "miniet.client.etcd.why_unreachable", lambda *to: probes.append(to)
    )
    with EtcdClient(etcd.endpoint) as client, client.watch("a") as stream:
        etcd.drop_connections()
        with pytest.raises(ClientError, match="cannot reach"):
            next(stream)
    assert not probes


def test_empty_history_still_triggers_compaction_notices(etcd, second):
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
def test_outage_during_check_history_causes_a_compaction_notice(
    etcd, second, outage, kind, notices
):
    history = [*[Put(b"/app/a")] * 3, Compact(4)]
    with running(kind, second.endpoint) as cache:
        check_history(history, etcd, outage=partial(outage, etcd, second))
        Outages.of(etcd, second, None).wait_for_watcher()
    assert cache.notices == notices


def test_failure_message_shows_the_differing_keys_and_the_last_requests(
    etcd, second, monkeypatch
):
    monkeypatch.setattr(caches, "eventually", lambda is_true, _: is_true())
    with running(Resuming, second.endpoint), pytest.raises(AssertionError) as error:
        check_cache(puts("a=on"), etcd, second, lambda: {"/app/gone": "old"})
    assert "/app/gone is 'old' in the cache, but missing in etcd" in str(error.value)
    assert "\nThe last steps:\n    " in str(error.value)
    assert "\n    Put(key=b'/app/a', value=b'on')  # revision 2\n" in str(error.value)


@pytest.mark.parametrize("seed", range(3))
def test_check_cache_does_not_compact_during_its_first_simulated_outage(
    etcd, second, monkeypatch, seed
):
    monkeypatch.setattr(caches, "eventually", lambda is_true, _: is_true())
    with (
        running(Resuming, second.endpoint),
        pytest.raises(AssertionError, match="nothing was compacted meanwhile"),
    ):
        check_cache(history_of(seed), etcd, second, lambda: {"/app/gone": "old"})


def test_invalid_argument_error_names_the_argument(etcd, second):
    with pytest.raises(TypeError, match=r"endpoint must come from server\.second_end"):
        check_cache([], etcd, second.endpoint, dict)
    with pytest.raises(ValueError, match="timeout_s must be finite"):
        check_cache([], etcd, second, dict, timeout_s=-1)


def test_outage_can_disconnect_a_new_watcher_before_its_first_event(etcd, second):
    class Recording(Resuming):
        def on_created(self, revision):
            seen.append(dict(self.data))

    seen = []
    with running(Recording, second.endpoint) as cache:
        with Outages.of(etcd, second, None).for_all_watchers().cut_after_created():
            etcd.load({"/app/a": "1"})
        assert outages.eventually(lambda: cache.data == {b"/app/a": b"1"})
    assert seen
    assert not any(seen)  # the last watcher, too, was created before the event


def test_outage_can_disconnect_a_watcher_after_one_revision_of_its_backlog(
    etcd, second, monkeypatch
):
    class Recording(Resuming):
        def position(self, response, event):
            seen.append((len(response.events), response.header.revision))
            return super().position(response, event)

    seen = []
    send = etcd._catch_up_one_revision

    def deliver(scope):
        send(scope)
        assert outages.eventually(lambda: seen)

    monkeypatch.setattr(etcd, "_catch_up_one_revision", deliver)
    with running(Recording, second.endpoint) as cache:
        with (
            Outages.of(etcd, second, None)
            .for_all_watchers()
            .cut_after_created(in_backlog=True)
        ):
            etcd.load({"/app/a": "1", "/app/b": "2", "/app/c": "3"})
        assert outages.eventually(lambda: cache.revision == 4)
    assert seen == [(1, 4), (2, 4), (2, 4)]


@pytest.mark.parametrize(
    "options",
    [{"keys": KEYS, "values": VALUES}, {"keys": KEYS}, {"values": VALUES}],
    ids=" and ".join,
)
def test_generated_puts_use_the_given_keys_and_values(options):
    @settings(max_examples=15)
    @given(histories(prefix="/app/", watchers=True, min_steps=0, **options))
    def check(history):
        for each in (each for request in history for each in operations_of(request)):
            if isinstance(each, Put):
                assert each.key.startswith(b"/app/" + b"n" * ("keys" in options))
                assert "values" not in options or json.loads(each.value)["port"]

    check()


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"values": [b"1"]}, "values must be a Hypothesis strategy"),
        ({"values": st.just({})}, "must be str or bytes"),
        ({"keys": st.just("")}, "an empty key"),
        ({"min_steps": 500}, "above max_steps=40"),
    ],
)
def test_histories_strategy_rejects_invalid_options(options, problem):
    with pytest.raises((TypeError, ValueError), match=problem):
        given(histories(**options))(lambda history: None)()


def test_timeout_argument_applies_to_every_wait_in_check_cache(
    etcd, second, monkeypatch
):
    def spy(is_true, timeout_s=None):
        timeouts.add(timeout_s)
        return eventually(is_true, timeout_s)

    timeouts, eventually = set(), outages.eventually
    monkeypatch.setattr(outages, "eventually", spy)
    monkeypatch.setattr(caches, "eventually", spy)
    with running(Resuming, second.endpoint) as cache:
        check_cache([], etcd, second, lambda: cache.data, timeout_s=77)
    assert timeouts == {77}


def test_exception_from_reading_the_cache_is_raised_instead_of_a_timeout(etcd, second):
    with pytest.raises(KeyError, match="port"):
        check_cache([], etcd, second, lambda: {}["port"], timeout_s=0)


def test_check_cache_asks_for_serialized_values_if_the_cache_returns_parsed_ones(
    etcd, second
):
    with (
        running(Resuming, second.endpoint),
        pytest.raises(TypeError, match=r"read\(\) must .* serialize them again"),
    ):
        check_cache([], etcd, second, lambda: {"/app/a": {"port": 1}})


def test_calling_check_cache_on_the_caches_event_loop_suggests_asyncio_to_thread(
    etcd, second
):
    async def main():
        cache = asyncio.create_task(asyncio.Event().wait())
        with pytest.raises(RuntimeError, match=r"asyncio\.to_thread"):
            check_cache([], etcd, second, dict, timeout_s=0)
        with running(Resuming, second.endpoint) as on_a_thread:
            check_cache([], etcd, second, lambda: on_a_thread.data)
        cache.cancel()

    asyncio.run(main())


@pytest.mark.parametrize("outage", [cannot_resume, compacted_before_watch])
def test_outage_raises_a_descriptive_error_if_it_interrupts_no_watcher(
    etcd, second, outage, monkeypatch
):
    monkeypatch.setattr(outages, "PATIENCE_S", 0)
    with pytest.raises(ValueError, match="nothing watched"), outage(etcd, second):
        pass
    with (
        etcd.client().watch("a"),
        pytest.raises(ValueError, match="member list"),
        outage(etcd, second),
    ):
        pass
