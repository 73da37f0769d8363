"""Servers for tests, with controls for their time, faults, data and memory.

    Server ──is a──► Controls ──link──► hosting ──► AsyncServer

Each entry imports only from those below it.

    cluster        several members, which may also be real etcds
    server         `Server`
    controls       the blocking API that `Server` and a cluster's members share
    hosting        runs an `AsyncServer` on a thread or in a child process
    async_server   a `server.MemberServer` that implements each control with:
      budget, sizes    its memory; traces are in `miniet.trace`
      time_travel      the timers that expire in a clock jump
      faults           delays, errors, outages, holds and recordings
      data             load, dump, save and restore
    link           the interface through which the blocking API calls a server
    proxy          network faults and partitions, outside the server
    setup          arguments, certificates, users and clients
    processes      child processes that end with the program
    interrupts     completes a cleanup after Ctrl-C

Each control is implemented once, in `AsyncServer`. `Controls` forwards it by name, so
it works the same on a thread, in a child process and for a member of a `Cluster`.

The controls have no RPC or route, and `miniet serve` runs a plain `MemberServer`, so a
client cannot reach them. Only the server's event loop touches the engine.
"""
