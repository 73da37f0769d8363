"""`WatchEncoder`: encodes a watch stream's queued responses as protobuf messages."""

import asyncio
from typing import Final

from miniet.common.steps import Steps, cost, finish, step_items
from miniet.engine import Engine
from miniet.server.services import convert
from miniet.server.services.large_responses import watch_response_steps
from miniet.watch import EventBatch, WatchResponse, WatchStream
from miniet.watch.outbox import Queued, QueuedEvents

# `take` stops after encoding this many bytes. The limit is small to save memory for
# slow clients. Responses that stay in the stream's queue share their events, and their
# previous values are not read yet. This size also fits into one HTTP/2 frame.
_TAKE_BYTES: Final = 12 * 1024

# Work charged for one socket write (`_WRITE_ITEMS`) and for reading an event's previous
# value (`_PREV_KV_ITEMS`). The unit is that of `miniet.common.steps`: about the work
# for one key or event.
_WRITE_ITEMS: Final = 8
_PREV_KV_ITEMS: Final = 4


class WatchEncoder:
    """Shares encodings among the watchers served in one event loop iteration."""

    def __init__(self, engine: Engine, headers: convert.Headers) -> None:
        self._engine = engine
        self._headers = headers
        # Caches that let watchers share encodings. `_events` maps (event batch,
        # `prev_kv` option) to the events and their encoding. `_messages` holds whole
        # messages, which are often identical because most clients use the same few
        # watch IDs. No statistic accounts for the memory of these caches, so they are
        # cleared in the next event loop iteration.
        self._events: dict[tuple[EventBatch, bool], tuple[list[bytes], bytes]] = {}
        self._messages: dict[QueuedEvents, bytes] = {}
        # Work done by the current `take`, in `miniet.common.steps` items.
        self._items = 0

    def take(self, stream: WatchStream, call: object = None) -> tuple[list[bytes], int]:
        """Dequeue and encode the oldest responses; return them and the work done.

        The unit of work is that of `miniet.common.steps`: about one event. Encoding
        stops before a response that cannot be encoded without yielding to the event
        loop; use `take_steps` for that one.
        """
        messages: list[bytes] = []
        count = size_bytes = 0
        self._items = _WRITE_ITEMS
        events_max, is_loading = step_items(), self._engine.store.is_loading
        encoded, is_observed = self._messages, bool(self._engine.observers)
        for queued in stream.outbox:
            if not isinstance(queued, tuple):
                messages.append(convert.watch_response(self._header(queued), queued))
                added_bytes = 0
            elif message := encoded.get(queued):
                messages.append(message)
                added_bytes = len(message)
            elif len(queued[2].events) > events_max or is_loading:
                break
            else:
                added_bytes = self._encode(stream, queued, messages)
            if is_observed:
                self._observe(stream, queued, added_bytes, call)
            count += 1
            size_bytes += added_bytes
            if size_bytes >= _TAKE_BYTES:
                break
        stream.outbox.remove(count)
        return messages, self._items + cost(count // 2, size_bytes)

    def take_steps(
        self, stream: WatchStream, call: object = None
    ) -> Steps[list[bytes]]:
        """Remove the oldest response, of any size, and encode it or its fragments."""
        # Yield to the event loop first, because many streams may begin a large response
        # at the same time.
        yield step_items()
        messages: list[bytes] = []
        queued = next(iter(stream.outbox), None)
        responses = yield from stream.take_steps()
        for response in responses:
            message = yield from watch_response_steps(self._header(response), response)
            messages.append(message)
        self._observe(stream, queued, sum(map(len, messages)), call)
        return messages

    def _observe(
        self, stream: WatchStream, queued: Queued | None, size_bytes: int, call: object
    ) -> None:
        if isinstance(queued, tuple):
            for observer in self._engine.observers:
                observer.on_events(stream, queued, size_bytes, call)

    def _header(self, response: WatchResponse) -> bytes:
        return self._headers.encode(response.revision, self._engine.term)

    def _encode(
        self, stream: WatchStream, queued: QueuedEvents, messages: list[bytes]
    ) -> int:
        """Append a response, or its fragments, to `messages`; return the size."""
        watch_id, revision, batch, prev_kv, fragment = queued
        is_shared = batch.holder_count > 1
        if is_shared and not self._events:
            asyncio.get_running_loop().call_soon(self._forget)
        known = self._events.get((batch, prev_kv))
        if known is None:
            events = finish(stream.events_steps(batch, prev_kv))
            known = events, convert.watch_events(events)
            self._items += len(events) * (_PREV_KV_ITEMS if prev_kv else 1)
            if is_shared:
                self._events[batch, prev_kv] = known
        events, field = known
        header = self._headers.encode(revision, self._engine.term)
        if fragment:
            whole = WatchResponse(watch_id, revision, events=events)
            parts = whole.fragments(stream.fragment_bytes)
            messages += [convert.watch_response(header, part) for part in parts]
        else:
            head = header + convert.watch_id_field(watch_id)
            messages.append(head + field)  # a watch response, until the client reads it
            if is_shared:
                self._messages[queued] = messages[-1]
        return len(header) + len(field)

    def _forget(self) -> None:
        self._events.clear()
        self._messages.clear()
