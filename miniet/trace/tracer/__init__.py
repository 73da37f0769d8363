"""Record a trace on the server's thread.

The tracer only observes, in bounded memory, and its own allocations are not attributed
to any component.

    block               measures the start and the end, and installs the observers
    ├── sampler         each row's size over time
    │   └── counters    the server's event totals and current counts
    └── activity        what the clients do
        ├── responses   the bytes that are sent to readers and watchers
        ├── stored      whether the written values are live data or history
        ├── logged      the keys whose writes are still in the raft log
        └── etcd_reads  what etcd would load for a read
"""
