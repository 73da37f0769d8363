"""Timeouts for a reading, which sends many optional requests to one member.

If the member falls silent, each of them would wait for its whole timeout in turn.
"""

from google.protobuf.message import Message

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient

AFTER_SILENCE_S = 5.0
"""The timeout of a request if the previous one has timed out."""


class ProbeClient(EtcdClient):
    """A client that waits only briefly after a timeout, until the member responds."""

    _is_silent = False

    def call[Response: Message](
        self,
        method: str,
        request: Message,
        response_type: type[Response],
        *,
        timeout_s: float | None = None,
    ) -> Response:
        timeout_s = AFTER_SILENCE_S if self._is_silent else timeout_s
        self._is_silent = False
        try:
            return super().call(method, request, response_type, timeout_s=timeout_s)
        except ClientError as error:
            self._is_silent = error.code == "DEADLINE_EXCEEDED"
            raise
