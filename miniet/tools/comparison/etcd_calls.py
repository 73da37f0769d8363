"""`EtcdCalls`: a client for a real etcd that has the toy node's methods."""

from collections.abc import Iterable
from datetime import timedelta
from math import inf
from pathlib import Path
from typing import Any

from google.protobuf.message import Message

from miniet.client import ClientError, SlowClient
from miniet.client.calls import LONG_TIMEOUT_S, Event
from miniet.client.connections import http_opener
from miniet.client.watch import WatchStream
from miniet.clock import to_seconds
from miniet.embedded.cluster.member import Member
from miniet.embedded.processes.process import pause
from miniet.node.toy_node import ELECTION_TIMEOUT_S, STRUCTURES
from miniet.pb import rpc_pb2 as pb
from miniet.probe.metrics import MetricSample
from miniet.releases import BATCH_S

COMMIT_WAIT_S = 3 * BATCH_S
"""Seconds to wait until etcd has committed earlier writes to the backend's file. By
default, it commits every `BATCH_S`."""
_POLL_S = 0.05
_PAGE_TIMEOUT_S = 300
_PROBE_ID = 1 << 40  # etcd numbers the experiment's watchers from 0
_PROBE_DELAYS_S = (0, 0, 0.25)
"""Seconds to wait before each check for pending watch events. The last delay covers
etcd's loop for unsynced watchers, which runs every 100 ms."""


class EtcdCalls(SlowClient):
    """A client for one member. Watch events that are not read stay in etcd."""

    def __init__(self, member: Member) -> None:
        super().__init__(member.endpoint, timeout_s=LONG_TIMEOUT_S)
        self.member = member  # the etcd process
        self._is_closed = False
        self._now_s = 0.0  # the node's clock, which only `advance` moves
        self._expiry_s: dict[int, float] = {}  # by lease ID, on the node's clock
        self._ttl_s: dict[int, int] = {}

    @property
    def backend_path(self) -> Path:
        """The backend's file."""
        return self.member.data_dir / "member/snap/db"

    def call[Response: Message](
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
            self._ttl_s[response.ID] = response.TTL
            self._expiry_s[response.ID] = self._now_s + response.TTL
        return response

    def _error(self, method: str, error: Any) -> ClientError:
        """Name authentication as the cause if etcd requires a user for a call."""
        found = super()._error(method, error)
        # UserAdd returns the same text if the name of the new user is empty.
        if "user name is empty" not in str(found) or method.endswith("/UserAdd"):
            return found
        return ClientError(
            "compare_memory cannot measure an etcd with authentication enabled, "
            "because its client has no user; run such an etcd yourself, and measure it "
            f"with `miniet doctor --user` ({found})",
            found.code,
        )

    def read_page(self, path: str) -> str:
        """Return the text of one of etcd's HTTP pages, such as `/debug/vars`."""
        opener = http_opener(self.endpoint)
        with opener.open(self.member.url + path, timeout=_PAGE_TIMEOUT_S) as page:
            return str(page.read().decode())

    def read_gauges(self, *names: str) -> list[int]:
        """Return the metric `etcd_debugging_mvcc_NAME_total` for each name."""
        sample = MetricSample.parse(self.read_page("/metrics"))
        return [sample.integer(f"etcd_debugging_mvcc_{n}_total") or 0 for n in names]

    def advance(self, seconds: float | timedelta) -> None:
        """Sleep for `seconds`, then wait until etcd has revoked the expired leases."""
        seconds = to_seconds(seconds)
        end_s = self._now_s + seconds
        pause(seconds)
        self.expire_until(end_s)

    def expire_until(self, now_s: float) -> None:
        """Set the node's clock, and wait until etcd has revoked the due leases."""
        self._now_s = max(self._now_s, now_s)  # threads may sleep concurrently
        if self._is_closed:
            return  # the next measurement waits instead
        for lease in [*self._expiry_s]:
            while self._expiry_s.get(lease, inf) <= self._now_s:
                if self._has_lease(lease):
                    pause(_POLL_S)
                else:
                    self._expiry_s.pop(lease, None)

    def _has_lease(self, lease: int) -> bool:
        request = pb.LeaseTimeToLiveRequest(ID=lease)
        found = self.call("Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse)
        # Do not use `TTL`: it is already -1 while the revocation is still pending.
        return found.grantedTTL > 0

    def close(self) -> None:
        """Disconnect and end all watchers. Later calls fail until `reopen()` runs."""
        super().close()
        self._is_closed = True

    def reopen(self) -> None:
        """Forget the closed connection, so that the next call opens a new one."""
        self._opened, self._is_closed = None, False

    def stop_for_restart(self) -> None:
        """Stop etcd. That ends all watchers, and the next startup renews all leases."""
        super().close()
        self.member.stop()
        self.reopen()
        renewed_s = self._now_s + ELECTION_TIMEOUT_S
        self._expiry_s = {id: renewed_s + self._ttl_s[id] for id in self._expiry_s}

    def __getattr__(self, name: str) -> Any:
        if name in (*STRUCTURES, "memory", "store", "lessor"):
            raise AttributeError(
                f"a real etcd has no {name!r}; an experiment can only use the node's "
                "calls, and `yield` to measure"
            )
        return object.__getattribute__(self, name)  # raises Python's usual error


class PendingEvents(WatchStream):
    """A watch stream whose iteration ends after the pending events, as on the node.

    Not every etcd release reports whether a watcher has received all events. So the
    stream sends a probe, which creates and cancels a second watcher. If only the
    probe's responses arrive, no event is pending.
    """

    def __init__(
        self, client: EtcdCalls, creates: Iterable[pb.WatchCreateRequest]
    ) -> None:
        super().__init__(
            client._channel, creates, client._error, (), LONG_TIMEOUT_S, client._closer
        )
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
