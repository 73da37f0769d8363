"""`SlowClient`: a client whose unread responses stay in the server."""

from collections.abc import Callable
from typing import Any

from miniet.client.etcd import EtcdClient
from miniet.pb import rpc_pb2


class SlowClient(EtcdClient):
    """A client that buffers at most 64 KiB of unread response data per call.

    This reproduces a client that is busy, or behind a slow network.
    """

    _has_fixed_window = True
    _last_range: Any = None

    def send_range(self, request: rpc_pb2.RangeRequest) -> Callable[[], Any]:
        """Send a range request; return a function that reads the RangeResponse."""
        # Call Range as a streaming method, so that the response stays unread. gRPC
        # would read a unary response immediately.
        call: Any = self._channel.unary_stream(
            "/etcdserverpb.KV/Range",
            request_serializer=rpc_pb2.RangeRequest.SerializeToString,
            response_deserializer=rpc_pb2.RangeResponse.FromString,
        )
        with self._closer:
            responses = self._last_range = call(request, metadata=self._metadata)
        return lambda: self._answer("KV/Range", lambda: next(responses))

    def wait_for_range(self) -> None:
        """Wait until the server has built its response to the last `send_range`."""
        with self._closer:
            self._last_range.initial_metadata()
