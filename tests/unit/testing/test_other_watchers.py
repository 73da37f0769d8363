"""Watchers other than the cache's do not change the result of `check_cache`."""

import threading
from contextlib import ExitStack, contextmanager, suppress
from random import Random

import pytest

from miniet.client import ClientError, EtcdClient
from miniet.client.watch import watcher_of
from miniet.common.keys import prefix_range
from miniet.embedded.faults.methods import Scope, Watching
from miniet.testing import (
    caches,
    cannot_resume,
    check_cache,
    compacted_before_watch,
    outages,
)
from tests.support.served import wait_until
from tests.unit.testing.example_caches import (
    CORRECT,
    FAULTY,
    AlwaysListsAndWatchesFromNow,
    IgnoresNotices,
    Listing,
    ResumesFromCreated,
    ResumesFromTheHeader,
    Resuming,
    SkipsIfTheListFails,
    Slow,
    WatchesFromItsNewestKey,
    WatchesFromNowAfterAList,
    WatchesFromNowButResumes,
    running,
)
from tests.unit.testing.test_check_cache import (
    HISTORIES,
    assert_fails,
    be_impatient,
    puts,
    result_of,
)

HISTORY = HISTORIES["manual"]
APP = prefix_range(b"/app/")
OTHER_RANGES = [(b"/leader", b""), prefix_range(b"/config/"), (b"/app/leader", b"")]
ROUTES = ["same stream", "same client", "same endpoint", "other endpoint", "direct"]
STYLES = ["from now", "lists first", "from the start", "short-lived"]


class Bystander(threading.Thread):
    """Watches a range, and watches it again after any error."""

    def __init__(self, client, keys, style):
        super().__init__(daemon=True)
        self.client, self.keys, self.style = client, keys, style
        self.done, self.stream, self.errors = threading.Event(), None, []

    def run(self):
        while not self.done.wait(0.001):
            try:
                self.watch()
            except (ClientError, ValueError) as error:
                self.errors.append(error)

    def watch(self):
        start = 1 if self.style == "from the start" else 0
        if self.style == "lists first":
            start = self.client.range(*self.keys).header.revision + 1
        create = watcher_of(*self.keys, start_revision=start)
        with self.client.watch([create]) as self.stream:
            while not self.stream.receive().canceled and self.style != "short-lived":
                pass


@contextmanager
def watching(client, keys, style):
    bystander = Bystander(client, keys, style)
    bystander.start()
    try:
        yield bystander
    finally:
        bystander.done.set()
        while bystander.is_alive():
            with suppress(AttributeError):
                bystander.stream.cancel()
            bystander.join(0.01)


def with_bystanders(kind, etcd, second, stack, seed):
    """Return a cache class that starts from one to four other watchers of a seed."""
    random = Random(seed)
    routes = random.choices(ROUTES, k=random.choice([1, 1, 2, 4]))
    shared = [watcher_of(*random.choice(OTHER_RANGES))] * routes.count("same stream")

    class Accompanied(kind):
        def start(self):
            for route in routes:
                if route != "same stream":
                    stack.enter_context(self.bystander(route))
            super().start()

        def bystander(self, route):
            client, keys = self.client, random.choice(OTHER_RANGES)
            if route == "same endpoint":
                client = stack.enter_context(EtcdClient(second.endpoint))
            elif route != "same client":
                way = etcd
                if route == "other endpoint":
                    way = stack.enter_context(etcd.second_endpoint())
                client = stack.enter_context(EtcdClient(way.endpoint))
                keys = random.choice([APP, APP, keys])
            return watching(client, keys, random.choice(STYLES))

        def watch(self, start):
            own = watcher_of(*APP, start_revision=start)
            self.stream = self.client.watch([*shared, own])
            for _ in shared:
                self.stream.receive()  # the other watcher's `created` response
            self.stream.watcher_count = 1
            return self.stream

        def apply(self, event):
            if event.kv.key.startswith(b"/app/"):  # not the other watchers' events
                super().apply(event)

    return Accompanied


