"""One member on this machine: its data, its engine, and the loop that drives it.

    bootstrap       build engine, log and backend from settings and files
    driver          run the engine in turns, with one log write and fsync per turn
    log_store       keep raft's entries in log files, or nowhere
    memory          read this member's memory; imported when somebody first asks
    tracing         the switch for tracing, and the memory before the first request
    allocator       when freed memory goes back to the kernel
    tokens          what `--auth-token` asks for; signed tokens

Only for a cluster of several members:

    ports           what the member and its peer port need of each other
    cluster_member  messages, snapshots and the member list, between driver and network
    observer_member a cluster member that cannot propose or campaign: `miniet observe`
    received        databases from a leader, until they are installed or not needed
    peer_answers    what the member answers to the others
    leader_calls    what only the leader can answer, asked at any member
    data_checks     whether all members have the same data

Imports `settings` and `rpc`.
"""
