"""The services that are built on other services: locks and elections."""

from collections.abc import Sequence

from miniet.server.rpc.local_calls import LocalClient
from miniet.server.rpc.method import Method
from miniet.server.services.election import ElectionService
from miniet.server.services.lock import LockService


def concurrency_methods(methods: Sequence[Method]) -> list[Method]:
    """Return the lock and election methods, whose handlers call `methods`."""
    client = LocalClient(methods)
    return [*LockService(client).methods(), *ElectionService(client).methods()]