@pytest.fixture
def second(etcd):
    with etcd.second_endpoint() as opened:
        yield opened


def runs(kinds, quick):
    """Return ten runs of each cache, of which a few are not marked `slow`."""
    return [
        pytest.param(
            kind, run, marks=[pytest.mark.slow] * (kind not in quick or run > 1)
        )
        for kind in kinds
        for run in range(10)
    ]


@pytest.mark.parametrize(
    ("kind", "run"),
    runs(
        FAULTY,
        [
            IgnoresNotices,
            ResumesFromTheHeader,
            SkipsIfTheListFails,
            WatchesFromNowAfterAList,
        ],
    ),
)
def test_faulty_cache_fails(etcd, second, kind, run, monkeypatch):
    with ExitStack() as stack:
        kind = with_bystanders(kind, etcd, second, stack, f"{kind.__name__} {run}")
        assert_fails(etcd, second, HISTORY, kind, monkeypatch)


@pytest.mark.parametrize(("kind", "run"), runs(CORRECT, [Resuming]))
def test_correct_cache_passes(etcd, second, kind, run):
    with ExitStack() as stack:
        kind = with_bystanders(kind, etcd, second, stack, f"{kind.__name__} {run}")
        with running(kind, second.endpoint) as cache:
            check_cache(HISTORY, etcd, second, lambda: cache.data)
    assert etcd.dump(b"") == result_of(HISTORY)


def test_cache_is_recognized_by_a_server_in_a_child_process(etcd_factory, monkeypatch):
    etcd = etcd_factory(process=True)
    with etcd.second_endpoint() as second, watching(etcd.client(), APP, "from now"):
        assert_fails(etcd, second, HISTORY, WatchesFromNowAfterAList, monkeypatch)


def test_injected_range_errors_do_not_reach_the_tests_own_client(etcd, second):
    def read():
        etcd.client().range(*APP)
        return cache.data

    with running(Resuming, second.endpoint) as cache:
        check_cache(HISTORY, etcd, second, read)
    assert cache.data == {}


def test_error_for_a_missing_cache_does_not_depend_on_other_watchers(etcd, second):
    def message():
        with pytest.raises(ValueError, match=r"nothing watched.*member list") as raised:
            check_cache(HISTORY, etcd, second, dict, timeout_s=0)
        return str(raised.value)

    alone = message()
    with etcd.client().watch("/app/", prefix=True), second.client().watch("/leader"):
        assert etcd.statistics().watch.synced_count == 2
        assert message() == alone
    assert "such as '/app/a' through the second endpoint" in alone


@pytest.mark.parametrize(
    ("key", "range_end", "is_included"),
    [
        (b"b", b"", True),
        (b"d", b"", True),
        (b"c", b"", False),
        (b"a", b"b", False),
        (b"a", b"c", True),
        (b"c", b"d", False),
        (b"c", b"\0", True),
        (b"e", b"\0", False),
        (b"", b"\0", True),
    ],
)
def test_scope_includes_the_ranges_that_cover_one_of_its_keys(
    key, range_end, is_included
):
    assert Scope(0, (b"b", b"d")).covers(key, range_end) == is_included


# ---- the outages as `with` blocks, and the other faults


class Late(Listing):
    """A correct cache that reconnects long after every bystander."""

    def on_disconnection(self):
        super().on_disconnection()
        self.done.wait(0.2)


