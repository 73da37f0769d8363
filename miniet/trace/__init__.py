"""Trace a server's memory during a block of code.

    block ──records──► Result ──is read by──► MemoryTrace, table, summary, page, chart

Recording runs on the server's thread. It only observes, in bounded memory, and its own
allocations count for no component.

    block                 measures each `end`, and installs the observers
    ├── sampler           each row's size over time: `samples`, `marks` and the `peak`
    │   └── counters      the server's events and levels, at every checkpoint
    └── activity          what the clients do, as a `Usage`; `key_tally` counts by key
        ├── responses     the bytes that are sent to readers and watchers
        ├── stored        whether the written values are live data or history
        ├── logged        whose writes the raft log still holds
        ├── key_count     the number of all live keys over time
        ├── new_keys      the same by name, for the keys that were created meanwhile
        └── etcd_reads    what etcd would load for a read

Reading needs no server. `key_tree` finds the prefixes, `key_rows` chooses a few, and
`key_table` gives their figures. `summary` describes the `causes` and the store, and
adds the estimate of `etcd_growth`. `layout` fits the text to one screen; the details
are in `page_notes`.
"""
