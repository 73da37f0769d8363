"""Each check runs the function and uses the server that it gets, or rejects them."""

import asyncio
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import miniet
from miniet.testing import (
    cannot_resume,
    check_cache,
    check_history,
    compacted_before_watch,
)
from miniet.testing.api import Compact, Grant, OpenWatcher, Put, Restart
from miniet.testing.embedded_host import EmbeddedHost
from tests.conformance.disturbed_histories import running
from tests.unit.common.test_callbacks import (
    ACCEPTED,
    NOT_FUNCTIONS,
    REJECTED,
    BlockingProxy,
    async_generator,
    coroutine,
    generator,
)
from tests.unit.testing import example_caches

PUT = Put("a", "1")
WITH_OUTAGE = [PUT, PUT, PUT, Compact(4), PUT]


@pytest.fixture
def async_server():
    with running("async") as (server, _):
        yield server


# ---- functions


@pytest.mark.parametrize("argument", ["after", "outage"])
@pytest.mark.parametrize("name", NOT_FUNCTIONS)
def test_non_function_is_rejected_before_any_request(etcd, argument, name):
    with pytest.raises(TypeError, match=f"^{argument} "):
        check_history([PUT], etcd, **{argument: NOT_FUNCTIONS[name]})
    assert etcd.client().revision() == 1


@pytest.mark.parametrize("length", [1, 2])
@pytest.mark.parametrize("name", REJECTED)
def test_after_that_returns_its_work_is_rejected_at_its_first_call(name, length):
    with miniet.ToyNode() as node:
        with pytest.raises(TypeError, match=r"^after returned"):
            check_history([PUT] * length, node, after=REJECTED[name])
        assert node.revision() == 2


@pytest.mark.parametrize("name", ACCEPTED)
def test_after_that_does_its_work_is_accepted(name):
    with miniet.ToyNode() as node:
        check_history([PUT] * 2, node, after=ACCEPTED[name])
        assert node.revision() == 3


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("function", [coroutine, generator, async_generator])
def test_outage_that_returns_no_context_manager_is_rejected(etcd, function):
    with pytest.raises(TypeError, match=r"outage must return .* use contextlib"):
        check_history(WITH_OUTAGE, etcd, outage=partial(function, 0))


def test_async_outage_is_rejected_by_name(async_server):
    with pytest.raises(TypeError, match="outage must return a context manager"):
        check_history(WITH_OUTAGE, async_server, outage=async_server.unreachable)


def test_outage_cannot_suppress_a_failure(etcd):
    def after(position):
        assert position != 2, "inside the outage"

    with pytest.raises(AssertionError, match="inside the outage"):
        check_history(
            WITH_OUTAGE, etcd, after=after, outage=lambda: suppress(AssertionError)
        )


def test_outage_sees_the_failure_that_ends_it(etcd):
    seen = []

    @contextmanager
    def outage():
        try:
            yield
        except ZeroDivisionError as error:
            seen.append(error)
            raise

    with pytest.raises(ZeroDivisionError) as raised:
        check_history(WITH_OUTAGE, etcd, after=lambda n: 1 / (n - 2), outage=outage)
    assert seen == [raised.value]


def test_check_cache_rejects_an_async_read_but_accepts_a_generator(etcd):
    def pairs():
        yield from cache.data.copy().items()

    with (
        etcd.second_endpoint() as second,
        example_caches.running(example_caches.Resuming, second.endpoint) as cache,
    ):
        for read in partial(coroutine, 0), lambda: coroutine(0), {}:
            with pytest.raises(TypeError, match=r"^read (returned|takes)"):
                check_cache([], etcd, second, read)
        check_cache([], etcd, second, pairs)


@pytest.mark.parametrize("on_put", [partial(coroutine, 0), lambda: coroutine(0)])
def test_put_all_rejects_an_async_callback(etcd, on_put):
    with pytest.raises(TypeError, match=r"^on_put "):
        etcd.client().put_all([(b"a", b"1")], on_put=on_put)


# ---- servers


def test_restart_is_performed_on_an_async_server():
    async def main():
        async with miniet.AsyncServer() as etcd:
            terms = []
            await asyncio.to_thread(
                check_history,
                [PUT, Restart(), PUT],
                etcd,
                after=lambda _: terms.append(etcd.client().status().raftTerm),
            )
            assert terms[0] < terms[1] == terms[2]
            assert await etcd.dump() == {"a": "1"}

    asyncio.run(main())


def test_restart_behind_a_blocking_proxy_is_performed(etcd):
    async def restart():
        restarts.append(etcd.restart())

    restarts = []
    wrapper = SimpleNamespace(client=etcd.client, restart=BlockingProxy(restart))
    check_history([PUT, Restart(), PUT], wrapper)
    assert len(restarts) == 1


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_stop_during_the_restart_of_an_abandoned_check_stops_the_server(is_cancelled):
    class Restarting(miniet.AsyncServer):
        async def restart(self):
            await asyncio.create_task(self.stop())
            is_down.set()
            await may_start.wait()
            await self.start()

    async def main():
        await (etcd := Restarting()).start()
        check = asyncio.create_task(asyncio.to_thread(check_history, [Restart()], etcd))
        await is_down.wait()
        stop = asyncio.create_task(etcd.stop())
        await asyncio.sleep(0)
        if is_cancelled:
            stop.cancel()
        may_start.set()
        await asyncio.wait([stop, check])
        assert (check.exception(), etcd.is_running) == (None, False)

    is_down, may_start = asyncio.Event(), asyncio.Event()
    asyncio.run(main())