@pytest.mark.parametrize("way", ["direct", "same endpoint"])
@pytest.mark.parametrize("keys", [APP, OTHER_RANGES[0]])
@pytest.mark.parametrize(
    ("outage", "kind"), [(cannot_resume, Resuming), (compacted_before_watch, Late)]
)
def test_outage_causes_a_compaction_notice_beside_a_bystander(
    etcd, second, way, keys, outage, kind
):
    with (
        EtcdClient((etcd if way == "direct" else second).endpoint) as client,
        watching(client, keys, "from now"),
        running(kind, second.endpoint) as cache,
    ):
        wait_until(lambda: etcd.statistics().watch.synced_count == 2, "both watch")
        with outage(etcd, second):
            etcd.load({"/app/a": "1", "/app/b": "2", "/app/c": "3"})
            etcd.compact()
        wait_until(lambda: len(cache.data) == 3, "the cache has caught up")
    assert cache.notices == 1


def test_outage_waits_for_the_endpoints_watcher_and_not_for_a_bystander(etcd, second):
    with (
        etcd.client().watch("/app/", prefix=True),
        pytest.raises(ValueError, match="nothing watched anything through the second"),
        cannot_resume(etcd, second, timeout_s=0.1),
    ):
        pass


@pytest.mark.parametrize(
    ("way", "error", "text"),
    [
        ("direct", AssertionError, "the client did not watch again"),
        ("same endpoint", ValueError, "only some of the second endpoint"),
    ],
)
def test_outage_fails_if_only_a_bystander_watches_again(etcd, second, way, error, text):
    with (
        EtcdClient((etcd if way == "direct" else second).endpoint) as client,
        watching(client, APP, "from now"),
        second.client().watch("/app/", prefix=True),
    ):
        wait_until(lambda: etcd.statistics().watch.synced_count == 2, "both watch")
        with (
            pytest.raises(error, match=text),
            compacted_before_watch(etcd, second, timeout_s=2),
        ):
            pass


@pytest.mark.parametrize("fault", ["unreachable", "black_hole"])
def test_fault_of_the_second_endpoint_spares_a_bystander(etcd, second, fault):
    with (
        etcd.client().watch("/app/a") as events,
        running(Resuming, second.endpoint) as cache,
    ):
        wait_until(lambda: etcd.statistics().watch.synced_count == 2, "both watch")
        with getattr(second, fault)():
            etcd.load({"/app/a": "1"})
            assert next(events).value == b"1"
            assert not outages.eventually(lambda: cache.data, 0.1)
        wait_until(lambda: cache.data, "the cache has caught up")


@pytest.mark.parametrize("fault", ["failing", "holding_calls"])
def test_fault_of_one_keys_watch_spares_a_bystander(etcd, second, fault):
    with (
        getattr(etcd, fault)("Watch", key="/app/a"),
        running(Resuming, second.endpoint) as cache,
        etcd.client().watch("/leader") as events,
    ):
        wait_until(lambda: cache.revision, "the cache has listed its keys")
        etcd.load({"/app/a": "1", "/leader": "2"})
        assert next(events).value == b"2"
        assert not outages.eventually(lambda: cache.data, 0.1)


@pytest.mark.parametrize("fault", ["drop_connections", "cancel_watches", "restart"])
def test_fault_of_the_server_reaches_every_watcher(etcd, second, fault):
    with etcd.client().watch("a") as direct, second.client().watch("b") as proxied:
        getattr(etcd, fault)()
        for events in direct, proxied:
            with pytest.raises(ClientError):
                next(events)


def test_crash_of_the_cache_is_not_blamed_on_a_new_watchers_key(etcd, second):
    def read():
        if has_crashed:
            raise KeyError("port")
        if cache.data:
            has_crashed.append(stack.enter_context(second.client().watch("/lock")))
        return {}

    has_crashed = []
    with (
        ExitStack() as stack,
        running(Resuming, second.endpoint) as cache,
        pytest.raises(KeyError, match="port"),
    ):
        check_cache(HISTORY, etcd, second, read)


def test_watcher_that_never_returns_does_not_fail_a_correct_cache(etcd, second):
    with (
        second.client().watch("/app/a"),
        second.client().watch("/leader"),
        running(Resuming, second.endpoint) as cache,
    ):
        check_cache(HISTORY, etcd, second, lambda: cache.data)
    assert etcd.dump() == {}


