"""`MirroredCalls`: the client that an experiment receives when it runs on etcd."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from itertools import islice
from typing import Any

from google.protobuf.message import Message

from miniet.client import ClientError
from miniet.client.etcd import CALLS_IN_FLIGHT
from miniet.client.watch import WatchStream
from miniet.embedded.cluster.member import Member
from miniet.pb import rpc_pb2 as pb
from miniet.server.errors import StartError
from miniet.tools.comparison.etcd_calls import EtcdCalls, PendingEvents
from miniet.tools.comparison.mirror import Mirror


class MirroredCalls(EtcdCalls):
    """A client for the experiment's etcd, which also keeps a second etcd in step.

    Its `mirror` repeats each write, watch and restart on the second etcd.

    before_restart: called by `restart` while the old process is still running.
    request_count: the requests, watches and restarts so far.
    """

    def __init__(
        self, first: Member, second: EtcdCalls | StartError, quota_bytes: int
    ) -> None:
        super().__init__(first)
        self.mirror = Mirror(self, second, quota_bytes)
        self.before_restart: Callable[[], object] = lambda: None
        # Keep a reference to each stream: gRPC cancels a stream that is
        # garbage-collected.
        self._streams: list[WatchStream] = []
        self.request_count = 0

    def call[Response: Message](
        self,
        method: str,
        request: Message,
        response_type: type[Response],
        *,
        timeout_s: float | None = None,
    ) -> Response:
        """Call the first etcd, and repeat a write on the second."""
        self.mirror.leave_disk_space(method)
        with self.mirror.sending() as sent_s:
            try:
                response = super().call(
                    method, request, response_type, timeout_s=timeout_s
                )
            except ClientError as error:
                self.mirror.repeat(method, request, error, sent_s)
                raise
            self.mirror.repeat(method, request, response, sent_s)
        return response

    def _pipeline[Response: Message](
        self,
        method: str,
        requests: Iterable[Message],
        response_type: type[Response],
        in_flight: int = CALLS_IN_FLIGHT,
    ) -> Iterator[Response]:
        """Send the requests of a bulk method through `call`, so each is mirrored."""
        threads = ThreadPoolExecutor(in_flight)
        try:
            waiting: deque[Future[Response]] = deque()
            for request in requests:
                if len(waiting) >= in_flight:
                    yield waiting.popleft().result()
                waiting.append(
                    threads.submit(self.call, method, request, response_type)
                )
            yield from (each.result() for each in waiting)
        finally:
            threads.shutdown(wait=False)  # after Ctrl-C, waiting could block forever

    def send_range(self, request: pb.RangeRequest) -> Callable[[], Any]:
        self.request_count += 1
        return super().send_range(request)

    def _unary(self, method: str, response_type: type[Message]) -> Any:
        self.request_count += 1
        return super()._unary(method, response_type)

    def close(self) -> None:
        """Disconnect. Calls fail until the experiment yields or restarts etcd."""
        super().close()
        self.mirror.run(EtcdCalls.close)

    def reconnect(self) -> None:
        """If closed, reconnect to both etcds and let them revoke expired leases."""
        if self._is_closed:
            self.reopen()
            self.mirror.run(EtcdCalls.reopen)
            self.expire_until(self._now_s)

    def restart(self) -> None:
        """Stop etcd, and start it again with its data. All watchers end."""
        self.request_count += 1
        self.reconnect()  # due leases must expire before the startup renews them
        self.before_restart()
        self.mirror.forget_keys()
        self.stop_for_restart()
        self.mirror.run(EtcdCalls.stop_for_restart)
        # Start both together, because a startup renews the leases.
        self.mirror.run(lambda second: second.member.spawn())
        self.member.start()
        self.mirror.run(lambda second: second.member.wait_serving())

    def expire_until(self, now_s: float) -> None:
        super().expire_until(now_s)
        self.mirror.run(lambda second: second.expire_until(now_s))

    def _open_watch(self, creates: Iterable[pb.WatchCreateRequest]) -> WatchStream:
        self.request_count += 1
        stream = _MirroredEvents(self, [*creates])
        self._streams.append(stream)
        return stream


class _MirroredEvents(PendingEvents):
    """A watch stream that is opened, read and cancelled on both etcds."""

    def __init__(
        self, client: MirroredCalls, creates: list[pb.WatchCreateRequest]
    ) -> None:
        super().__init__(client, creates)
        self._mirror = client.mirror
        self._twin = client.mirror.run(lambda second: PendingEvents(second, creates))
        if self._twin:
            with suppress(ClientError):  # the first stream gets the same error
                self._twin.wait_created()

    def receive(self) -> pb.WatchResponse:
        response = super().receive()
        if response.events:
            self._mirror.run(lambda _: self._skip_on_twin(len(response.events)))
        return response

    def _skip_on_twin(self, event_count: int) -> None:
        # The second etcd may batch the events differently, so count them.
        with suppress(ClientError):  # such as a compaction that has overtaken it
            for _ in islice(self._twin or (), event_count):
                pass

    def cancel(self) -> None:
        super().cancel()
        if self._twin:
            self._twin.cancel()
