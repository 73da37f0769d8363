"""`EmbeddedHost`: what a check can learn from a server that the test has started."""

from contextlib import suppress
from typing import Any

from miniet.client import EtcdClient
from miniet.clock import monotonic
from miniet.common.callbacks import check_result, is_async
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.member import Member
from miniet.errors import MinietError
from miniet.testing.api import Restart
from miniet.testing.model import Model
from miniet.testing.space import compaction_batches

EXIT_S = 1.0
"""How long to wait for a crashing server to exit after its connections close."""


class EmbeddedHost:
    """The `Host` of a `Server`, `AsyncServer`, `Cluster` or `Member`.

    It restarts the server even if the request is to kill it. `server` may also be a
    user's wrapper that has only `client`, so other attributes are read with defaults.
    """

    def __init__(self, server: Any) -> None:
        self._server = server
        # If a wrapper has borrowed the method, this is the server behind the wrapper.
        self._owner = getattr(server.client, "__self__", server)
        self._members = [*getattr(self._owner, "members", ())] or [self._owner]
        self.lease_time_s = getattr(self._members[0], "_lease_time_s", monotonic)

    def client(self) -> EtcdClient:
        client: EtcdClient = self._server.client()
        return client

    @property
    def can_await_restart(self) -> bool:
        """Whether `restart` is async, and can run on the server's event loop."""
        restart = getattr(self._server, "restart", None)
        return is_async(restart) and hasattr(self._owner, "_run_on_loop")

    def restart(self, request: Restart) -> None:
        if self.can_await_restart:
            self._owner._run_on_loop(self._server.restart())
        else:
            check_result("server.restart", self._server.restart())

    def last_output(self) -> str | None:
        """Return a text if the server has crashed, or None if it is running.

        Raises:
            NotRunningError: the test itself has stopped the server.
        """
        processes = [each for each in self._members if isinstance(each, Member)]
        if not any(each.has_crashed(EXIT_S / len(processes)) for each in processes):
            if getattr(self._server, "is_running", True):
                return None
            self._require_not_stopped()
        return "the server has stopped"

    def _require_not_stopped(self) -> None:
        """Raise `NotRunningError` after `stop` or `kill`, but not after a crash."""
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
        options = getattr(self._owner, "_options", None)
        if options and (options.data_dir or options.snapshot):
            return "start a new one, with an empty data_dir and no snapshot"
        return "call reset() first"

    def totals(self, counter: str) -> list[int]:
        """Return a counter of the test's actions, for the server and each member."""
        return [getattr(each, counter, 0) for each in (self._owner, *self._members)]

    def failed_since(self, since_s: float) -> set[str]:
        """Return the gRPC methods that got an injected error since a monotonic time."""
        methods: set[str] = set()
        for member in self._members:
            with suppress(MinietError):  # it is not running, or is a real etcd
                times: dict[str, float] = getattr(member, "_failure_times", dict)()
                methods |= {name for name in times if times[name] >= since_s}
        return methods

    def compaction_pauses_s(self, model: Model) -> float:
        """Return how long the server's flags may pause the model's compactions."""
        first = self._members[0]
        config = getattr(first, "config", None)
        if isinstance(first, Member):
            config = first._compaction_config()
        limit = getattr(config, "compaction_batch_limit", 1)
        interval_s: float = getattr(config, "compaction_sleep_interval_s", 0)
        return compaction_batches(model, limit) * interval_s