@pytest.mark.parametrize("history", [[], HISTORY])
@pytest.mark.parametrize("style", ["from now", "from the start"])
def test_correct_cache_passes_beside_a_watcher_of_a_wider_range(
    etcd, second, style, history
):
    with (
        watching(second.client(), prefix_range(b"/"), style),
        running(Resuming, second.endpoint) as cache,
    ):
        check_cache(history, etcd, second, lambda: cache.data)
    assert etcd.dump() == {}


OVERLAPPING = {"same": APP, "wider": prefix_range(b"/"), "narrower": (b"/app/a", b"")}


@pytest.mark.parametrize("keys", OVERLAPPING.values(), ids=OVERLAPPING)
def test_watcher_that_is_about_to_be_canceled_does_not_fail_a_correct_cache(
    etcd, second, keys, monkeypatch
):
    """Such a watcher is listed until the server's next catch-up pass finds it."""

    def with_a_doomed_watcher(scope):
        is_listed = scope.covers(*keys) and watchers(Scope(scope.lookup_port))
        doomed = [Watching(keys, stream=0, is_synced=False)] if is_listed else []
        return watchers(scope) + doomed

    watchers = etcd._watchers
    monkeypatch.setattr(etcd, "_watchers", with_a_doomed_watcher)
    with (
        watching(second.client(), keys, "from the start"),
        running(Resuming, second.endpoint) as cache,
    ):
        check_cache(HISTORY, etcd, second, lambda: cache.data)
    assert etcd.dump() == {}


@pytest.mark.parametrize("keys", OVERLAPPING.values(), ids=OVERLAPPING)
@pytest.mark.parametrize("step", ["_cut_in_backlog", "_failing_list"])
def test_watcher_that_leaves_during_its_outages_causes_a_refusal_and_no_failure(
    etcd, second, keys, step, monkeypatch
):
    def leave_first(check, *arguments):
        if check._outages.scope.interval == keys:
            other.close()
        return run_step(check, *arguments)

    run_step = getattr(caches._Check, step)
    monkeypatch.setattr(caches._Check, step, leave_first)
    with ExitStack() as other, running(Resuming, second.endpoint) as cache:
        other.enter_context(watching(second.client(), keys, "from now"))
        with pytest.raises(ValueError, match="Connect all other watchers"):
            check_cache(HISTORY, etcd, second, lambda: cache.data, timeout_s=3)


def long_polling(kind):
    """Return a cache class that closes its watcher after each event, for 20 ms."""

    class LongPolling(kind):
        def on_events(self):
            self.stream.cancel()
            self.done.wait(0.02)
            return "watch again"

    return LongPolling


@pytest.mark.parametrize("kind", [ResumesFromTheHeader, WatchesFromNowButResumes])
def test_watcher_of_a_wider_range_does_not_hide_a_long_polling_cache(
    etcd, second, kind, monkeypatch
):
    with watching(second.client(), OVERLAPPING["wider"], "from now"):
        assert_fails(etcd, second, HISTORY, long_polling(kind), monkeypatch)


def test_watcher_of_the_same_range_does_not_hide_a_long_polling_cache(
    etcd, second, monkeypatch
):
    monkeypatch.setattr(caches, "DELIVERY_S", 0.3)  # enough on a busy machine
    with (
        watching(second.client(), APP, "from now"),
        running(long_polling(WatchesFromItsNewestKey), second.endpoint) as cache,
        pytest.raises((AssertionError, ValueError), match="The last steps"),
    ):
        check_cache(HISTORY, etcd, second, lambda: cache.data, timeout_s=3)


def test_correct_long_polling_cache_passes_beside_a_watcher_of_a_wider_range(
    etcd, second
):
    with (
        watching(second.client(), OVERLAPPING["wider"], "from now"),
        running(long_polling(Resuming), second.endpoint) as cache,
    ):
        check_cache(HISTORY, etcd, second, lambda: cache.data)
    assert etcd.dump() == {}