def test_restart_gives_up_if_the_event_loop_has_stopped(monkeypatch):
    monkeypatch.setattr("miniet.embedded.async_server._LOOP_POLL_S", 0)
    with asyncio.Runner() as runner:
        runner.run((etcd := miniet.AsyncServer()).start())
        with pytest.raises(miniet.NotRunningError, match="event loop stopped"):
            EmbeddedHost(etcd).restart(Restart())
        runner.run(etcd.stop())
        assert not etcd.is_running


def test_wrapper_whose_restart_would_not_run_is_rejected(async_server):
    wrapper = SimpleNamespace(client=lambda: async_server.client())
    for restart in None, async_server.restart:
        wrapper.restart = restart
        with pytest.raises(TypeError, match=r"has a Restart.*restarts=False"):
            check_history([PUT, Restart()], wrapper)
    assert async_server.client().revision() == 1
    wrapper.restart = lambda: async_server.restart()
    with pytest.raises(TypeError, match=r"server\.restart returned a coroutine"):
        check_history([PUT, Restart()], wrapper)


@pytest.mark.parametrize(
    "wrap",
    [
        lambda etcd: nullcontext(SimpleNamespace(client=etcd.client)),
        lambda etcd: nullcontext(type("Namespace", (), {"client": etcd.client})),
        lambda etcd: nullcontext(
            SimpleNamespace(client=lambda: etcd.client(), _options={"own": 1})
        ),
        lambda etcd: nullcontext(Mock(wraps=etcd)),
        lambda etcd: etcd.second_endpoint(),
    ],
)
def test_any_object_with_a_client_can_play_a_history_without_restarts(etcd, wrap):
    with wrap(etcd) as server:
        check_history([PUT], server)
    assert etcd.dump() == {"a": "1"}


NOT_SERVERS = {
    "a client; pass the server": lambda etcd: etcd.client(),
    "the endpoint '127.0.0.1:": lambda etcd: etcd.endpoint,
    "the class Server; pass an instance": lambda etcd: miniet.Server,
    "the class ToyNode; pass an instance": lambda etcd: miniet.ToyNode,
    "of type NoneType": lambda etcd: None,
    "of type SimpleNamespace": lambda etcd: SimpleNamespace(client=object),
}


def calls_with_outages(server, endpoint):
    return [
        lambda: check_cache([PUT], server, endpoint, dict),
        cannot_resume(server, endpoint).__enter__,
        compacted_before_watch(server, endpoint).__enter__,
    ]


@pytest.mark.parametrize("text", NOT_SERVERS)
def test_argument_that_is_not_a_server_is_rejected_by_every_check(etcd, text):
    given = NOT_SERVERS[text](etcd)
    for call in lambda: check_history([PUT], given), *calls_with_outages(given, etcd):
        with pytest.raises(TypeError, match=f"^server takes a miniet.Server.*{text}"):
            call()


@pytest.mark.parametrize("kind", [miniet.AsyncServer, miniet.Cluster, miniet.ToyNode])
def test_outages_reject_a_server_without_blocking_faults(kind):
    for call in calls_with_outages(kind(), None):
        with pytest.raises(TypeError, match=f"of type {kind.__name__}"):
            call()


def test_outages_reject_an_endpoint_that_is_not_a_blocking_second_endpoint(etcd):
    with running("async") as (server, controls):
        for endpoint in etcd, etcd.endpoint, controls.enter(server.second_endpoint()):
            for call in calls_with_outages(etcd, endpoint):
                with pytest.raises(TypeError, match="endpoint must come from"):
                    call()


def test_request_that_the_node_cannot_play_is_a_type_error():
    with miniet.ToyNode() as node, pytest.raises(TypeError, match=r"miniet\.Server"):
        check_history([OpenWatcher(1, "a")], node)


@pytest.mark.extended
def test_used_cluster_is_told_to_start_a_new_cluster(etcd_cluster_factory):
    cluster = etcd_cluster_factory(1)
    check_history([Grant(1)], cluster)
    with pytest.raises(ValueError, match=r"it has lease 1.*start a new cluster"):
        check_history([Grant(1)], cluster)
    check_history([PUT], cluster)
    cluster.reset()
    for server in cluster, cluster.leader:
        with pytest.raises(ValueError, match="empty server; start a new cluster"):
            check_history([PUT], server)


def test_reset_is_advised_only_if_it_empties_the_server(etcd, etcd_factory, tmp_path):
    etcd.load({"a": "1"})
    etcd.save(tmp_path / "snapshot")
    with pytest.raises(ValueError, match=r"call reset\(\) first"):
        check_history([PUT], etcd)
    on_disk = etcd_factory(tmp_path / "data")
    on_disk.load({"a": "1"})
    for server in on_disk, etcd_factory(snapshot=tmp_path / "snapshot"):
        with pytest.raises(ValueError, match="empty server; start a new one"):
            check_history([PUT], server)
