"""The service `etcdserverpb.Watch`."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming
from miniet.server.rpc.rpc_errors import status_of
from miniet.server.services.convert import watch_events, watch_responses
from miniet.server.services.large_responses import watch_response_steps
from miniet.server.services.service import Service
from miniet.steps import Steps, cost, step_items
from miniet.watch import WatchCreate, WatchResponse, WatchStream
from miniet.watch.watch_stream import SharedEvents

# Most responses and event bytes to send at once, so that small responses share a frame.
_RESPONSES_MAX = 128
_EVENT_BYTES_MAX = 12 * 1024

# All streams together take about one step's worth of events per event loop iteration.
# After that, responses with more events than this wait for their turn.
_EVENTS_PER_ITEM = 4

_Result = WatchResponse | bytes
"""A response, or a large one that is already encoded."""


class WatchService(Service):
    """Serves watch streams; one call carries many watchers."""

    def __init__(self, driver: Driver) -> None:
        super().__init__(driver)
        # Large responses in preparation; their streams send nothing else meanwhile.
        self._preparing: dict[WatchStream, asyncio.Task[list[bytes]]] = {}
        # Valid for one iteration of the event loop: the work on larger responses, in
        # events; the events that several streams send; their encodings, by identity.
        self._taken_count = 0
        self._shared: SharedEvents = {}
        self._encoded: dict[int, tuple[Sequence[bytes], bytes]] = {}
        self._is_reset_due = False

    def methods(self) -> list[Method]:
        """Return the rows of this service."""
        return [
            streaming(
                "/etcdserverpb.Watch/Watch",
                Unchecked.BY_REQUEST,
                self.watch,
                encode=self._encode,
            )
        ]

    async def watch(self, stream: Stream[rpc_pb2.WatchRequest, _Result]) -> None:
        """Serve one watch stream until its client leaves."""
        watch_stream = self._engine.watch.new_stream(stream.wake)
        stream.send_from(partial(self._next, stream, watch_stream))
        try:
            while (request := await stream.receive()) is not None:
                self._take(stream, request, watch_stream)
                if not watch_stream.accepts_requests:
                    # The client does not read its responses: take no more requests, so
                    # that the memory for this client stays bounded.
                    await stream.wait_sent()
            # Events still go out after the client's last request.
            await asyncio.get_running_loop().create_future()
        finally:
            preparing = self._preparing.pop(watch_stream, None)
            if preparing is not None:
                preparing.cancel()
            watch_stream.close()

    def _encode(self, result: _Result) -> list[bytes]:
        if isinstance(result, bytes):
            return [result]
        # A compaction notice has revision 0, so its header has no revision.
        header = self._headers.encode(result.revision, self._engine.term)
        return watch_responses(header, result, self._encode_events(result.events))

    def _encode_events(self, events: Sequence[bytes]) -> bytes:
        """Encode the events of a response, once for all streams that share them."""
        known = self._encoded.get(id(events))
        if known is not None:
            return known[1]
        encoded = watch_events(events)
        if self._shared:
            self._encoded[id(events)] = (events, encoded)
        return encoded

    def _next(
        self, stream: Stream[rpc_pb2.WatchRequest, _Result], watch_stream: WatchStream
    ) -> Sequence[_Result]:
        """Take the next responses from the outbox of the watch stream.

        Take few at a time, because a slow client needs less memory for responses in the
        outbox: they share their events, previous values are not yet read, and the
        statistics count them.
        """
        preparing = self._preparing.get(watch_stream)
        if preparing is not None:
            if not preparing.done():
                return []
            self._driver.kick_watchers()
            return self._preparing.pop(watch_stream).result()
        events_max = step_items()
        if self._engine.store.is_loading:
            events_max = 0  # previous values cannot be read now
        elif self._taken_count > events_max * _EVENTS_PER_ITEM:
            events_max = _EVENTS_PER_ITEM
        answers = watch_stream.take(
            _RESPONSES_MAX, _EVENT_BYTES_MAX, events_max, self._shared
        )
        if answers:
            for answer in answers:
                self._count_taken(answer.events)
            if self._shared or self._taken_count:
                self._reset_soon()
            self._driver.kick_watchers()
        elif watch_stream.has_output:
            task = asyncio.create_task(self._driver.run(self._take_steps(watch_stream)))
            task.add_done_callback(partial(_prepared, stream.wake))
            self._preparing[watch_stream] = task
        return answers

    def _count_taken(self, events: Sequence[bytes]) -> None:
        known = self._encoded.get(id(events))
        if known is not None:  # they are only copied
            self._taken_count += cost(0, len(known[1]))
        elif len(events) > _EVENTS_PER_ITEM:
            self._taken_count += len(events)

    def _reset_soon(self) -> None:
        if not self._is_reset_due:
            self._is_reset_due = True
            asyncio.get_running_loop().call_soon(self._reset)

    def _reset(self) -> None:
        self._is_reset_due = False
        self._taken_count = 0
        self._shared.clear()
        self._encoded.clear()

    def _take_steps(self, watch_stream: WatchStream) -> Steps[list[bytes]]:
        yield step_items()  # wait for a turn first: many streams may begin together
        encoded: list[bytes] = []
        responses = yield from watch_stream.take_steps()
        for response in responses:
            header = self._headers.encode(response.revision, self._engine.term)
            message = yield from watch_response_steps(header, response)
            encoded.append(message)
        return encoded

    def _take(
        self, call: Call, request: rpc_pb2.WatchRequest, watch_stream: WatchStream
    ) -> None:
        kind = request.WhichOneof("request_union")
        if kind == "create_request":
            create = _watch_create(request.create_request)
            refusal = self._refusal(call, create) if self._auth.is_enabled else ""
            if refusal:
                watch_stream.refuse_create(refusal)
            else:
                watch_stream.create(create)
            self._driver.kick_watchers()
        elif kind == "cancel_request":
            watch_stream.cancel(request.cancel_request.watch_id)
        elif kind == "progress_request":
            watch_stream.request_progress()
            self._driver.kick_watchers()

    def _refusal(self, call: Call, create: WatchCreate) -> str:
        """Return why the user may not watch these keys; empty: the user may.

        As in etcd, a watcher is checked only when it is created.
        """
        try:
            identity = self._callers.identity(call)
            key, range_end = bytes(create.key) or b"\0", bytes(create.range_end)
            self._engine.access.check_read(identity, key, range_end)
        except RequestError as error:
            status = status_of(error, self._release)
            return f"rpc error: code = {status.code.title} desc = {status.message}"
        return ""


def _prepared(wake: Callable[[], None], task: "asyncio.Task[list[bytes]]") -> None:
    if not task.cancelled():
        task.exception()  # the stream may end before it asks for the result
        wake()


def _watch_create(request: rpc_pb2.WatchCreateRequest) -> WatchCreate:
    filters = rpc_pb2.WatchCreateRequest
    return WatchCreate(
        key=request.key,
        range_end=request.range_end,
        start_revision=request.start_revision,
        watch_id=request.watch_id,
        progress_notify=request.progress_notify,
        no_put=filters.NOPUT in request.filters,
        no_delete=filters.NODELETE in request.filters,
        prev_kv=request.prev_kv,
        fragment=request.fragment,
    )
