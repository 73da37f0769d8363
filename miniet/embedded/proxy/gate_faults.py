"""`GateFaults`: injects network faults in a proxy (gate) before a client port."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property

from miniet.embedded.interrupts import finish
from miniet.embedded.proxy.gates import Gates
from miniet.embedded.setup.own_clients import OwnClients


class GateFaults:
    """The active network faults of one `ClientGate` proxy.

    Several faults may be active together. `clear` may end a fault before its `with`
    block exits.

    member_port: the member's own port behind the proxy, which no fault affects.
    clients: the clients from `client()` that connect through the proxy.
    """

    def __init__(
        self, gates: Gates, port: int, member_port: int, clients: OwnClients
    ) -> None:
        self.member_port = member_port
        self._gates = gates
        self._port = port
        self.clients = clients
        self._active: dict[object, str] = {}

    @contextmanager
    def unreachable(self) -> Iterator[None]:
        """See `Server.unreachable`."""
        try:
            with self._fault("unreachable"):
                yield
        finally:
            self.clients.disconnect(is_outage=True)

    def black_hole(self) -> AbstractContextManager[None]:
        """See `Server.black_hole`."""
        return self._fault("black_hole")

    def drop_connections(self) -> None:
        """See `Server.drop_connections`."""
        self._gates.call(self._port, "drop")
        self.clients.disconnect()

    @cached_property
    def lookup_port(self) -> int:
        """See `ClientGate.open_lookups`."""
        return int(self._gates.call(self._port, "open_lookups"))

    def clear(self) -> None:
        """End all faults, and discard any data that `black_hole` has held back."""
        if self._active:
            self._active.clear()
            self._gates.call(self._port, "drop")
            self.clients.disconnect(is_outage=True)
            self._update()

    def close(self) -> None:
        """Forget all faults, because the gate is closing.

        Their `with` blocks can then exit without calling the closed gate.
        """
        self._active.clear()

    @contextmanager
    def _fault(self, name: str) -> Iterator[None]:
        self._active[fault := object()] = name
        try:
            self._update()
            yield
        finally:
            if self._active.pop(fault, None):
                finish(self._update)

    def _update(self) -> None:
        names = self._active.values()
        is_silent = self.clients.is_silenced = "black_hole" in names
        self._gates.call(self._port, "set_faults", "unreachable" in names, is_silent)
