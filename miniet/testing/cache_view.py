"""`CacheView`: the server as `check_cache` sees it, without its other clients."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Any

from miniet.embedded.faults.methods import Scope


class CacheView:
    """Stands in for the server in an outage, so that only the cache is affected.

    It counts, holds and fails only the watchers and calls that come through `endpoint`,
    and cover one of `keys`.
    """

    def __init__(self, server: Any, endpoint: Any, keys: Iterable[bytes]) -> None:
        # A `SecondEndpoint` reports which connections pass through it; other proxies
        # do not. With those, any client's watcher or call for `keys` is the cache's.
        port = endpoint._lookup_port() if hasattr(endpoint, "_lookup_port") else None
        self._server, self._scope = server, Scope(tuple(sorted(keys)), port)
        self.failing = partial(server.failing, key=self._scope)
        self.holding_calls = partial(server.holding_calls, key=self._scope)
        self._holding_catch_up = partial(server._holding_catch_up, self._scope)
        self._catch_up_one_revision = server._catch_up_one_revision

    def statistics(self) -> Any:
        """Return statistics with the cache's `watcher_count` and `synced_count`."""
        count, synced = self._server._count_watchers(self._scope)
        whole = self._server.statistics()
        watch = replace(whole.watch, watcher_count=count, synced_count=synced)
        return replace(whole, watch=watch)
