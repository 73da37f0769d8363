"""Shows the contents of a member's structures, from a running engine or from files.

    engine ──► live (live_store, live_watchers) ─┐
                                                 ├─► assembly ─► model.Inspection
    data directory, snapshot ──► files ──────────┘                     │
                                                    render ◄─ layout ◄─┘

Both readers describe entries with `raft_log`, and keys and records with `keyspace`.
`running_log` finds the entries that a member holds while it runs on the files.
`holders` lists the structures that hold a key, and `sizes` estimates the memory of each
structure. `disk` lists the files of the data directory.

An inspection lists only as many items as its `Selection` allows, and never includes the
values of keys. It changes neither the counts nor which pages of the backend are
resident.
"""

import miniet.memory.inspection.layout  # noqa: F401 - registers how the model prints
