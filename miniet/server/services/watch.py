"""The service `etcdserverpb.Watch`."""

import asyncio
from collections.abc import Sequence
from typing import Any

from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming
from miniet.server.rpc.rpc_errors import status_of
from miniet.server.services.service import Service
from miniet.server.services.watch_encoder import WatchEncoder
from miniet.watch import WatchCreate, WatchStream


class WatchSource:
    """Supplies the encoded responses of a Watch call; see `Stream.send_from`."""

    __slots__ = (
        "_call",
        "_driver",
        "_encoder",
        "_has_room",
        "_preparing",
        "_wake",
        "stream",
    )

    def __init__(
        self, driver: Driver, encoder: WatchEncoder, call: Stream[Any, Any]
    ) -> None:
        self._driver = driver
        self._encoder = encoder
        self._call = call
        self._wake = call.wake
        # Whether the client can accept more data, which is known once `take` has
        # returned nothing. After a `take` that returned messages, the transport calls
        # `take` again as soon as the client has room.
        self._has_room = False
        # A large response that is being encoded; nothing else is sent meanwhile.
        self._preparing: asyncio.Task[list[bytes]] | None = None
        self.stream = driver.engine.watch.new_stream(self._on_output)
        self.stream.call = call

    def take(self) -> Sequence[list[bytes]]:
        """Return a 1-tuple with the list of messages to send; () if there are none."""
        stream, sendable = self.stream, self._driver.watch_turns.sendable
        messages = self._next_messages()
        self._has_room = not messages
        if self._has_room and stream.has_output:
            sendable.add(stream)
        else:
            sendable.discard(stream)
        if not messages:
            return ()
        self._driver.kick_watchers()
        return (messages,)

    def close(self) -> None:
        """Remove the stream and its watchers."""
        if self._preparing is not None:
            self._preparing.cancel()
        self._driver.watch_turns.forget(self.stream)
        self.stream.close()

    def _next_messages(self) -> list[bytes]:
        stream, turns, task = self.stream, self._driver.watch_turns, self._preparing
        if task is not None:
            if not task.done():
                return []
            self._preparing = None
            return task.result()
        if not stream.has_output or not turns.admit(stream, self._wake):
            return []
        messages, items = self._encoder.take(stream, self._call)
        turns.spend(items)
        if not messages:
            steps = self._encoder.take_steps(stream, self._call)
            self._preparing = asyncio.create_task(self._driver.run(steps))
            self._preparing.add_done_callback(self._on_prepared)
        return messages

    def _on_output(self) -> None:
        if self._has_room:
            self._driver.watch_turns.sendable.add(self.stream)
        self._wake()

    def _on_prepared(self, task: asyncio.Task[list[bytes]]) -> None:
        if not task.cancelled():
            # Retrieve any exception, or asyncio logs it if the stream ends first.
            task.exception()
            self._wake()


class WatchService(Service):
    """Serves watch streams; one call carries many watchers."""

    def __init__(self, driver: Driver) -> None:
        super().__init__(driver)
        self._encoder = WatchEncoder(driver.engine, self._headers)

    def methods(self) -> list[Method]:
        """Return the gRPC methods of this service."""
        return [
            streaming(
                "/etcdserverpb.Watch/Watch",
                Unchecked.BY_REQUEST,
                self.watch,
                encode=list,
            )
        ]

    async def watch(self, stream: Stream[rpc_pb2.WatchRequest, list[bytes]]) -> None:
        """Serve one watch stream until its client leaves."""
        source = WatchSource(self._driver, self._encoder, stream)
        stream.send_from(source.take)
        try:
            while (request := await stream.receive()) is not None:
                self._take(stream, request, source.stream)
                if not source.stream.accepts_requests:
                    # The client does not read its responses: take no more requests, so
                    # that the memory for this client stays bounded.
                    await stream.wait_sent()
            # Events still go out after the client's last request.
            await asyncio.get_running_loop().create_future()
        finally:
            source.close()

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
        """Return why the user may not watch these keys, or "" if it is allowed.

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
