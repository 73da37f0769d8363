"""Reads a running server's counts, metrics and heap profile into a `Capture`.

    capture      the entry point: miniet reports its own capture, and etcd is examined
    etcd_server  a real etcd's status, `pages`, `metrics`, `flags` and process
    counts       its counts, derived with `raft_log` and `traffic`
    go_heap      its Go heap, from the metrics, the `heap_profile` and its `heap_owners`
    health       alarms, leader and members
    etcd_process its process on this machine, read through `host_files` and `sockets`

A real etcd does not report the sizes of its data structures. The counts are exact where
they can be; `Capture.estimated` names the estimated ones, and `Capture.unseen` the
unavailable ones. For an etcd on this machine, some counts come from its WAL and
backend; the Unix-only modules that read them are imported on use.
"""
