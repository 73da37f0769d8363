"""The deliberate mutations, a module per package that they break."""

from tests.mutations.table import (
    auth,
    backend,
    engine,
    lab,
    lease,
    mvcc,
    raft,
    server,
    trace,
    wal,
    watch,
)

MUTATIONS = (
    *mvcc.MUTATIONS,
    *lease.MUTATIONS,
    *watch.MUTATIONS,
    *wal.MUTATIONS,
    *backend.MUTATIONS,
    *raft.MUTATIONS,
    *engine.MUTATIONS,
    *auth.MUTATIONS,
    *server.MUTATIONS,
    *trace.MUTATIONS,
    *lab.MUTATIONS,
)
