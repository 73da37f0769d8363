"""A watch stream of an engine, for the watchers that stay open during a history."""

from collections import deque

from miniet.pb import kv_pb2, rpc_pb2
from miniet.watch import WatchCreate
from tests.support.settling import rounds

_PASSES_MAX = 10_000


class EngineStream:
    """A watch stream and its client, which `pump` advances.

    All its watchers are created with `progress_notify`.
    """

    def __init__(self, engine):
        self.engine, self.is_reading, self.is_open = engine, True, True
        self.stream = engine.watch.new_stream(lambda: None)
        self.received = deque()

    def send(self, request):
        if request.HasField("create_request"):
            create = request.create_request
            self.stream.create(
                WatchCreate(
                    create.key,
                    create.range_end,
                    create.start_revision,
                    progress_notify=True,
                    no_put=create.NOPUT in create.filters,
                    no_delete=create.NODELETE in create.filters,
                    prev_kv=create.prev_kv,
                )
            )
        elif request.HasField("cancel_request"):
            self.stream.cancel(request.cancel_request.watch_id)
        else:
            self.stream.request_progress()

    def stop_reading(self):
        self.is_reading = False

    def idle(self, passes):
        """Let time pass between two requests."""
        self.stream.tick_progress()
        self.pump(passes)

    def pump(self, passes):
        """Run up to `passes` rounds of event delivery, and stop early when idle."""
        watch = self.engine.watch
        for _ in range(passes):
            count = len(self.received)
            for _ in rounds(
                lambda: self.is_reading and self.stream.has_output, "the watch stream"
            ):
                for response in self.stream.take(128):
                    self.received += _messages(response)
            is_moving = watch.has_unsynced or watch.can_resume_victims
            watch.step_victims()
            with self.engine.store.pin():
                watch.step_unsynced()
            for _ in rounds(lambda: watch.has_backlog, "the backlog of events"):
                watch.step_backlog()
            if not is_moving and count == len(self.received):
                return

    def receive(self, *, is_creating):
        self.is_reading = True
        for _ in rounds(
            lambda: self.stream.has_output and not self.received, "the watch stream"
        ):
            for response in self.stream.take(1):
                self.received += _messages(response)
        if not self.received:
            self.pump(_PASSES_MAX)
        assert self.received or not is_creating, "the watcher was not created"
        return self.received.popleft() if self.received else None

    def close(self):
        self.is_open = False
        self.stream.close()


def _messages(response):
    events = [kv_pb2.Event.FromString(each) for each in response.events]
    yield rpc_pb2.WatchResponse(
        header={"revision": response.revision},
        watch_id=response.watch_id,
        created=response.created,
        canceled=response.canceled,
        compact_revision=response.compact_revision,
        events=events,
    )
