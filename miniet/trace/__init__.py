"""Trace a server's memory during a block of code.

    block ──records──► Result ──is read by──► MemoryTrace, table, summary, page, chart

Recording runs on the server's thread. It only observes, in bounded memory, and its own
allocations are not attributed to any component. A *row* is one size in the table: a
component, the whole heap, or a size of the backend. A *mark* is a server event, such as
a compaction, or a point that the user has labeled.

    block                 measures the start and `end`, and installs the observers
    ├── sampler           each row's size over time: `samples`, `marks` and the `peak`
    │   └── counters      the server's event totals and current counts
    └── activity          what the clients do, as a `Usage`; `key_tally` counts by key
        ├── responses     the bytes that are sent to readers and watchers
        ├── stored        whether the written values are live data or history
        ├── logged        the keys whose writes are still in the raft log
        ├── key_count     the number of all live keys over time
        ├── new_keys      the number of newly created keys over time, by prefix
        └── etcd_reads    what etcd would load for a read

Reporting needs no server. `key_tree` finds the key prefixes, `key_rows` chooses a few
for the table of keys, and `key_table` computes their values. `summary` describes the
`causes` and the store, and adds the estimate from `etcd_growth`. `layout` fits the text
to one screen, and `page_notes` has the details that only the HTML page shows.
"""
