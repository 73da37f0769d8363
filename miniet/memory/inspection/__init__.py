"""Shows the contents of a member's structures, from a running engine or from files.

    engine ──► live (live_store, live_watchers) ─┐
                                                 ├─► assembly ─► model.Inspection
    data directory, snapshot ──► files ──────────┘                     │
                                                    render ◄─ layout ◄─┘

Both readers describe entries with `raft_log`, and keys and records with `keyspace`.
`running_log` finds the entries that a member holds while it runs on the files.
`holders` answers who holds a key, and `sizes` what each structure costs. `disk` lists
the files of the data directory.

An inspection is bounded by its `Selection`, has no values, and changes nothing: not
the counts, and not the resident pages of the backend.
"""

import miniet.memory.inspection.layout  # noqa: F401 - registers how the model prints
from miniet.memory.inspection.model import Inspection

__all__ = ["Inspection"]
