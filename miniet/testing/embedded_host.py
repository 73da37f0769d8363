"""`EmbeddedHost`: what a check can learn from a server that the test has started."""

from contextlib import suppress
from functools import partial
from inspect import isawaitable
from typing import Any

from miniet.client import EtcdClient
from miniet.clock import monotonic
from miniet.common.callbacks import check_result
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.member import Member
from miniet.embedded.setup.options import Options
from miniet.errors import MinietError
from miniet.pb.rpc_pb2 import StatusRequest, StatusResponse
from miniet.testing.api import Restart
from miniet.testing.model import Model
from miniet.testing.space import compaction_batches

EXIT_S = 1.0
"""After a failed request, how long to wait for the server's process to exit. A crashing
server closes its connections a moment before it exits."""
_STATUS_S = 2.0


class EmbeddedHost:
    """The `Host` of a `Server`, `AsyncServer`, `Cluster` or `Member`.

    It restarts the server even if the request is to kill it. `server` may also be a
    user's wrapper that has only `client`, so other attributes are read with defaults.
    The faults and flags of a server behind such a wrapper are unknown.
    """

    def __init__(self, server: Any) -> None:
        self._server = server
        # If a wrapper has borrowed the method, this is the server behind the wrapper.
        self._owner = getattr(server.client, "__self__", server)
        self._members = [*getattr(self._owner, "members", ())] or [self._owner]
        options = getattr(self._owner, "_options", None)
        self._options = options if isinstance(options, Options) else None
        self.lease_time_s = getattr(self._members[0], "_lease_time_s", monotonic)

    def client(self) -> EtcdClient:
        client: EtcdClient = self._server.client()
        self._last_client = client
        return client

    @property
    def can_await_restart(self) -> bool:
        """Whether the server has `restart()`, and an event loop to await it on."""
        has_restart = callable(getattr(self._server, "restart", None))
        return has_restart and hasattr(self._owner, "_restart_from_thread")

    def restart(self, request: Restart) -> None:
        result = self._server.restart()
        if isawaitable(result) and self.can_await_restart:
            self._owner._restart_from_thread(result)
        else:
            check_result("server.restart", result)

    def last_output(self) -> str | None:
        """Return a text if the server has crashed, or None if it is running.

        Raises:
            NotRunningError: the test itself has stopped the server.
        """
        processes = [each for each in self._members if isinstance(each, Member)]
        if isinstance(self._owner, Cluster):  # only the leader got the request
            address = self._last_client.endpoint.address
            processes = [each for each in processes if each.endpoint == address]
        if not any(each.has_crashed(EXIT_S) for each in processes):
            if getattr(self._server, "is_running", True):
                return None
            self._require_not_stopped()
        return "the server has stopped"

    def _require_not_stopped(self) -> None:
        """Raise `NotRunningError` if the test itself stopped or killed the server."""
        if isinstance(self._owner, Member):
            self._owner._link()
        else:
            self.client()

    @property
    def reset_advice(self) -> str:
        """How to get an empty server of this kind."""
        if isinstance(self._owner, Cluster | Member):
            return (
                "start a new cluster, for example with etcd_cluster_factory, because a "
                "reset cluster keeps its revision"
            )
        if self._options and (self._options.data_dir or self._options.snapshot):
            return "start a new one, with an empty data_dir and no snapshot"
        return "call reset() first"

    def is_at(self, revision: int, compacted_max: int) -> bool | None:
        """Return whether `revision` is current, and `compacted_max` is not compacted.

        This asks a miniet server directly, so injected faults do not apply. Return None
        for a real etcd, a stopped server, or a wrapper that hides the server.
        """
        with suppress(MinietError):  # it is not running, or is a real etcd
            is_cluster = isinstance(self._owner, Cluster)
            member = self._owner.leader if is_cluster else self._members[0]
            if hasattr(member, "_is_at"):
                # A mock has every method, but does not return True.
                return member._is_at(revision, compacted_max) is True
        return None

    def is_wiped(self) -> bool:
        """Return whether a server without a data directory is empty (at revision 1).

        If the server cannot be asked directly, call Status. Range is avoided, because
        a test's outage often makes Range calls fail.
        """
        has_data_dir = self._options and self._options.data_dir
        if has_data_dir or isinstance(self._owner, Cluster | Member):
            return False  # only a bug can take such a server back to revision 1
        if (is_empty := self.is_at(1, 1)) is not None:
            return is_empty
        with suppress(MinietError):
            call = partial(self.client().call, timeout_s=_STATUS_S)
            status = call("Maintenance/Status", StatusRequest(), StatusResponse)
            return bool(status.header.revision == 1)
        return False

    def totals(self, counter: str) -> list[int]:
        """Return a counter of the test's actions, for the server and each member."""
        return [getattr(each, counter, 0) for each in (self._owner, *self._members)]

    def failures_since(self, since_s: float) -> set[tuple[str, str]]:
        """Return the method and message of each error injected since a time."""
        failures: set[tuple[str, str]] = set()
        for member in self._members:
            if hasattr(member, "_failure_times"):
                with suppress(MinietError):  # it is not running, or is a real etcd
                    times = member._failure_times()
                    failures |= {each for each in times if times[each] >= since_s}
        return failures

    def compaction_pauses_s(self, model: Model) -> float:
        """Return the most seconds that the server sleeps between compaction batches.

        This is the total for all compactions of the history that `model` has applied.
        """
        if isinstance(first := self._members[0], Member):
            config = first._compaction_config()
        elif self._options:
            config = self._options.config
        else:
            return 0
        batch_count = compaction_batches(model, config.compaction_batch_limit)
        return batch_count * config.compaction_sleep_interval_s
