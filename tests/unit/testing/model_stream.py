"""Watch streams without a server."""

from collections import deque
from dataclasses import replace

from miniet.pb import kv_pb2, rpc_pb2
from miniet.testing.api import Watch


def event(change, previous=None):
    def pair(each):
        return kv_pb2.KeyValue(
            key=each.key,
            value=each.value,
            mod_revision=each.revision,
            create_revision=each.create_revision,
            version=each.version,
            lease=each.lease,
        )

    kind = "DELETE" if change.is_deletion else "PUT"
    return kv_pb2.Event(type=kind, kv=pair(change), prev_kv=previous and pair(previous))


class ScriptedStream:
    """Creates each watcher, and otherwise sends the given responses."""

    def __init__(self, *responses):
        self.responses, self.created, self.count = deque(responses), deque(), 0

    def send(self, request):
        if request.HasField("create_request"):
            self.created.append(
                rpc_pb2.WatchResponse(watch_id=self.count, created=True)
            )
            self.count += 1

    def receive(self, *, is_creating):
        waiting = self.created or self.responses
        return waiting.popleft() if waiting else None

    def stop_reading(self):
        pass

    def close(self):
        pass


class ModelStream(ScriptedStream):
    """Its watchers catch up with a server's model only when the client waits."""

    def __init__(self, server):
        super().__init__()
        self.model, self.watchers = server.model, {}
        self.synced = set()
        self.is_silent = lambda: False

    def send(self, request):
        if request.HasField("create_request"):
            create = request.create_request
            start = create.start_revision or self.model.revision + 1
            watch = Watch(create.key, create.range_end, start, prev_kv=create.prev_kv)
            self.watchers[self.count] = watch
            if start > self.model.revision:
                self.synced.add(self.count)
        super().send(request)

    def receive(self, *, is_creating):
        if not (is_creating or self.responses or self.is_silent()):
            for watch_id, watch in [*self.watchers.items()]:
                self._catch_up(watch_id, watch)
        return super().receive(is_creating=is_creating)

    def _catch_up(self, watch_id, watch):
        if watch_id in self.synced and (due := self.model.wanted(watch)):
            watch = replace(watch, start_revision=due[0].revision)
        elif watch_id in self.synced:
            return  # an idle watcher never falls behind
        answer = self.model.watch(watch)
        start = max(watch.start_revision, self.model.revision + 1)
        self.watchers[watch_id] = replace(watch, start_revision=start)
        if answer.compact_revision:
            del self.watchers[watch_id]
        if answer.compact_revision or answer.events:
            self.responses.append(
                rpc_pb2.WatchResponse(
                    watch_id=watch_id,
                    events=[event(*each) for each in answer.events],
                    compact_revision=answer.compact_revision,
                    canceled=bool(answer.compact_revision),
                )
            )
