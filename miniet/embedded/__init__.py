"""Servers for tests, with controls for their time, faults, data and memory.

    Server ── Controls ──► Link ─┬─ thread ────────┬─► HostedServer, an AsyncServer
                                 └─ pipe ► child ──┘

    AsyncServer ──is a──► server.Node
        ├── faults, recorder   delays, errors, outages; the calls that arrived
        ├── time_travel        runs what is due after the clock jumps
        ├── data               load, dump, save and restore
        ├── security           generated certificates, initial users
        └── trace, budget      memory usage of a block of code

Each control is implemented once, in `AsyncServer`. `Controls` forwards it by name, so
it works the same on a thread, in a child process and for a member of a `Cluster`.

The controls have no RPC or route, and `miniet serve` runs a plain `Node`, so a client
cannot reach them. Only the server's event loop touches the engine.
"""
