"""Servers for tests, with controls for their time, faults, data and memory.

    Server ──is a──► Controls ──► hosting: a thread or a child process ──► AsyncServer

    AsyncServer ──is a──► server.MemberServer
        ├── faults             delays, errors, outages, holds and recordings
        ├── time_travel        runs the timers that expire in a clock jump
        ├── data               load, dump, save and restore
        ├── security           generated certificates, initial users
        └── budget             a limit on a block's memory; traces are in `miniet.trace`

Each control is implemented once, in `AsyncServer`. `Controls` forwards it by name, so
it works the same on a thread, in a child process and for a member of a `Cluster`.
The subpackage `cluster` runs several members, which may also be real etcds.

The controls have no RPC or route, and `miniet serve` runs a plain `MemberServer`, so a
client cannot reach them. Only the server's event loop touches the engine.
"""
