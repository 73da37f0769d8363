"""`EtcdCalls`: a client for a real etcd that has the toy node's methods."""

from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Any

from google.protobuf.message import Message

from miniet.client import SlowClient
from miniet.client.calls import LONG_TIMEOUT_S, Event, Response
from miniet.client.watch import WatchStream
from miniet.clock import to_seconds
from miniet.embedded.cluster.member import Member
from miniet.embedded.hosting.process import pause
from miniet.node import ELECTION_TIMEOUT_S, STRUCTURES
from miniet.pb import rpc_pb2 as pb

_POLL_S = 0.05
_PROBE_ID = 1  # the experiment's watcher has the ID 0
_PROBE_DELAYS_S = (0, 0, 0.25)
"""Seconds to wait before each check for pending watch events. The last delay covers
etcd's loop for unsynced watchers, which runs every 100 ms."""


class EtcdCalls(SlowClient):
    """The client that an experiment receives when it runs on etcd.

    Watch events that the experiment has not read stay in etcd.

    Args:
        before_restart: called by `restart` while the old process is still running.
    """

    def __init__(self, member: Member, before_restart: Callable[[], None]) -> None:
        super().__init__(member.endpoint, timeout_s=LONG_TIMEOUT_S)
        self._member = member
        self._before_restart = before_restart
        # Keep a reference to each stream: gRPC cancels a stream that is
        # garbage-collected.
        self._streams: list[WatchStream] = []
        self._now_s = 0.0  # the node's clock, which only `advance` moves
        self._leases: dict[int, tuple[float, int]] = {}  # by ID: (renewed at, TTL)

    def call(
        self,
        method: str,
        request: Message,
        response_type: type[Response],
        *,
        timeout_s: float | None = None,
    ) -> Response:
        """Call etcd, and record when the toy node would expire each lease."""
        response = super().call(method, request, response_type, timeout_s=timeout_s)
        if isinstance(response, pb.LeaseGrantResponse | pb.LeaseKeepAliveResponse):
            self._leases[response.ID] = self._now_s, response.TTL
        return response

    def advance(self, seconds: float | timedelta) -> None:
        """Sleep for `seconds`, then wait until etcd has revoked the expired leases."""
        seconds = to_seconds(seconds)
        self._now_s += seconds
        pause(seconds)
        for lease, (renewed_s, ttl_s) in [*self._leases.items()]:
            if renewed_s + ttl_s <= self._now_s:
                while self._has_lease(lease):
                    pause(_POLL_S)
                del self._leases[lease]

    def _has_lease(self, lease: int) -> bool:
        request = pb.LeaseTimeToLiveRequest(ID=lease)
        found = self.call("Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse)
        # Do not use `TTL`: it is already -1 while the revocation is still pending.
        return found.grantedTTL > 0

    def restart(self) -> None:
        """Stop etcd, and start it again with its data. All watchers end."""
        self._before_restart()
        self.close()
        self._member.restart()
        self._opened = None  # the next call reconnects
        renewed_s = self._now_s + ELECTION_TIMEOUT_S
        self._leases = {id: (renewed_s, ttl) for id, (_, ttl) in self._leases.items()}

    def _open_watch(self, creates: Iterable[pb.WatchCreateRequest]) -> WatchStream:
        self._streams.append(_Events(self, creates))
        return self._streams[-1]

    def __getattr__(self, name: str) -> Any:
        if name in (*STRUCTURES, "memory", "store", "lessor"):
            raise AttributeError(
                f"a real etcd has no {name!r}; an experiment can only use the node's "
                "calls, and `yield` to measure"
            )
        return object.__getattribute__(self, name)  # raises Python's usual error


class _Events(WatchStream):
    """A watch stream whose iteration ends after the pending events, as on the node.

    Not every etcd release reports whether a watcher has received all events. So the
    stream sends a probe, which creates and cancels a second watcher. If only the
    probe's responses arrive, no event is pending.
    """

    def __init__(
        self, client: EtcdCalls, creates: Iterable[pb.WatchCreateRequest]
    ) -> None:
        super().__init__(client._channel, creates, client._error, (), LONG_TIMEOUT_S)
        self._client = client
        self._is_probing = False
        self._read_revision = 0  # all events up to this revision have arrived

    def __next__(self) -> Event:
        if not self._events:
            self._read_pending()
        if not self._events:
            raise StopIteration
        return self._events.popleft()

    def _read_pending(self) -> None:
        """Read the next response with events, if there is one."""
        for delay_s in _PROBE_DELAYS_S:
            if delay_s:
                revision = self._client.revision()
                if revision == self._read_revision:
                    return
                pause(delay_s)
            if not self._is_probing:
                self._send_probe()
            while self._is_probing:
                response = self._receive_in_time()
                if response.watch_id == _PROBE_ID:
                    self._is_probing = not response.canceled
                    continue
                self._accept(response)
                if self._events:
                    self._read_revision = self._events[-1].revision
                    return
        self._read_revision = revision

    def _send_probe(self) -> None:
        create = {"key": b"\0", "watch_id": _PROBE_ID, "filters": ["NOPUT", "NODELETE"]}
        self._requests.put(pb.WatchRequest(create_request=create))
        self._requests.put(pb.WatchRequest(cancel_request={"watch_id": _PROBE_ID}))
        self._is_probing = True
