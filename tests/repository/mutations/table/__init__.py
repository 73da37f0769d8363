"""The deliberate mutations, by the package or the kind of work that they break."""

from tests.repository.mutations.table import (
    auth,
    backend,
    engine,
    interrupted,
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
    *interrupted.MUTATIONS,
    *trace.MUTATIONS,
    *lab.MUTATIONS,
)
