"""One member on this machine: its data, its engine, and the loop that drives it.

    bootstrap       build engine, log and backend from settings and files
    driver          run the engine in turns, with one log write and fsync per turn
    log_store       keep raft's entries in the WAL, unless the member is memory-only
    memory          read this member's memory; imported on first use
    tracing         the switch for tracing, and the memory before the first request
    allocator       when freed memory is returned to the OS
    tokens          parse `--auth-token`; JWT tokens

Only for a cluster of several members:

    ports           interfaces between the member and its peer port
    cluster_member  messages, snapshots and the member list, between driver and network
    followed        the release whose rules a member without `--emulate` applies
    received        databases from a leader, until they are installed or not needed
    peer_answers    responses to the peers' HTTP requests
    leader_calls    requests that are forwarded to the leader
    data_checks     corruption checks, which compare the members' hashes

Imports `settings` and `rpc`.
"""
