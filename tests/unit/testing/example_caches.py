"""Caches of a prefix, by default `/app/`, with and without bugs."""

import threading
from contextlib import contextmanager, suppress

from miniet.client import ClientError, EtcdClient
from miniet.client.watch import watcher_of
from miniet.common.keys import prefix_range


class Resuming(threading.Thread):
    """A correct cache: it resumes its watch, and lists again after a notice."""

    def __init__(self, endpoint, prefix=b"/app/"):
        super().__init__(daemon=True)
        self.keys = prefix_range(prefix)
        self.client, self.done = EtcdClient(endpoint), threading.Event()
        self.data, self.revision, self.notices, self.stream = {}, 0, 0, None

    def run(self):
        while not self.done.wait(0.002):
            try:
                self.follow()
            except ClientError, ValueError:  # the latter from a closed channel
                self.on_disconnection()

    def follow(self):
        if not self.revision:
            self.load(self.list())
        with self.watch(self.start_revision()) as stream:
            self.read(stream)

    def list(self):
        return self.client.range(*self.keys)

    def watch(self, start):
        # Given a key instead, the client would consume the `created` response.
        create = watcher_of(*self.keys, start_revision=start)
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
                self.apply(event)
                self.revision = self.position(response, event)
            if response.events and self.on_events() == "watch again":
                return

    def apply(self, event):
        if event.type == event.DELETE:
            self.data.pop(event.kv.key, None)
        else:
            self.data[event.kv.key] = event.kv.value

    def position(self, response, event):
        return event.kv.mod_revision

    def load(self, found):
        self.data = self.merged({kv.key: kv.value for kv in found.kvs})
        self.revision = found.header.revision

    def merged(self, listed):
        return listed

    def start_revision(self):
        return self.revision + 1

    def on_created(self, revision):
        pass

    def on_events(self):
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
            self.load(self.list())
            self.read(stream)


class Paginating(Resuming):
    """A correct cache that lists one key at a time, all at one revision."""

    def list(self):
        found = page = self.client.range(*self.keys, limit=1)
        while page.more:
            after, revision = page.kvs[-1].key + b"\0", found.header.revision
            page = self.client.range(after, self.keys[1], limit=1, revision=revision)
            found.kvs.extend(page.kvs)
        return found


class Slow(Resuming):
    """A correct cache that is still busy when the next outage begins."""

    def load(self, found):
        self.done.wait(0.05)
        super().load(found)

    def position(self, response, event):
        self.done.wait(0.05)
        return super().position(response, event)


class IgnoresNotices(Listing):
    def on_notice(self, revision):
        return "read on"


class SkipsCompactedEvents(Resuming):
    def on_notice(self, revision):
        self.revision = revision - 1


class KeepsDeletedKeys(Resuming):
    def merged(self, listed):
        return self.data | listed


class KeepsDeletedKeysUnlessEmpty(Resuming):
    def merged(self, listed):
        return self.data | listed if listed else {}


class KeepsOldValues(Resuming):
    def merged(self, listed):
        return {key: self.data.get(key, value) for key, value in listed.items()}


class IgnoresAnEmptyList(Resuming):
    def merged(self, listed):
        return listed or self.data


class KeepsDeletedKeysUnlessFewer(Resuming):
    def merged(self, listed):
        return listed if len(listed) < len(self.data) else self.data | listed


class KeepsValuesOfTheSameVersion(Resuming):
    """It misses a key that was deleted and created again."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.versions = {}

    def apply(self, event):
        super().apply(event)
        self.versions[event.kv.key] = event.kv.version

    def load(self, found):
        old, versions = self.data, {kv.key: kv.version for kv in found.kvs}
        super().load(found)
        for key, _ in versions.items() & self.versions.items():
            self.data[key] = old[key]
        self.versions = versions


class AppliesOneEventPerRevision(Resuming):
    def apply(self, event):
        if event.kv.mod_revision > self.revision:
            super().apply(event)


class WatchesFromNowAfterAList(Resuming):
    def load(self, found):
        super().load(found)
        self.listed = self.revision

    def start_revision(self):
        return 0 if self.revision == self.listed else self.revision + 1


class AlwaysListsAndWatchesFromNow(Listing):
    def start_revision(self):
        return 0


class WatchesFromNowButResumes(Resuming):
    """Only the first Watch after each list is wrong."""

    def follow(self):
        self.is_resuming = bool(self.revision)
        super().follow()

    def start_revision(self):
        return self.revision + 1 if self.is_resuming else 0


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


class SkipsIfTheListFails(Resuming):
    def on_notice(self, revision):
        self.revision = revision - 1
        self.load(self.list())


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


CORRECT = [Resuming, Listing, WatchingFirst, Paginating, Slow]
FAULTY = [
    IgnoresNotices,
    SkipsCompactedEvents,
    KeepsDeletedKeys,
    KeepsDeletedKeysUnlessEmpty,
    KeepsOldValues,
    IgnoresAnEmptyList,
    KeepsDeletedKeysUnlessFewer,
    KeepsValuesOfTheSameVersion,
    AppliesOneEventPerRevision,
    WatchesFromNowAfterAList,
    AlwaysListsAndWatchesFromNow,
    WatchesFromNowButResumes,
    WatchesFromItsNewestKey,
    SkipsOneRevisionAfterANotice,
    ListsOnlyOnce,
    EndsIfTheListFails,
    SkipsIfTheListFails,
    EmptiesItselfWhenCutOff,
    ResumesFromCreated,
    ResumesFromTheHeader,
]


@contextmanager
def running(kind, endpoint, prefix=b"/app/"):
    cache = kind(endpoint, prefix)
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