@pytest.mark.parametrize("kind", [ResumesFromCreated, ResumesFromTheHeader])
@pytest.mark.parametrize("style", ["from now", "from the start"])
def test_faster_watcher_does_not_hide_a_cache_that_is_slow_to_watch(
    etcd, second, kind, style, monkeypatch
):
    class Faulty(kind):
        def watch(self, start):
            self.done.wait(0.1)
            return super().watch(start)

    with watching(second.client(), APP, style):
        assert_fails(etcd, second, [], Faulty, monkeypatch)


@pytest.mark.parametrize("process", [False, True])
@pytest.mark.parametrize("prefix", [b"/app/", b"/"])
def test_cache_that_bypasses_the_endpoint_is_refused_although_another_uses_it(
    etcd_factory, prefix, process, monkeypatch
):
    be_impatient(monkeypatch)
    etcd = etcd_factory(process=process)
    with (
        etcd.second_endpoint() as second,
        running(Resuming, second.endpoint, prefix),
        running(Slow, etcd.endpoint) as cache,
        pytest.raises(ValueError, match=r"has '/app/a', but does not watch it"),
    ):
        check_cache(HISTORY, etcd, second, lambda: cache.data)


def test_cache_cannot_bypass_the_endpoint_by_renewing_its_watch(
    etcd, second, monkeypatch
):
    class Renewing(Resuming):
        def watch(self, start):
            stream = super().watch(start)
            threading.Timer(0.1, stream.cancel).start()
            return stream

    be_impatient(monkeypatch)
    with (
        running(Resuming, second.endpoint),
        running(Renewing, etcd.endpoint) as cache,
        pytest.raises(ValueError, match="does not watch it through the second"),
    ):
        check_cache(HISTORY, etcd, second, lambda: cache.data)


def test_range_that_is_now_watched_only_directly_is_skipped(etcd, second):
    with (
        second.client().watch("/", prefix=True),
        running(long_polling(Resuming), etcd.endpoint, b"/"),
        running(Resuming, second.endpoint) as cache,
    ):
        check_cache(HISTORY, etcd, second, lambda: cache.data, timeout_s=3)
    assert etcd.dump() == {}


def test_watcher_of_the_servers_own_endpoint_gets_every_event(etcd, second):
    with (
        running(Resuming, etcd.endpoint) as other,
        running(Resuming, second.endpoint) as cache,
    ):
        check_cache(puts("a=on"), etcd, second, lambda: cache.data)
        wait_until(lambda: other.data == etcd.dump(b"") != {}, "it has caught up")
    assert other.notices == 0


def test_read_may_wait_for_the_server_through_the_second_endpoint(etcd, second):
    def read():
        with suppress(ClientError):
            client.status()
        return cache.data

    with (
        EtcdClient(second.endpoint) as client,
        running(Resuming, second.endpoint) as cache,
    ):
        check_cache(HISTORY, etcd, second, read)
    assert etcd.dump() == {}


def test_faulty_cache_fails_beside_a_faster_watcher_of_its_own_range(
    etcd, second, monkeypatch
):
    class Faulty(Late, AlwaysListsAndWatchesFromNow):
        pass

    with running(Resuming, second.endpoint):
        assert_fails(etcd, second, [], Faulty, monkeypatch)


def test_two_watchers_of_one_range_on_one_stream_are_refused(etcd, second, monkeypatch):
    class Twice(Resuming):
        def watch(self, start):
            self.stream = self.client.watch(
                [watcher_of(*APP, start_revision=start)] * 2
            )
            return self.stream

    be_impatient(monkeypatch)
    with (
        running(Twice, second.endpoint) as cache,
        pytest.raises(
            ValueError, match=r"one stream has several watchers of \['/app/'"
        ),
    ):
        check_cache([], etcd, second, lambda: cache.data)
