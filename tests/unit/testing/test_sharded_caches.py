"""`check_cache` checks each watcher of a cache that has one per prefix."""

import asyncio
from contextlib import ExitStack, contextmanager, suppress
from itertools import product

import aetcd
import pytest

from miniet.testing import check_cache
from miniet.testing.api import DeleteRange
from tests.support.served import wait_until
from tests.unit.testing.example_caches import (
    CORRECT,
    FAULTY,
    Resuming,
    SkipsCompactedEvents,
    running,
)
from tests.unit.testing.test_check_cache import be_impatient, puts, result_of

HISTORIES = {
    "other shard": puts("a/1=on"),
    "empty": [],
    "both shards": [*puts("a/1=on b/1=on a/1=off b/1=off"), DeleteRange("/app/a/1")],
}


@pytest.fixture
def second(etcd):
    with etcd.second_endpoint() as opened:
        yield opened


@contextmanager
def sharded(etcd, kind, first_endpoint, last_endpoint):
    """Yield the `read` of a correct shard, and of a `kind` that reconnects later."""

    class Late(kind):
        def on_disconnection(self):
            super().on_disconnection()
            self.done.wait(0.03)

    with (
        running(Resuming, first_endpoint, b"/app/a/") as first,
        running(Late, last_endpoint, b"/app/b/") as last,
    ):
        wait_until(lambda: etcd.statistics().watch.synced_count == 2, "both watch")
        yield lambda: first.data | last.data


def cells(kinds):
    """Only a third of the first history's cells are not marked `slow`."""
    return [
        pytest.param(
            HISTORIES[name],
            kind,
            id=f"{name}-{kind.__name__}",
            marks=[pytest.mark.slow]
            * (name != "other shard" or kind not in kinds[::3]),
        )
        for name, kind in product(HISTORIES, kinds)
    ]


@pytest.mark.parametrize(("history", "kind"), cells(CORRECT))
def test_correct_shards_pass(etcd, second, history, kind):
    with sharded(etcd, kind, second.endpoint, second.endpoint) as read:
        check_cache(history, etcd, second, read)
    assert etcd.dump(b"") == result_of(history)


@pytest.mark.parametrize(("history", "kind"), cells(FAULTY))
def test_one_faulty_shard_fails(etcd, second, history, kind, monkeypatch):
    be_impatient(monkeypatch)
    with (
        sharded(etcd, kind, second.endpoint, second.endpoint) as read,
        # An earlier outage may have broken the shard before its first supplied write.
        pytest.raises((AssertionError, ValueError), match=r"last steps"),
    ):
        check_cache(history, etcd, second, read, timeout_s=3)


@pytest.mark.parametrize("history", HISTORIES.values(), ids=HISTORIES)
def test_shards_that_resume_from_a_common_revision_fail(
    etcd, second, history, monkeypatch
):
    class Late(Resuming):
        """It skips its own events if the other shard has received a later one."""

        def on_disconnection(self):
            self.revision = self.revision and max(self.revision, first.revision)
            self.done.wait(0.1)

    be_impatient(monkeypatch)
    with (
        running(Resuming, second.endpoint, b"/app/a/") as first,
        running(Late, second.endpoint, b"/app/b/") as last,
    ):
        wait_until(lambda: etcd.statistics().watch.synced_count == 2, "both watch")
        with pytest.raises(AssertionError, match="nothing was compacted meanwhile"):
            check_cache(history, etcd, second, lambda: first.data | last.data)


def test_untouched_shard_that_skips_invalid_values_is_checked(
    etcd, second, monkeypatch
):
    def valid():
        return {key: value for key, value in read().items() if value in (b"on", b"off")}

    be_impatient(monkeypatch)
    with (
        sharded(etcd, SkipsCompactedEvents, second.endpoint, second.endpoint) as read,
        pytest.raises(AssertionError, match="/app/b/1 is"),
    ):
        check_cache(puts("a/1=on a/1=off"), etcd, second, valid)


def test_watcher_of_a_wider_range_does_not_hide_a_shard(etcd, second, monkeypatch):
    be_impatient(monkeypatch)
    with (
        sharded(etcd, SkipsCompactedEvents, second.endpoint, second.endpoint) as read,
        running(Resuming, second.endpoint, b"/"),
        pytest.raises(AssertionError, match="/app/b/1 is"),
    ):
        check_cache(puts("a/1=on"), etcd, second, read)


def test_shard_that_bypasses_the_second_endpoint_is_refused(etcd, second):
    with (
        sharded(etcd, Resuming, second.endpoint, etcd.endpoint) as read,
        pytest.raises(ValueError, match="has '/app/b/1', but does not watch it"),
    ):
        check_cache(HISTORIES["both shards"], etcd, second, read)


class OnOneStream:
    """Watches two prefixes through one aetcd client, and starts over after any error.

    With `is_faulty`, the second watcher starts from the current revision.
    """

    def __init__(self, client, is_faulty):
        self.client, self.is_faulty, self.data = client, is_faulty, {}

    async def run(self):
        while True:
            with suppress(aetcd.ClientError, ExceptionGroup):
                await self.follow()
            await asyncio.sleep(0.01)

    async def follow(self):
        found = await self.client.get_prefix(b"/app/")
        self.data = {kv.key: kv.value for kv in found}
        start = found.header.revision + 1
        starts = {b"/app/a/": start, b"/app/b/": None if self.is_faulty else start}
        async with asyncio.TaskGroup() as tasks:
            for prefix, revision in starts.items():
                events = await self.client.watch_prefix(prefix, start_revision=revision)
                tasks.create_task(self.apply(events))

    async def apply(self, events):
        async for event in events:
            if event.kind == "PUT":
                self.data[event.kv.key] = event.kv.value
            else:
                self.data.pop(event.kv.key, None)


@pytest.mark.parametrize("is_faulty", [False, True])
@pytest.mark.parametrize("history", HISTORIES.values(), ids=HISTORIES)
def test_shards_on_one_stream_are_checked(
    etcd, second, history, is_faulty, monkeypatch
):
    async def main():
        async with aetcd.Client(second.host, second.port) as client:
            cache = OnOneStream(client, is_faulty)
            task = asyncio.create_task(cache.run())
            try:
                await asyncio.to_thread(
                    check_cache, history, etcd, second, lambda: cache.data
                )
            finally:
                task.cancel()

    with ExitStack() as stack:
        if is_faulty:
            be_impatient(monkeypatch)
            stack.enter_context(pytest.raises(AssertionError, match="/app/b/"))
        asyncio.run(main())
