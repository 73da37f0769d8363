"""`Mark`: a server event or a user-labeled point in a trace."""

from dataclasses import dataclass, field

from miniet.common.units import signed_size
from miniet.memory.components import Component

TRUNCATION = "log truncation"
COMPACTION = "compaction"
DEFRAGMENTATION = "defragmentation"
EXPIRY = "lease expiry"
REVOCATION = "lease revocation"
BEHIND = "watcher falls behind"
CAUGHT_UP = "watcher catches up"
CLOSE = "watcher closes"
RESPONSE = "large response"
BACKUP = "backup begins"
BACKUP_END = "backup ends"
LOG_HELD = "snapshot send holds the log"
LOG_RELEASED = "snapshot send releases the log"
NOSPACE = "NOSPACE alarm"

EXIT_S = 0.5
"""The server notices within this time that a program has exited. Watchers that close
after its last request, and within this time of the trace's end, get no mark."""

_COMPONENTS = {
    **dict.fromkeys((TRUNCATION, LOG_HELD, LOG_RELEASED), Component.RAFT),
    **dict.fromkeys((EXPIRY, REVOCATION), Component.LEASE),
    **dict.fromkeys((BEHIND, CAUGHT_UP, CLOSE), Component.WATCH),
    COMPACTION: Component.MVCC,
    RESPONSE: Component.SERVER,
}


@dataclass(slots=True, eq=False)
class Mark:
    """All occurrences of one server event, or of one user label."""

    name: str
    is_own: bool = False
    count: int = 0
    changes: dict[str, int] = field(default_factory=dict)
    """Total effect of these events in bytes, by the label of the affected size, such as
    "raft log". Empty if the server does not count the effect."""
    note: str = ""

    @property
    def component(self) -> Component | None:
        """The component whose size this event changes."""
        return None if self.is_own else _COMPONENTS.get(self.name)

    @property
    def title(self) -> str:
        """The mark's name, followed by its count if it occurred more than once."""
        # Omit the count for `BEHIND` and `CAUGHT_UP`, where it would read as a number
        # of watchers. It only counts how often the combined backlog of all watchers
        # built up or cleared.
        is_counted = self.is_own or self.name not in (BEHIND, CAUGHT_UP)
        return self.name + (f" x{self.count:,}" * (is_counted and self.count > 1))

    def describe(self) -> str:
        """Return the name, the count and the effect."""
        effects = [f"{row} {signed_size(n)}" for row, n in self.changes.items() if n]
        effect = (
            "your mark"
            if self.is_own
            else ", ".join(filter(None, (*effects, self.note)))
        )
        return f"{self.title} ({effect})" if effect else self.title
