"""The workloads and output of `miniet demo`.

`five_structures` grows and frees each structure of a server, and is meant to be copied.
`screens` prints one workload in detail, and `page` draws them all. `tracing` reduces
the cost of tracing them.
"""
