"""Measure a member's memory. A `Capture` holds three independent views.

- `Counts`: the items in each component, from its `statistics()`. They are always on,
  exact for miniet, and mean the same in Python and Go, so predictions use only them.
- `Traced`: Python allocations from tracemalloc, attributed to the component whose
  package made them. `attribution` has the rule and its exceptions. Tracing is off by
  default: it makes puts much slower and adds at least 60 bytes per block.
- `ProcessMemory`: RSS, peak RSS and resident database pages, from the OS.

`compare` diffs two captures; `miniet.diagnosis.doctor.ledger` splits RSS into parts.
`estimate` covers memory that was allocated before tracing began, and `stacks` builds
standard `tracemalloc.Snapshot` objects. `miniet.trace` follows memory over time.

Terms: *payload* is client data that is still stored; *mapped* is the resident part of
the backend; *baseline* is RSS before the first request; *unexplained* is RSS that
nothing else in a report accounts for.

These modules import no component; they use only its name and its statistics. Four
subpackages build on them:

    bookkeeping  follows a member's writes, for the counts that depend on their order
    predict      estimates a real etcd's memory from counts or from a workload
    datadir      reads a data directory or a snapshot file, without a server
    inspection   lists the contents of the five structures
"""
